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
    public var terms = VouchingTerms()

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

    public init(site: String, isOwn: Bool, admitted: [String]?, terms: VouchingTerms) {
        self.init(site: site, isOwn: isOwn, admitted: admitted, narrowed: terms.sites[site])
        self.terms = terms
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
        guard let domain = user.claimedDomain else { return nil }
        guard Self.isName(user.claimedName, of: domain) else {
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
            let name = isOwn ? user.staticName : "\(user.staticName)@\(site)"
            return UserIdentity(staticToken: name, localUserID: user.localUserID)
        }
        guard let domain = user.claimedDomain else {
            // Neither a static token nor a domain user: may use what is open to everyone, but matches no rule.
            let name = "unknown:\(user.username)@\(site)"
            return UserIdentity(subject: name, username: name)
        }
        var effective = user
        let issuer = user.issuer
        effective.isServiceAccount =
            issuer == nil && domain == Self.serviceAccountDomain && user.username == "\(user.subject)@\(domain)"
        if !isUnrestricted {
            // A node could forge these attributes alongside one of its own domains.
            let accepted = issuer.flatMap { isOwn || narrowed?.contains($0) == true ? $0 : nil }
            effective.provesSubject = accepted.map { isOwn || !terms.isShared($0) } ?? effective.isServiceAccount
            effective.identityProvider = accepted
        }
        if !user.provesName || issuer.map({ terms.allows($0, toSpeakFor: domain) }) == false { effective.discountName() }
        return effective
    }
}

/// What a site accepts of the identities that others assert, within their admissions.
public struct VouchingTerms: Sendable, Hashable {
    /// By entry site: the domains that it may vouch for, and the OpenID issuers whose subjects it may assert.
    public var sites: [String: [String]]
    /// By domain, or `*` for all others: the OpenID issuers that speak for it. Where neither is listed, the entry site decides.
    public var providers: [String: [String]]

    public init(sites: [String: [String]] = [:], providers: [String: [String]] = [:]) {
        self.sites = sites
        self.providers = providers
    }

    public func allows(_ issuer: String, toSpeakFor domain: String) -> Bool {
        (providers[domain] ?? providers[Vouching.any])?.contains(issuer) ?? true
    }

    /// Whether several sites may assert an issuer's subjects. Each could then claim those of the others' users.
    func isShared(_ issuer: String) -> Bool { sites.values.count { $0.contains(issuer) } > 1 }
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
            "site \(site) has no admission to vouch for its users; ask the federation's founder to admit it"
        case .domain(let domain):
            "site \(site) may not vouch for users of \(domain): that domain is not in its admission; "
                + "the federation's founder can admit it, or use a node of a site that may"
        case .narrowed(let domain):
            "this site does not let site \(site) vouch for users of \(domain) (see its access.vouching); "
                + "use a node of this site or of a site that may vouch for them"
        case .foreignName(let domain): "site \(site) sent a user name outside the domain \(domain)"
        }
    }
}
