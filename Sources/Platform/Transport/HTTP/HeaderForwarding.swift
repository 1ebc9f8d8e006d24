import Base

/// Decides which client request headers are forwarded, besides those that this program handles by name.
///
/// This site's own servers get all but credentials, headers added by login proxies and those that `ServerFields` removes, since a server may
/// understand more than this program. Other sites get only an allowlist, since a client or proxy may add anything to a request.
public struct HeaderForwarding: Sendable, Equatable {
    /// The kind of upstream.
    public enum Party: Sendable {
        case ownServer, otherSite
    }

    /// Additional headers for other sites, in lower case.
    public var sites: [String]
    /// Additional headers for this site's own servers, in lower case.
    public var servers: [String]

    public init(sites: [String] = [], servers: [String] = []) {
        self.sites = sites
        self.servers = servers
    }

    public func passes(_ name: UnsafeRawBufferPointer, to receiver: Party) -> Bool {
        // The response must stay uncompressed so that this node can inspect it.
        if equalsFolded(name, "accept-encoding") { return false }
        switch receiver {
        case .ownServer:
            let isWithheld = Self.isFromLoginProxy(name) || Self.isKey(name) || ServerFields.isRemoved(header: name)
            return !isWithheld || Self.isListed(name, in: servers)
        case .otherSite:
            return Self.isForAnySite(name) && !Self.isKey(name) || Self.isListed(name, in: sites)
        }
    }

    /// Whether a response header from another site is passed to the client. Only content and API headers are. Others, such as `Clear-Site-Data`
    /// and `Alt-Svc`, would apply to this node's whole origin in a browser.
    public static func isReturnedToClient(_ name: UnsafeRawBufferPointer) -> Bool {
        responsePrefixes.contains { beginsFolded(name, $0) }
            && !browserPolicyPrefixes.contains { beginsFolded(name, $0) }
    }

    /// `metadata` is vLLM's description of vectors that it sends as bytes.
    private static let responsePrefixes: [StaticString] = [
        "x-", "openai-", "anthropic-", "mesh-", "content-", "retry-after-", "metadata",
    ]
    private static let browserPolicyPrefixes: [StaticString] = [
        "content-security-policy", "x-frame-options", "x-xss-protection",
    ]

    /// Whether the operator has named a header, for any receiver.
    public func lists(_ name: UnsafeRawBufferPointer) -> Bool {
        Self.isListed(name, in: sites) || Self.isListed(name, in: servers)
    }

    static func isListed(_ name: UnsafeRawBufferPointer, in names: [String]) -> Bool {
        names.contains { listed in
            listed.utf8.count == name.count
                && zip(listed.utf8, name).allSatisfy { $0 == ($1 >= 65 && $1 <= 90 ? $1 | 0x20 : $1) }
        }
    }

    // MARK: Other sites

    private static func isForAnySite(_ name: UnsafeRawBufferPointer) -> Bool {
        siteFields.contains { equalsFolded(name, $0) } || sitePrefixes.contains { beginsFolded(name, $0) }
    }

    /// Headers for content metadata (RFC 9110 §8), response preferences (§12, RFC 7240, RFC 9218), tracing and idempotency.
    private static let siteFields: [StaticString] = [
        "accept-language", "content-encoding", "content-language", "cache-control", "prefer", "priority", "x-priority",
        "tracestate", "b3", "x-correlation-id", "x-idempotency-key",
    ]
    /// Header prefixes of the two APIs (such as `OpenAI-Beta` and `anthropic-version`) and of Zipkin.
    private static let sitePrefixes: [StaticString] = ["openai-", "anthropic-", "x-b3-"]

    // MARK: Own servers

    private static func isFromLoginProxy(_ name: UnsafeRawBufferPointer) -> Bool {
        guard beginsFolded(name, "x-") else { return proxyPrefixes.contains { beginsFolded(name, $0) } }
        let rest = UnsafeRawBufferPointer(rebasing: name[2...])
        return proxyPrefixesAfterX.contains { beginsFolded(rest, $0) }
    }

    /// Prefixes of the headers in which proxies pass on a user's identity, address and tokens: oauth2-proxy, Authelia, Authentik, Pomerium, Kong,
    /// Apache and nginx modules, FIRST, and the load balancers of Amazon, Azure, Cloudflare and Google.
    private static let proxyPrefixes: [StaticString] = [
        "forwarded", "remote-", "cf-access-", "cf-connecting-ip", "true-client-ip", "oidc", "shib-", "mellon-", "ssl-client",
        "tailscale-user-",
    ]
    private static let proxyPrefixesAfterX: [StaticString] = [
        "forwarded-", "real-ip", "client-ip", "client-cert", "cluster-client-ip", "auth-", "remote-", "amzn-oidc-",
        "amzn-mtls-", "ms-token-", "ms-client-principal", "goog-iap-", "goog-authenticated-user-", "authentik-", "pomerium-",
        "vouch-", "webauth-", "consumer-", "credential-", "userinfo", "ssl-client", "first-user-",
    ]

    /// Whether a header of this name usually holds a secret.
    public static func isKey(_ name: UnsafeRawBufferPointer) -> Bool {
        keyEndings.contains { ending in
            let length = ending.utf8CodeUnitCount
            return name.count >= length
                && equalsFolded(UnsafeRawBufferPointer(rebasing: name[(name.count - length)...]), ending)
        }
    }

    /// Suffixes of headers that carry credentials. `Idempotency-Key` and similar headers do not.
    private static let keyEndings: [StaticString] = [
        "api-key", "apikey", "access-key", "subscription-key", "functions-key", "auth-key", "-token", "-jwt", "secret",
        "password", "authorization",
    ]
}

extension ResponseSink {
    public func field(_ name: StaticString, _ value: ShortText) { value.withBytes { field(name, $0) } }
}
