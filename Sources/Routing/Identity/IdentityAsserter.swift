import Base
import FoundationEssentials
import Gossip
import Selection
import Synchronization
import Trust

/// Signs this node's assertions of a user's identity for a serving site. Each is cached per user and site for up to a minute.
public final class IdentityAsserter: Sendable {
    private struct Key: Hashable {
        let subject: String
        let site: String
        /// The groups that are included, if they are a subset of the user's.
        let groups: [String]?
        let project: String?
        let endUser: EndUser?
        let keyID: String

        /// The other fields seldom differ for one user and site.
        func hash(into hasher: inout Hasher) {
            hasher.combine(subject)
            hasher.combine(site)
            if let project { hasher.combine(project) }
            if let endUser { hasher.combine(endUser.id) }
        }
    }

    private final class CachedAssertion: Sendable {
        let identity: UserIdentity
        let token: [UInt8]
        let issuedAt: UInt64

        init(identity: UserIdentity, token: [UInt8], issuedAt: UInt64) {
            (self.identity, self.token, self.issuedAt) = (identity, token, issuedAt)
        }
    }

    /// An assertion is renewed when it has less than this lifetime left.
    private static let renewSeconds: UInt64 = 10
    /// Maximum number of cached assertions.
    static let maxCachedAssertions = 4096

    private let me: NodeID
    private let federation: String
    private let signer: @Sendable (String) -> IdentityKey
    private let cache = Locked<[Key: CachedAssertion]>([:])
    private let signed = Atomic<Int>(0)

    /// Number of signatures made since the start.
    public var signatures: Int { signed.load(ordering: .relaxed) }

    /// - Parameter signer: returns the key of a link, given the name of its TLS context. It is called each time, because keys are renewed while
    ///   the node runs.
    public init(me: NodeID, federation: String, signer: @escaping @Sendable (String) -> IdentityKey) {
        self.me = me
        self.federation = federation
        self.signer = signer
    }

    /// Creates an asserter with a fixed key.
    ///
    /// - Parameter certificate: the certificate of `key`. The verifier finds it in our identity record.
    public convenience init(me: NodeID, federation: String, key: PrivateKey, certificate: Certificate) {
        let fixed = IdentityKey(key: key, certificate: certificate)
        self.init(me: me, federation: federation) { _ in fixed }
    }

    /// Returns a signed assertion of the user's identity.
    ///
    /// - Parameters:
    ///   - site: the serving site, the only one that may accept it.
    ///   - rules: that site's access rules, used to shorten a long list of groups.
    ///   - project: the project that the request belongs to.
    ///   - link: names the key of the link that carries the assertion. The site has seen that certificate even if it knows no other of this node.
    /// - Returns: nil if the identity exceeds the limits.
    public func assertion(
        of user: UserIdentity, for site: String, rules: [NamedRule], project: String? = nil, endUser: EndUser? = nil,
        nowSeconds: UInt64, link: String = ""
    ) -> [UInt8]? {
        let signer = signer(link)
        var disclosed = user
        var key = Key(
            subject: user.subject, site: site, groups: nil, project: project, endUser: endUser, keyID: signer.keyID)
        if user.groups.count > IdentityLimits.groups
            || user.groups.reduce(0, { $0 + $1.utf8.count }) > IdentityLimits.groupBytes
        {
            let ruleGroups = Set(rules.flatMap(\.rule.groups))
            disclosed.groups = user.groups.filter(ruleGroups.contains)
            key = Key(
                subject: user.subject, site: site, groups: disclosed.groups, project: project, endUser: endUser,
                keyID: signer.keyID)
        }
        let known = cache.withLock { $0[key] }
        if let known, known.identity == disclosed, nowSeconds >= known.issuedAt,
            nowSeconds - known.issuedAt <= IdentityLimits.lifetimeSeconds - Self.renewSeconds
        {
            return known.token
        }
        guard IdentityLimits.allow(disclosed),
            let token = sign(disclosed, project, endUser, for: site, by: signer, nowSeconds)
        else {
            return nil
        }
        cache.withLock {
            if $0.count >= Self.maxCachedAssertions {
                $0 = $0.filter { nowSeconds < $0.value.issuedAt + IdentityLimits.lifetimeSeconds }
                if $0.count >= Self.maxCachedAssertions { $0.removeAll() }
            }
            $0[key] = CachedAssertion(identity: disclosed, token: token, issuedAt: nowSeconds)
        }
        return token
    }

    private func sign(
        _ user: UserIdentity, _ project: String?, _ endUser: EndUser?, for site: String, by signer: IdentityKey,
        _ nowSeconds: UInt64
    ) -> [UInt8]? {
        let claims = IdentityClaims(
            iss: "\(me)", aud: site, federation: federation, iat: nowSeconds,
            exp: nowSeconds + IdentityLimits.lifetimeSeconds, user: user, project: project, endUser: endUser)
        signed.add(1, ordering: .relaxed)
        do {
            let token = try JWS.sign(
                payload: try claims.encode(), type: IdentityLimits.type, key: signer.key, keyID: signer.keyID)
            return token.count <= IdentityLimits.tokenBytes ? token : nil
        } catch { return nil }
    }
}

/// The claims that an entry node makes about a user to one serving site, which never gets the user's token. They are the payload of a JWS whose
/// `typ` is `IdentityLimits.type`.
struct IdentityClaims: Codable, Sendable {
    /// The entry node, `site/node`.
    var iss: String
    /// The serving site.
    var aud: String
    var federation: String
    /// Seconds since 1970.
    var iat: UInt64
    var exp: UInt64
    var user: UserIdentity
    /// The request's project. Nil if it has none.
    var project: String?
    var endUser: EndUser?

    func encode() throws -> [UInt8] {
        let encoder = JSONEncoder()
        encoder.outputFormatting = [.sortedKeys, .withoutEscapingSlashes]
        return Array(try encoder.encode(self))
    }

    static func decode(_ payload: [UInt8]) throws -> IdentityClaims {
        try JSONDecoder().decode(IdentityClaims.self, from: Data(payload))
    }
}

/// Limits on identity assertions, enforced by both signer and verifier.
public enum IdentityLimits {
    /// Distinguishes identity assertions from everything else that the same key signs.
    public static let type = "meshnode-identity+jws"
    /// Maximum lifetime of an assertion.
    public static let lifetimeSeconds: UInt64 = 60
    /// Allowed clock skew between nodes. An assertion is accepted this long before and after its validity period.
    public static let leewaySeconds: UInt64 = 30
    /// Maximum size of a token: half the limit of a request head (`HTTPLimits`).
    public static let tokenBytes = 32_768
    /// Maximum number of groups in an assertion. If a user has more, only those named in the serving site's rules are included.
    public static let groups = 500
    /// The same limit in bytes, for groups with longer names than UUIDs.
    static let groupBytes = groups * 36
    public static let policies = 64
    /// Maximum length of a subject, name, domain or UUID, in bytes.
    public static let textBytes = 256

    /// Whether an identity is within these limits.
    static func allow(_ user: UserIdentity) -> Bool {
        let texts = [user.subject, user.claimedName, user.identityProvider ?? "", user.claimedDomain ?? ""]
        return !user.subject.isEmpty && user.groups.count <= groups && user.policies.count <= policies
            && texts.allSatisfy { $0.utf8.count <= textBytes } && user.groups.allSatisfy { $0.utf8.count <= textBytes }
            && user.policies.allSatisfy { $0.utf8.count <= textBytes }
    }
}
