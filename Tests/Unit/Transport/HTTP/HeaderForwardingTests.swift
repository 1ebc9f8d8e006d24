import Testing

@testable import Transport

@Suite struct HeaderForwardingTests {
    private func passes(
        _ name: String, to receiver: HeaderForwarding.Party, by headers: HeaderForwarding = HeaderForwarding()
    ) -> Bool {
        Array(name.utf8).withUnsafeBytes { headers.passes($0, to: receiver) }
    }

    /// What clients of both APIs, proxies that trace, and HTTP itself need at any site.
    @Test(arguments: [
        "OpenAI-Beta", "OpenAI-Organization", "anthropic-version", "Anthropic-Beta", "tracestate", "b3",
        "X-B3-TraceId", "X-Correlation-Id", "Accept-Language", "Content-Encoding", "Cache-Control", "Prefer", "Priority",
        "X-Priority", "X-Idempotency-Key",
    ])
    func isForwardedEverywhere(_ name: String) {
        #expect(passes(name, to: .otherSite) && passes(name, to: .ownServer))
    }

    /// Unknown headers may contain sessions, addresses or keys.
    @Test(arguments: [
        "X-Own", "X-OpenWebUI-User-Email", "X-Session", "X-Stainless-OS", "baggage", "Referer", "Origin",
        "X-Data-Parallel-Rank", "Sec-Fetch-Site",
    ])
    func isForwardedOnlyToOwnServers(_ name: String) {
        #expect(!passes(name, to: .otherSite) && passes(name, to: .ownServer))
    }

    /// Headers about the response pass. Those that would apply to this node's whole origin do not.
    @Test(arguments: [
        ("X-Request-Cost", true), ("openai-processing-ms", true), ("Anthropic-Organization-Id", true),
        ("Content-Language", true),
        ("Content-Disposition", true), ("retry-after-ms", true), ("Mesh-Later", true), ("Clear-Site-Data", false),
        ("Alt-Svc", false),
        ("Access-Control-Allow-Origin", false), ("Strict-Transport-Security", false), ("Content-Security-Policy", false),
        ("X-Frame-Options", false), ("Refresh", false), ("Location", false), ("Link", false), ("Set-Cookie2", false),
    ])
    func isReturnedToClient(_ name: String, _ isExpected: Bool) {
        #expect(Array(name.utf8).withUnsafeBytes { HeaderForwarding.isReturnedToClient($0) } == isExpected)
    }

    @Test(arguments: [
        "Api-Key", "X-Goog-Api-Key", "Ocp-Apim-Subscription-Key", "X-Functions-Key", "X-Vault-Token", "Private-Token",
        "Proxy-Authorization", "X-Client-Secret", "OpenAI-Api-Key", "Mesh-Token", "Forwarded", "X-Forwarded-Access-Token",
        "X-Auth-Request-Email", "X-Amzn-Oidc-Data", "X-MS-TOKEN-AAD-ID-TOKEN", "X-Goog-Authenticated-User-Email",
        "Cf-Access-Jwt-Assertion", "X-Remote-User", "Remote-Groups", "OIDC_CLAIM_email", "X-Authentik-Jwt", "X-Real-IP",
        "Accept-Encoding",
    ])
    func isNeverForwarded(_ name: String) {
        #expect(!passes(name, to: .otherSite) && !passes(name, to: .ownServer))
    }

    @Test(arguments: [
        "X-Vllm-Priority", "X-Session-ID", "x-override-priority", "X-Override-Bootstrap-Host", "x-sgl-supernode-peer",
        "X-SMG-Routing-Key", "X-Conversation-Id",
    ])
    func steersAServerOnlyIfConfigured(_ name: String) {
        #expect(!passes(name, to: .otherSite) && !passes(name, to: .ownServer))
        #expect(passes(name, to: .ownServer, by: HeaderForwarding(servers: [name.lowercased()])))
    }

    @Test func configuredHeadersAreForwarded() {
        let headers = HeaderForwarding(sites: ["x-own", "x-tool-token"], servers: ["x-remote-user"])
        #expect(passes("X-Own", to: .otherSite, by: headers) && passes("X-TOOL-Token", to: .otherSite, by: headers))
        #expect(passes("X-Remote-User", to: .ownServer, by: headers))
        #expect(!passes("X-Remote-User", to: .otherSite, by: headers) && !passes("X-Owner", to: .otherSite, by: headers))
    }
}
