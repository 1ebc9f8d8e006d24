import Transport

/// Which header fields of a client's request go on with it, beside those that this program knows by name.
///
/// To this site's own servers all go but keys and what login proxies add: a server may understand what this program does not. To other sites
/// only what is listed goes: nobody knows what else a client or a proxy before this node puts into a request.
public struct HeaderForwarding: Sendable, Equatable {
    /// Who is at the other end.
    enum Party {
        case ownServer, otherSite
    }

    /// Further fields for other sites, in lower case.
    public var sites: [String]
    /// Further fields for this site's own servers, in lower case.
    public var servers: [String]

    public init(sites: [String] = [], servers: [String] = []) {
        self.sites = sites
        self.servers = servers
    }

    func passes(_ name: UnsafeRawBufferPointer, to receiver: Party) -> Bool {
        // The bytes passing by must be readable.
        if equalsFolded(name, "accept-encoding") { return false }
        switch receiver {
        case .ownServer:
            return !(Self.isOfLoginProxy(name) || Self.isKey(name)) || Self.isListed(name, in: servers)
        case .otherSite:
            return Self.isForAnySite(name) && !Self.isKey(name) || Self.isListed(name, in: sites)
        }
    }

    /// Whether a field of another site's answer goes on to the client: what tells of the answer, and fields of the APIs. Others would speak for this
    /// node: `Clear-Site-Data`, `Alt-Svc` and the like hold for all that a browser has of it.
    static func comesBack(_ name: UnsafeRawBufferPointer) -> Bool {
        answerPrefixes.contains { beginsFolded(name, $0) }
            && !steeringPrefixes.contains { beginsFolded(name, $0) }
    }

    private static let answerPrefixes: [StaticString] = ["x-", "openai-", "anthropic-", "mesh-", "content-", "retry-after-"]
    private static let steeringPrefixes: [StaticString] = ["content-security-policy", "x-frame-options", "x-xss-protection"]

    private static func isListed(_ name: UnsafeRawBufferPointer, in names: [String]) -> Bool {
        names.contains { listed in
            listed.utf8.count == name.count
                && zip(listed.utf8, name).allSatisfy { $0 == ($1 >= 65 && $1 <= 90 ? $1 | 0x20 : $1) }
        }
    }

    // MARK: Other sites

    private static func isForAnySite(_ name: UnsafeRawBufferPointer) -> Bool {
        siteFields.contains { equalsFolded(name, $0) } || sitePrefixes.contains { beginsFolded(name, $0) }
    }

    /// What the body is (RFC 9110 §8), how the answer should be (§12, RFC 7240, RFC 9218), and which trace and retry the request belongs to.
    private static let siteFields: [StaticString] = [
        "accept-language", "content-encoding", "content-language", "cache-control", "prefer", "priority", "x-priority",
        "tracestate", "b3", "x-correlation-id", "x-idempotency-key",
    ]
    /// Those of the two APIs, such as `OpenAI-Beta` and `anthropic-version`; of later versions of this program; and of Zipkin.
    private static let sitePrefixes: [StaticString] = ["openai-", "anthropic-", "mesh-", "x-b3-"]

    // MARK: Own servers

    private static func isOfLoginProxy(_ name: UnsafeRawBufferPointer) -> Bool {
        guard beginsFolded(name, "x-") else { return proxyPrefixes.contains { beginsFolded(name, $0) } }
        let rest = UnsafeRawBufferPointer(rebasing: name[2...])
        return proxyPrefixesAfterX.contains { beginsFolded(rest, $0) }
    }

    /// How the names of fields begin in which proxies tell whom they let in and from where, with that user's tokens among them: oauth2-proxy,
    /// Authelia, Authentik, Pomerium, Kong, modules of Apache and nginx, and the load balancers of Amazon, Azure, Cloudflare and Google.
    private static let proxyPrefixes: [StaticString] = [
        "forwarded", "remote-", "cf-access-", "cf-connecting-ip", "true-client-ip", "oidc", "shib-", "mellon-", "ssl-client",
        "tailscale-user-",
    ]
    private static let proxyPrefixesAfterX: [StaticString] = [
        "forwarded-", "real-ip", "client-ip", "client-cert", "cluster-client-ip", "auth-", "remote-", "amzn-oidc-",
        "amzn-mtls-", "ms-token-", "ms-client-principal", "goog-iap-", "goog-authenticated-user-", "authentik-", "pomerium-",
        "vouch-", "webauth-", "consumer-", "credential-", "userinfo", "ssl-client",
    ]

    private static func isKey(_ name: UnsafeRawBufferPointer) -> Bool {
        keyEndings.contains { ending in
            let length = ending.utf8CodeUnitCount
            return name.count >= length
                && equalsFolded(UnsafeRawBufferPointer(rebasing: name[(name.count - length)...]), ending)
        }
    }

    /// How the names of fields end that prove who somebody is. `Idempotency-Key` and its like prove nothing.
    private static let keyEndings: [StaticString] = [
        "api-key", "apikey", "access-key", "subscription-key", "functions-key", "auth-key", "-token", "-jwt", "secret",
        "password", "authorization",
    ]
}

extension InferenceServer {
    /// A FIRST gateway belongs to another facility.
    var party: HeaderForwarding.Party { isGateway ? .otherSite : .ownServer }
}
