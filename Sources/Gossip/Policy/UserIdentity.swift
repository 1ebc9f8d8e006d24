/// A user's identity, as established by the entry node and forwarded to other sites.
public struct UserIdentity: Codable, Sendable, Hashable {
    /// A stable id: the Globus identity's UUID, `ISSUER#SUBJECT` for an OpenID provider's user, or `static:NAME` for a static token.
    public var subject: String
    /// The human-readable name, such as `alice@anl.gov`.
    public var username: String
    /// UUID or issuer URL of the identity provider where the user logged in; nil for static tokens.
    public var identityProvider: String?
    /// The identity provider's domain in lower case, such as `anl.gov`.
    public var domain: String?
    /// UUIDs of the Globus groups in which the user's membership is active, or `ISSUER#GROUP`; sorted.
    public var groups: [String]
    /// Globus authentication policies that were evaluated and hold, or URLs of assurance values; sorted.
    public var policies: [String]
    /// Seconds since 1970 of the login at the identity provider; nil: unknown.
    public var authenticatedAt: UInt64?
    /// A program's own identity (client credentials), not a person.
    public var isServiceAccount: Bool
    /// False if the identity comes from a site that may vouch only for certain domains. Such a site could claim any subject, so rules match on
    /// the user name alone. Never sent.
    public var provesSubject = true

    private enum CodingKeys: String, CodingKey {
        case subject, username, identityProvider, domain, groups, policies, authenticatedAt, isServiceAccount
    }

    public init(
        subject: String, username: String, identityProvider: String? = nil, domain: String? = nil, groups: [String] = [],
        policies: [String] = [], authenticatedAt: UInt64? = nil, isServiceAccount: Bool = false
    ) {
        self.subject = subject
        self.username = username
        self.identityProvider = identityProvider
        self.domain = domain
        self.groups = groups
        self.policies = policies
        self.authenticatedAt = authenticatedAt
        self.isServiceAccount = isServiceAccount
    }

    /// Whether this is a program, which never logs in: a static token's holder or a service account.
    public var isProgram: Bool { isServiceAccount || isStatic }

    /// Whether it is the holder of a static token of some site's configuration.
    public var isStatic: Bool { subject.hasPrefix(Self.staticPrefix) }

    /// Whether the user logged in at an OpenID provider other than Globus.
    public var isOpenID: Bool { Self.isOpenID(subject) }

    /// Whether a subject, group, provider or policy is an OpenID provider's: those are URLs, and Globus' are UUIDs.
    public static func isOpenID(_ name: String) -> Bool { name.hasPrefix("https://") || name.hasPrefix("http://") }

    /// The user's name in audit entries. It includes an OpenID subject, because the provider may later reassign the name.
    public var auditName: String { isOpenID ? "\(username) (\(subject))" : username }

    /// The static token's name in the configuration.
    public var staticName: String { String(subject.dropFirst(Self.staticPrefix.count)) }

    /// What the subject of a static token begins with.
    public static let staticPrefix = "static:"

    /// The identity behind a static token of the configuration.
    public init(staticToken name: String) { self.init(subject: Self.staticPrefix + name, username: name) }
}

extension UserIdentity {
    /// Creates a hypothetical user from a description, as if they had just logged in.
    ///
    /// - Parameters:
    ///   - name: `alice@anl.gov`, or `static:NAME` for a static token.
    ///   - domain: defaults to the part of the name after the `@`.
    public init(
        described name: String, domain: String? = nil, identityProvider: String? = nil, groups: [String] = [],
        policies: [String] = [], nowSeconds: UInt64
    ) {
        if name.hasPrefix(Self.staticPrefix) {
            self.init(staticToken: String(name.dropFirst(Self.staticPrefix.count)))
            return
        }
        let nameDomain = name.lastIndex(of: "@").map { String(name[name.index(after: $0)...]).lowercased() }
        let domain = domain?.lowercased() ?? nameDomain
        let isProgram = nameDomain == Vouching.serviceAccountDomain && domain == nameDomain
        let subject = isProgram ? String(name.prefix { $0 != "@" }) : name
        self.init(
            subject: subject, username: nameDomain == nil ? domain.map { "\(name)@\($0)" } ?? name : name,
            identityProvider: identityProvider, domain: domain,
            groups: groups.sorted(), policies: policies.sorted(), authenticatedAt: nowSeconds,
            isServiceAccount: isProgram)
    }
}

/// Which user identities one site's nodes may assert to another's: the identity provider domains that the federation's operator admitted the site
/// for, narrowed to those that the serving site accepts from it.
///
/// Invariant: an attacker with all keys of the entry site gains at the serving site only what users of these domains may do there. Identity
/// attributes that are not tied to a domain are therefore not trusted from a site that is limited to certain domains.
public struct Vouching: Sendable, Hashable {
    /// The site that asserts the identity.
    public var site: String
    /// Whether this is also the serving site, whose own static tokens keep their names.
    public var isOwn: Bool
    /// The domains in the site's admission, `*` for any. If nil, the site has no admission and may vouch for nobody.
    public var admitted: [String]?
    /// The admitted domains that the serving site accepts; nil accepts all.
    public var narrowed: [String]?

    /// The wildcard that matches every domain.
    public static let any = "*"
    /// The domain of service accounts.
    public static let serviceAccountDomain = "clients.auth.globus.org"
    /// Maximum domains that a serving site may list per entry site, and maximum sites that it may list.
    public static let maxDomains = 256
    public static let maxSites = 256

    public init(site: String, isOwn: Bool = false, admitted: [String]?, narrowed: [String]? = nil) {
        self.site = site
        self.isOwn = isOwn
        self.admitted = admitted
        self.narrowed = narrowed
    }

    /// Whether the site may vouch for any user. Its subjects and identity providers are then trusted too.
    private var isUnrestricted: Bool {
        admitted?.contains(Self.any) == true && narrowed?.contains(Self.any) != false
    }

    /// Why the site may not vouch for a user; nil if it may.
    public func refusal(of user: UserIdentity) -> VouchingRefusal? {
        guard let admitted else { return VouchingRefusal(site: site, reason: .notAdmitted) }
        // A static token is qualified by its site, so it cannot impersonate another site's users.
        if user.isStatic { return nil }
        guard let domain = user.domain else { return nil }
        guard Self.isName(user.username, of: domain) else {
            return VouchingRefusal(site: site, reason: .foreignName(domain: domain))
        }
        guard Self.contains(admitted, domain) else { return VouchingRefusal(site: site, reason: .domain(domain)) }
        guard Self.contains(narrowed ?? [Self.any], domain) else {
            return VouchingRefusal(site: site, reason: .narrowed(domain))
        }
        return nil
    }

    /// Whether a user name is `NAME@domain`, with `domain` in lower case. Runs on every request and does not allocate.
    private static func isName(_ name: String, of domain: String) -> Bool {
        let nameBytes = name.utf8.count - domain.utf8.count - 1
        guard nameBytes > 0 else { return false }
        var rest = name.utf8.dropFirst(nameBytes).makeIterator()
        guard rest.next() == UInt8(ascii: "@") else { return false }
        for byte in domain.utf8 {
            guard let next = rest.next() else { return false }
            let isCapital = (UInt8(ascii: "A")...UInt8(ascii: "Z")).contains(next)
            guard (isCapital ? next | 0x20 : next) == byte else { return false }
        }
        return true
    }

    private static func contains(_ domains: [String], _ domain: String) -> Bool {
        domains.contains(domain) || domains.contains(any)
    }

    /// The identity that the serving site's rules evaluate. Call it only if `refusal` returned nil.
    public func seen(_ user: UserIdentity) -> UserIdentity {
        if user.isStatic {
            if isOwn { return UserIdentity(staticToken: user.staticName) }
            return UserIdentity(staticToken: "\(user.staticName)@\(site)")
        }
        guard let domain = user.domain else {
            // Neither a static token nor a domain user: may use what is open to everyone, but matches no rule.
            let name = "unknown:\(user.username)@\(site)"
            return UserIdentity(subject: name, username: name)
        }
        var effective = user
        effective.isServiceAccount = domain == Self.serviceAccountDomain && user.username == "\(user.subject)@\(domain)"
        if !isUnrestricted {
            // A node could forge these attributes alongside one of its own domains.
            effective.provesSubject = effective.isServiceAccount
            effective.identityProvider = nil
        }
        return effective
    }
}

/// Why a site may not vouch for a user.
public struct VouchingRefusal: Error, Sendable, Hashable, CustomStringConvertible {
    public enum Reason: Sendable, Hashable {
        /// The federation's operator did not admit the site.
        case notAdmitted
        /// The domain is not in the site's admission.
        case domain(String)
        /// The serving site does not accept the domain from that site.
        case narrowed(String)
        /// The user name does not belong to the asserted domain.
        case foreignName(domain: String)
    }

    public var site: String
    public var reason: Reason

    public init(site: String, reason: Reason) {
        self.site = site
        self.reason = reason
    }

    public var description: String {
        switch reason {
        case .notAdmitted:
            "site \(site) has no admission to vouch for its users; ask the federation's operator to admit it"
        case .domain(let domain):
            "site \(site) may not vouch for users of \(domain): that domain is not in its admission; "
                + "the federation's operator can admit it, or use a node of a site that may"
        case .narrowed(let domain):
            "this site does not let site \(site) vouch for users of \(domain) (see its access.vouching); "
                + "use a node of this site or of a site that may vouch for them"
        case .foreignName(let domain): "site \(site) sent a user name outside the domain \(domain)"
        }
    }
}
