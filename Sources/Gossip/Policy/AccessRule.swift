/// Who may use a federation, a site or a model. A user must pass two checks.
///
/// Identity: the user is named in `users`, or matches at least one entry in each non-empty list of `domains`, `identityProviders` and `groups`.
/// Login: all `policies` hold, and the login is no older than `authenticatedWithinSeconds`. Programs (static tokens, service accounts) cannot log
/// in, so those named in `users` skip the login check. An empty rule admits everyone.
public struct AccessRule: Sendable, Hashable {
    /// Domains of identity providers, lower case: `anl.gov`.
    public var domains: [String]
    /// UUIDs of Globus' identity providers, and URLs of OpenID issuers.
    public var identityProviders: [String]
    /// UUIDs of Globus groups, and `ISSUER#GROUP`.
    public var groups: [String]
    /// Globus authentication policies (UUIDs) and assurance values (URLs) that must hold, all of them.
    public var policies: [String]
    /// Individual subjects, `DOMAIN:ISSUER#SUBJECT`, or user names in any letter case. A static token or a local user is `static:NAME` or `NAME`;
    /// another site's is `static:NAME@SITE`.
    public var users: [String]
    /// Maximum time since the login at the identity provider; nil for no limit.
    public var authenticatedWithinSeconds: UInt64?
    /// False if a peer's rule has fields that this version does not know. Such a rule admits nobody here.
    public internal(set) var isUnderstood = true

    /// Maximum entries per list, and bytes per entry, in a peer's rule.
    public static let maxEntries = 64
    public static let maxEntryBytes = 256

    public init(
        domains: [String] = [], identityProviders: [String] = [], groups: [String] = [], policies: [String] = [],
        users: [String] = [], authenticatedWithinSeconds: UInt64? = nil
    ) {
        self.domains = domains
        self.identityProviders = identityProviders
        self.groups = groups
        self.policies = policies
        self.users = users
        self.authenticatedWithinSeconds = authenticatedWithinSeconds
    }

    /// Whether it admits everyone.
    public var isEmpty: Bool { self == AccessRule() }
}

/// A rule and the user-facing name of what it protects: `federation`, `site argonne`, `model llama at argonne`.
public struct NamedRule: Codable, Sendable, Hashable {
    public var name: String
    public var rule: AccessRule

    /// Maximum rules on one model: the federation's, the site's, its own, and one spare for future use.
    public static let allowed = 4
    /// Maximum bytes of a name: enough for the longest model name, a site and the connecting words.
    public static let maxNameBytes = 512

    public init(name: String, rule: AccessRule) {
        self.name = name
        self.rule = rule
    }
}

/// Names the rule and the part that a user fails. It never reveals who would be admitted.
public struct AccessRefusal: Error, Hashable, Sendable, CustomStringConvertible {
    public enum Part: String, Sendable {
        case identityProvider = "identity provider"
        case group
        case policy = "authentication policy"
        case assurance
        case user
        case authenticationAge = "time since login"
        /// The rule cannot be evaluated, so access is denied.
        case unknown
    }

    /// `federation`, `site argonne`, `model llama at argonne`.
    public let rule: String
    public let part: Part

    public init(rule: String, part: Part) {
        self.rule = rule
        self.part = part
    }

    public var description: String {
        switch part {
        case .unknown: "the access rule of \(rule) cannot be checked for this user, so access is denied"
        case .authenticationAge: "the access rule of \(rule) requires a more recent login: log in again"
        default: "the \(part.rawValue) rule of \(rule) does not admit this user"
        }
    }
}

extension AccessRule {
    /// Seconds that a login's time may be ahead of our clock.
    static let clockLeewaySeconds: UInt64 = 300

    /// The part of the rule that a user fails; nil if the user is admitted. Unknown attributes count as failing.
    ///
    /// - Parameters:
    ///   - name: what the rule protects, for the refusal message.
    ///   - nowSeconds: seconds since 1970.
    public func refusal(of user: UserIdentity, rule name: String, nowSeconds: UInt64) -> AccessRefusal? {
        guard isUnderstood else { return AccessRefusal(rule: name, part: .unknown) }
        let isNamed = !users.isEmpty && names(user)
        // 1. Check the identity.
        if !isNamed {
            if let part = unmetList(of: user) { return AccessRefusal(rule: name, part: part) }
            if !users.isEmpty, domains.isEmpty, identityProviders.isEmpty, groups.isEmpty {
                return AccessRefusal(rule: name, part: .user)
            }
        }
        // 2. Check the login. Programs named in the rule are exempt, since they cannot log in.
        if isNamed, user.isProgram { return nil }
        if let unmet = policies.first(where: { !user.policies.contains($0) }) {
            return AccessRefusal(rule: name, part: UserIdentity.isOpenID(unmet) ? .assurance : .policy)
        }
        if let limit = authenticatedWithinSeconds, !isRecent(user.authenticatedAt, within: limit, nowSeconds) {
            return AccessRefusal(rule: name, part: .authenticationAge)
        }
        return nil
    }

    /// Whether `users` lists the user.
    public func names(_ user: UserIdentity) -> Bool {
        users.contains { entry in
            if user.provesSubject, entry == user.subject { return true }
            if user.isStatic { return Self.names(entry, holder: user) }
            // Such an entry is never a name, or a site could assert a name that spells another user's subject.
            if entry.utf8.contains(UInt8(ascii: "/")) { return user.isOpenID && entry == user.subjectInDomain }
            return user.provesName && Self.isSameName(entry, user.username)
        }
    }

    /// Whether an entry is the name of a static token or of a local user. The letter case counts only for tokens.
    private static func names(_ entry: String, holder user: UserIdentity) -> Bool {
        if entry == user.username { return true }
        guard user.localUserID != nil else { return false }
        return isSameName(entry, user.username) || isSameName(entry, UserIdentity.staticPrefix + user.username)
    }

    private static func isSameName(_ one: String, _ other: String) -> Bool {
        func folded(_ byte: UInt8) -> UInt8 { (UInt8(ascii: "A")...UInt8(ascii: "Z")).contains(byte) ? byte | 0x20 : byte }
        return one.utf8.elementsEqual(other.utf8) { folded($0) == folded($1) }
    }

    /// The first identity list that the user does not satisfy.
    private func unmetList(of user: UserIdentity) -> AccessRefusal.Part? {
        if !domains.isEmpty {
            guard let domain = user.domain, domains.contains(domain) else { return .identityProvider }
        }
        if !identityProviders.isEmpty {
            guard let provider = user.identityProvider, identityProviders.contains(provider) else {
                return .identityProvider
            }
        }
        if !groups.isEmpty, !groups.contains(where: user.groups.contains) { return .group }
        return nil
    }

    private func isRecent(_ authenticatedAt: UInt64?, within limit: UInt64, _ nowSeconds: UInt64) -> Bool {
        guard let authenticatedAt, authenticatedAt <= nowSeconds &+ Self.clockLeewaySeconds else { return false }
        return nowSeconds <= authenticatedAt || nowSeconds - authenticatedAt <= limit
    }
}

extension [NamedRule] {
    /// The first rule that a user fails; nil if all admit the user.
    ///
    /// - Parameter user: nil for an unknown user, whom only empty rules admit.
    public func refusal(of user: UserIdentity?, nowSeconds: UInt64) -> AccessRefusal? {
        for named in self {
            guard let user else {
                if named.rule.isEmpty { continue }
                return AccessRefusal(rule: named.name, part: .unknown)
            }
            if let refusal = named.rule.refusal(of: user, rule: named.name, nowSeconds: nowSeconds) { return refusal }
        }
        return nil
    }
}

extension AccessRule: Codable {
    private struct Key: CodingKey {
        let stringValue: String
        var intValue: Int? { nil }
        init(stringValue: String) { self.stringValue = stringValue }
        init?(intValue: Int) { nil }
    }

    private static let keys: Set<String> = [
        "domains", "identityProviders", "groups", "policies", "users", "authenticatedWithinSeconds",
    ]

    /// Decodes a peer's rule. Missing lists are empty. An unknown field makes the rule admit nobody.
    ///
    /// - Throws: if a list exceeds `maxEntries` or an entry exceeds `maxEntryBytes`.
    public init(from decoder: any Decoder) throws {
        let container = try decoder.container(keyedBy: Key.self)
        func list(_ name: String) throws -> [String] {
            let entries = try container.decodeIfPresent([String].self, forKey: Key(stringValue: name)) ?? []
            guard entries.count <= Self.maxEntries, entries.allSatisfy({ $0.utf8.count <= Self.maxEntryBytes })
            else {
                throw DecodingError.dataCorrupted(
                    DecodingError.Context(codingPath: container.codingPath, debugDescription: "an access rule is too long"))
            }
            return entries
        }
        self.init(
            domains: try list("domains"), identityProviders: try list("identityProviders"), groups: try list("groups"),
            policies: try list("policies"), users: try list("users"),
            authenticatedWithinSeconds: try container.decodeIfPresent(
                UInt64.self, forKey: Key(stringValue: "authenticatedWithinSeconds")))
        isUnderstood = container.allKeys.allSatisfy { Self.keys.contains($0.stringValue) }
    }

    /// Omits empty fields, because catalogs hold many rules.
    public func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: Key.self)
        for (name, entries) in [
            ("domains", domains), ("identityProviders", identityProviders), ("groups", groups), ("policies", policies),
            ("users", users),
        ] where !entries.isEmpty {
            try container.encode(entries, forKey: Key(stringValue: name))
        }
        try container.encodeIfPresent(authenticatedWithinSeconds, forKey: Key(stringValue: "authenticatedWithinSeconds"))
    }
}

/// A named group of users, defined by a site, to which requests are charged.
public struct Project: Sendable, Hashable {
    public var name: String
    /// The rule that defines the members.
    public var members: AccessRule
    /// Whether a member's request that names no project is charged to this one. The first matching default wins.
    public var isDefault: Bool

    /// Maximum projects per site, and bytes of a name.
    public static let allowed = 256
    public static let maxNameBytes = 64

    public init(name: String, members: AccessRule, isDefault: Bool = false) {
        self.name = name
        self.members = members
        self.isDefault = isDefault
    }

    /// Whether a string is a valid project name: letters and digits, with `-_.` allowed in the middle. Names appear unescaped in headers, logs
    /// and messages.
    public static func isName(_ text: String) -> Bool {
        let bytes = text.utf8
        func isLetterOrDigit(_ byte: UInt8) -> Bool {
            (UInt8(ascii: "a")...UInt8(ascii: "z")).contains(byte | 0x20)
                || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte)
        }
        guard (1...maxNameBytes).contains(bytes.count), let first = bytes.first, let last = bytes.last else {
            return false
        }
        return isLetterOrDigit(first) && isLetterOrDigit(last)
            && bytes.allSatisfy { isLetterOrDigit($0) || "-_.".utf8.contains($0) }
    }
}
