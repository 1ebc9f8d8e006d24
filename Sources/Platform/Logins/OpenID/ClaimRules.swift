import Base
import Trust

/// Which tokens of an OpenID provider this node accepts, and how their claims map to a user.
///
/// Subjects and groups are prefixed with the issuer's URL and `#`. No issuer URL contains a `#`, so an issuer cannot name a user or group of
/// another issuer, of Globus (UUIDs), or a static token (`static:`).
public struct ClaimRules: Sendable, Equatable {
    public var issuer: String
    /// The domains allowed in this issuer's user names; `*` means all except `reservedDomains`.
    public var domains: [String] = []
    /// The domains of the other issuers.
    public var reservedDomains: [String] = []
    /// The value that `aud` must contain. If nil, the token must have been issued to one of the clients.
    public var audience: String?
    /// The node's own clients.
    public var clients: [String] = []
    /// If not empty, the token must have been issued to one of these or of `clients`, whatever its audience.
    public var allowedClients: [String] = []
    public var requiredScope: String?
    /// The claim with the user name. If nil: the eduPerson principal name, or else a verified e-mail address.
    public var usernameClaim: String?
    /// Whether the names of `usernameClaim` lack the domain. If nil, those without an `@` do, and see `AmbiguousName`.
    public var appendsDomain: Bool?
    public var groupClaims = ["eduperson_entitlement", "entitlements", "groups", "isMemberOf"]
    /// Separator for providers that join the values of a claim into one string.
    public var separator: String?

    public init(issuer: String) { self.issuer = issuer }

    /// Allowed clock skew between the provider and this node, in seconds.
    static let skewSeconds: UInt64 = 60
    /// Size limits of an identity that is sent between nodes.
    static let maxTextBytes = 256
    static let maxGroups = 5000
    static let maxAssuranceValues = 32

    /// Whether Globus uses this domain for its own users and service accounts.
    public static func isGlobusDomain(domain: String) -> Bool {
        domain == "globusid.org" || domain == "globus.org" || domain.hasSuffix(".globus.org")
    }

    /// Checks issuer, time and audience of a token's claims, or of an introspection response.
    ///
    /// - Parameter isIntrospected: whether the provider has answered this node's client. Some name no audience then.
    func refusal(of claims: WireValue, isIntrospected: Bool = false, nowSeconds: UInt64) -> TokenRefusal? {
        guard claims["iss"]?.text ?? issuer == issuer else {
            return TokenRefusal(.audience, "the token was not issued by \(issuer)")
        }
        if let end = claims["exp"], (end.count ?? 0) + Self.skewSeconds <= nowSeconds {
            return TokenRefusal(.expired, "the token of \(issuer) has expired: get a new one with meshnode token")
        }
        if ["nbf", "iat"].contains(where: { claims[$0]?.count ?? 0 > nowSeconds + Self.skewSeconds }) {
            return TokenRefusal(.inactive, "the token is not valid yet: the clock of \(issuer) or of this node is wrong")
        }
        guard claims["cnf"] == nil else {
            return TokenRefusal(.malformed, "the token is bound to a key; this node accepts bearer tokens only")
        }
        let audiences = claims["aud"]?.texts ?? []
        if let audience, !audiences.contains(audience), !(isIntrospected && audiences.isEmpty && isForKnownClient(claims)) {
            return TokenRefusal(.audience, "the token of \(issuer) is meant for another service; this node is \(audience)")
        }
        if audience == nil || !allowedClients.isEmpty, !isForKnownClient(claims) {
            let known = (clients + allowedClients).joined(separator: " or ")
            return TokenRefusal(
                .audience,
                "the token of \(issuer) is meant for another service; this node accepts those of the client \(known)")
        }
        let scopes = ["scope", "scp"].flatMap { claims[$0]?.texts ?? [] }.joined(separator: " ").split(separator: " ")
        guard let requiredScope, !scopes.contains(requiredScope[...]) else { return nil }
        return TokenRefusal(
            .scope, "the token of \(issuer) lacks the scope \(requiredScope): log in again with meshnode login --force")
    }

    /// Whether a token was issued to one of the clients. Its audience tells only if it names no client: some providers let any client ask for any.
    private func isForKnownClient(_ claims: WireValue) -> Bool {
        let known = clients + allowedClients
        let named = ["azp", "client_id", "appid", "cid"].compactMap { claims[$0]?.text }
        return named.isEmpty
            ? (claims["aud"]?.texts ?? []).contains(where: known.contains) : named.allSatisfy(known.contains)
    }

    /// - Parameters:
    ///   - token: claims that passed `refusal`.
    ///   - userinfo: more claims about the user, which take precedence.
    func identity(_ token: WireValue, userinfo: WireValue?) -> Result<LoginIdentity, TokenRefusal> {
        guard let subject = (token["sub"] ?? userinfo?["sub"])?.text, !subject.isEmpty,
            userinfo == nil || userinfo?["sub"]?.text == subject
        else {
            return .failure(TokenRefusal(.identity, "\(issuer) names no subject for this token, or two different ones"))
        }
        let sources = [userinfo, token].compactMap(\.self)
        return username(sources, of: qualified(subject)).map { name, domain, provesName in
            let groups = groupClaims.flatMap { values($0, sources) }.map { "\(issuer)#\($0)" }
            // Only URLs: a UUID would pass for a Globus authentication policy.
            let assurance = ["eduperson_assurance", "eduPersonAssurance", "acr"].flatMap { values($0, sources) }
                .filter { $0.hasPrefix("https://") }
            var identity = LoginIdentity(
                subject: qualified(subject), username: name, identityProvider: issuer, domain: domain,
                groups: Self.bounded(groups, Self.maxGroups), policies: Self.bounded(assurance, Self.maxAssuranceValues),
                authenticatedAt: Self.claim("auth_time", sources.reversed())?.count.flatMap { $0 > 0 ? $0 : nil },
                expiresAt: token["exp"]?.count ?? WireValue.maxCount)
            identity.provesName = provesName
            return identity
        }
    }

    /// Prefixes a subject with the issuer. One that is too long or not printable is replaced by a second `#` and its digest.
    private func qualified(_ subject: String) -> String {
        let plain = "\(issuer)#\(subject)"
        if isVisibleASCII(plain, atMost: Self.maxTextBytes), !subject.hasPrefix("#") { return plain }
        return "\(issuer)##\(Digest.hex(Digest.sha256(Array(subject.utf8))))"
    }

    private func username(_ sources: [WireValue], of subject: String) -> Result<
        (name: String, domain: String, isProven: Bool), TokenRefusal
    > {
        let verified = sources.filter { [.bool(true), .string("true")].contains($0["email_verified"]) }
        let principal = Self.principalClaims.lazy.compactMap { Self.claim($0, sources) }.first
        var (found, isPrincipal) = (principal ?? Self.claim("email", verified), principal != nil)
        if let usernameClaim {
            (found, isPrincipal) = (Self.claim(usernameClaim, sources), Self.principalClaims.contains(usernameClaim))
        }
        guard var name = found?.texts.first else {
            let wanted = usernameClaim ?? "eduperson_principal_name, eppn or verified email"
            return .failure(
                TokenRefusal(
                    .identity, "\(issuer) sent no \(wanted) for you: ask this node's operator to check usernameClaim"))
        }
        let isAmbiguous = hasAmbiguousNames && name.contains("@") != expectsDomain
        if mayAppendDomain, appendsDomain ?? !name.contains("@") { name += "@\(domains[0])" }
        let parts = name.split(separator: "@", omittingEmptySubsequences: false)
        let domain = parts.last?.lowercased() ?? ""
        // Rules and blocks match both subjects and names, and site batches build paths from names, so `:` and `/` are not allowed.
        let isPlain = name.unicodeScalars.allSatisfy {
            $0.isASCII ? (33...126).contains($0.value) && !":/\\".unicodeScalars.contains($0) : $0.properties.isAlphabetic
        }
        guard parts.count == 2, isPlain, name.utf8.count <= Self.maxTextBytes, parts[0].contains(where: { $0 != "." }),
            isVisibleASCII(domain, atMost: 253)
        else {
            return .failure(
                TokenRefusal(
                    .identity,
                    "\(issuer) sent a user name that is not of the form \(appendsDomain == true ? "NAME, without an @" : "NAME@DOMAIN")"
                ))
        }
        // A domain without a dot could be confused with a site, as in the name of that site's static token.
        let isUnreserved = domain.contains(".") && !reservedDomains.contains(domain) && !Self.isGlobusDomain(domain: domain)
        guard domains.contains("*") && isUnreserved || domain != "*" && domains.contains(domain) else {
            return .failure(TokenRefusal(.identity, "\(issuer) may not vouch for users of \(domain) at this node"))
        }
        name = "\(parts[0])@\(domain)"
        if isAmbiguous { name = AmbiguousName.marked(name, of: subject) }
        return .success((name, domain, isPrincipal || domains.contains(domain)))
    }

    /// Only a user's institution issues these names, and federations check their domains.
    public static let principalClaims = ["eduperson_principal_name", "eppn"]

    /// Whether a name without a domain can be given one.
    public var mayAppendDomain: Bool { usernameClaim != nil && domains.count == 1 && domains != ["*"] }

    /// Whether names may come both with and without the domain.
    public var hasAmbiguousNames: Bool {
        mayAppendDomain && appendsDomain == nil && !Self.principalClaims.contains(usernameClaim ?? "")
    }

    /// Whether the names of `usernameClaim` usually have a domain. At Entra, all do.
    public var expectsDomain: Bool {
        Self.addressClaims.contains(usernameClaim ?? "") || issuer.hasPrefix("https://login.microsoftonline.com/")
    }

    private static let addressClaims = ["email", "mail", "upn", "voperson_id"]

    /// Whether many providers let users edit `usernameClaim`. OpenID Connect Core §5.7 promises of no claim but `sub` that it is stable.
    public var hasEditableNames: Bool { Self.editableClaims.contains(usernameClaim ?? "") }

    private static let editableClaims = [
        "preferred_username", "username", "login", "nickname", "name", "given_name", "family_name", "email", "mail",
    ]

    /// A claim by its name, or by a path such as `realm_access.roles`.
    private static func claim(_ name: String, _ sources: [WireValue]) -> WireValue? {
        for source in sources {
            let found = source[name] ?? name.split(separator: ".").reduce(Optional(source)) { $0?[String($1)] }
            if let found, found != .null { return found }
        }
        return nil
    }

    private func values(_ name: String, _ sources: [WireValue]) -> [String] {
        guard let found = Self.claim(name, sources) else { return [] }
        if let text = found.text { return separator.map { text.split(separator: $0).map(String.init) } ?? [text] }
        return found.items?.compactMap { $0.text ?? $0["name"]?.text } ?? []
    }

    private static func bounded(_ texts: [String], _ limit: Int) -> [String] {
        Array(Set(texts.filter { $0.utf8.count <= maxTextBytes }).sorted().prefix(limit))
    }
}
