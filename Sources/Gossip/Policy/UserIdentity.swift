/// A user's identity, as established by the entry node and forwarded to other sites.
public struct UserIdentity: Sendable, Hashable {
    /// A stable id: the Globus identity's UUID, `ISSUER#SUBJECT` for an OpenID provider's user, `static:NAME` for a static token, or
    /// `static:ID NAME` for a local user.
    public var subject: String
    /// The human-readable name, such as `alice@anl.gov`; the `person` if the name does not count.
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
    /// False if the site that asserted the identity could have written any subject. Never sent.
    public var provesSubject = true
    /// Set if the user's provider does not speak for the domain of the name that it gave. Rules then see neither that name nor a domain.
    private var unproven: Name?

    private struct Name: Hashable {
        let name: String
        let domain: String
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

    /// Whether it is the holder of a static token of some site's configuration, or a local user, whom rules treat in the same way.
    public var isStatic: Bool { subject.hasPrefix(Self.staticPrefix) }

    /// Whether the user logged in at an OpenID provider other than Globus.
    public var isOpenID: Bool { Self.isOpenID(subject) }

    /// The URL of the user's OpenID provider.
    public var issuer: String? { isOpenID ? String(subject.prefix { $0 != "#" }) : nil }

    /// Whether rules may go by the name and the domain.
    public var provesName: Bool { unproven == nil }
    /// The name and the domain as the provider gave them.
    public var claimedName: String { unproven?.name ?? username }
    public var claimedDomain: String? { unproven?.domain ?? domain }

    /// `DOMAIN:SUBJECT`, which only a site that may vouch for that domain can assert.
    public var subjectInDomain: String { claimedDomain.map { "\($0):\(subject)" } ?? subject }
    /// Identifies the user across changes of name, and cannot be forged by another domain's site.
    public var person: String { provesSubject ? subject : subjectInDomain }

    /// Takes the name and the domain out of the sight of rules.
    public mutating func discountName() {
        guard let claimedDomain else { return }
        unproven = Name(name: claimedName, domain: claimedDomain)
        (username, domain) = (person, nil)
    }

    /// The user as if the name counted, for rules that only restrict.
    public var asClaimed: UserIdentity {
        var user = self
        (user.username, user.domain, user.unproven) = (claimedName, claimedDomain, nil)
        return user
    }

    /// Whether a subject, group, provider or policy is an OpenID provider's: those are URLs, and Globus' are UUIDs.
    public static func isOpenID(_ name: String) -> Bool { name.hasPrefix("https://") || name.hasPrefix("http://") }

    /// The user's name in audit entries. It includes an OpenID subject, because the provider may later reassign the name.
    public var auditName: String { isOpenID ? "\(claimedName) (\(subject))" : username }

    /// The static token's name in the configuration, or the local user's name. Neither has a space.
    public var staticName: String {
        let space = subject.utf8.lastIndex(of: UInt8(ascii: " "))
        return String(space.map { subject[subject.utf8.index(after: $0)...] } ?? subject.dropFirst(Self.staticPrefix.count))
    }

    /// Set for a person whom an operator has added. It tells them from earlier and later people of the same name.
    public var localUserID: String? {
        guard let space = subject.utf8.lastIndex(of: UInt8(ascii: " ")), isStatic else { return nil }
        return String(subject[..<space].dropFirst(Self.staticPrefix.count))
    }

    /// What the subject of a static token begins with.
    public static let staticPrefix = "static:"

    /// The identity behind a static token of the configuration or, with an ID, of a local user.
    public init(staticToken name: String, localUserID: String? = nil) {
        self.init(subject: Self.staticPrefix + (localUserID.map { "\($0) \(name)" } ?? name), username: name)
    }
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

/// The encoded name is always the provider's. `provesName` says whether it counts.
extension UserIdentity: Codable {
    private struct Encoded: Codable {
        var subject: String
        var username: String
        var identityProvider: String?
        var domain: String?
        var groups: [String]
        var policies: [String]
        var authenticatedAt: UInt64?
        var isServiceAccount: Bool
        var provesName: Bool?
        var localUserId: String?
    }

    public init(from decoder: any Decoder) throws {
        let user = try Encoded(from: decoder)
        self.init(
            subject: user.subject, username: user.username, identityProvider: user.identityProvider, domain: user.domain,
            groups: user.groups, policies: user.policies, authenticatedAt: user.authenticatedAt,
            isServiceAccount: user.isServiceAccount)
        if user.provesName == false { discountName() }
        if let id = user.localUserId, isStatic { subject = Self(staticToken: staticName, localUserID: id).subject }
    }

    public func encode(to encoder: any Encoder) throws {
        try Encoded(
            subject: localUserID == nil ? subject : Self.staticPrefix + staticName, username: claimedName,
            identityProvider: identityProvider, domain: claimedDomain,
            groups: groups, policies: policies, authenticatedAt: authenticatedAt, isServiceAccount: isServiceAccount,
            provesName: provesName ? nil : false, localUserId: localUserID
        ).encode(to: encoder)
    }
}
