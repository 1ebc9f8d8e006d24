import Base
import Gossip
import Selection
import Trust

/// Verifies other nodes' identity assertions. Each signature is checked once, and the result is cached by the token's SHA-256. Whether the node
/// may vouch for the user is checked every time.
public final class IdentityVerifier: Sendable {
    private final class VerifiedAssertion: Sendable {
        let peer: NodeID
        let issuedAt: UInt64
        let expiresAt: UInt64
        /// The user as the peer asserted it.
        let asserted: RequestUser
        /// The peer's vouching rights at the last evaluation, and its result.
        let vouching: Vouching
        let userResult: Result<RequestUser, VouchingRefusal>

        init(
            peer: NodeID, issuedAt: UInt64, expiresAt: UInt64, asserted: RequestUser, vouching: Vouching,
            userResult: Result<RequestUser, VouchingRefusal>
        ) {
            (self.peer, self.issuedAt, self.expiresAt) = (peer, issuedAt, expiresAt)
            self.asserted = asserted
            self.vouching = vouching
            self.userResult = userResult
        }
    }

    /// Maximum number of cached assertions.
    static let maxCachedAssertions = 8192

    private let site: String
    private let federation: String
    private let vouches: @Sendable (NodeID) -> [String]?
    private let terms: VouchingTerms
    private let names: UserNames
    private let certificate: @Sendable (NodeID, String) -> Certificate?
    private let cache = Locked<[SHA256Digest: VerifiedAssertion]>([:])
    private let counters: RoutingCounters

    /// - Parameters:
    ///   - site: this node's site. Assertions for any other are rejected.
    ///   - vouches: returns the user domains that a node may vouch for, from its site's admission or the link with its federation. Nil means
    ///     none.
    ///   - terms: this site's further restrictions.
    ///   - counters: counts the signatures that are checked.
    ///   - certificate: returns a node's certificate with the given hexadecimal thumbprint, or nil if it is unknown or not currently valid. A
    ///     node may have several, because assertions signed before a renewal stay valid.
    public init(
        site: String, federation: String, vouches: @escaping @Sendable (_ entry: NodeID) -> [String]?,
        terms: VouchingTerms = VouchingTerms(), names: UserNames = UserNames(),
        counters: RoutingCounters = RoutingCounters(),
        certificate: @escaping @Sendable (NodeID, String) -> Certificate?
    ) {
        self.site = site
        self.federation = federation
        self.vouches = vouches
        self.terms = terms
        self.names = names
        self.counters = counters
        self.certificate = certificate
    }

    /// - Parameters:
    ///   - token: the value of `Meshnode-Identity`.
    ///   - peer: the node at the other end of the link, as identified by its certificate.
    public func verify(
        _ token: UnsafeRawBufferPointer, from peer: NodeID, nowSeconds: UInt64
    ) throws(IdentityRefusal) -> RequestUser {
        let vouching = Vouching(
            site: peer.siteName, isOwn: peer.siteName == site, admitted: vouches(peer), terms: terms)
        guard token.count <= IdentityLimits.tokenBytes else { throw .tooLarge }
        let digest = Digest.sha256(token)
        if let known = cache.withLock({ $0[digest] }) {
            guard known.peer == peer else { throw .otherSigner }
            try Self.checkTime(issuedAt: known.issuedAt, expiresAt: known.expiresAt, nowSeconds)
            if known.vouching == vouching { return try Self.user(known.userResult) }
            // The site's vouching rights have changed since the last evaluation.
            let reevaluated = VerifiedAssertion(
                peer: peer, issuedAt: known.issuedAt, expiresAt: known.expiresAt, asserted: known.asserted,
                vouching: vouching, userResult: resolveUser(known.asserted, vouching, nowSeconds: nowSeconds))
            cache.withLock { if $0[digest] != nil { $0[digest] = reevaluated } }
            return try Self.user(reevaluated.userResult)
        }
        let claims = try open(Array(token), from: peer)
        // An assertion for a site with our name in another federation is not for us.
        let audience = peer.federation == nil ? site : "\(federation):\(site)"
        guard claims.aud == audience else { throw .otherAudience }
        guard claims.exp >= claims.iat, claims.exp - claims.iat <= IdentityLimits.lifetimeSeconds,
            IdentityLimits.allow(claims.user), claims.project.map(Project.isName) ?? true, claims.endUser?.isValid ?? true
        else { throw .malformed }
        try Self.checkTime(issuedAt: claims.iat, expiresAt: claims.exp, nowSeconds)
        let asserted = RequestUser(claims.user, project: claims.project, endUser: claims.endUser)
        let verified = VerifiedAssertion(
            peer: peer, issuedAt: claims.iat, expiresAt: claims.exp, asserted: asserted, vouching: vouching,
            userResult: resolveUser(asserted, vouching, nowSeconds: nowSeconds))
        cache.withLock {
            if $0.count >= Self.maxCachedAssertions {
                $0 = $0.filter { nowSeconds <= $0.value.expiresAt + IdentityLimits.leewaySeconds }
                if $0.count >= Self.maxCachedAssertions { $0.removeAll() }
            }
            $0[digest] = verified
        }
        return try Self.user(verified.userResult)
    }

    private func resolveUser(
        _ asserted: RequestUser, _ vouching: Vouching, nowSeconds: UInt64
    ) -> Result<RequestUser, VouchingRefusal> {
        if let refusal = vouching.refusal(of: asserted.identity) { return .failure(refusal) }
        let user = names.register(vouching.seen(asserted.identity), from: vouching.site, nowSeconds: nowSeconds)
        let resolved = RequestUser(user, project: asserted.project, endUser: asserted.endUser)
        return .success(names.register(endUserOf: resolved, from: vouching.site, nowSeconds: nowSeconds))
    }

    private static func user(_ userResult: Result<RequestUser, VouchingRefusal>) throws(IdentityRefusal) -> RequestUser {
        switch userResult {
        case .success(let user): return user
        case .failure(let refusal): throw .notVouched(refusal)
        }
    }

    /// Verifies the signature before it decodes any claim.
    private func open(_ token: [UInt8], from peer: NodeID) throws(IdentityRefusal) -> IdentityClaims {
        let parsed: JWS.Parsed
        do throws(TrustError) {
            parsed = try JWS.parse(token, maxBytes: IdentityLimits.tokenBytes)
        } catch { throw .malformed }
        guard parsed.type == IdentityLimits.type else { throw .malformed }
        guard let keyID = parsed.keyID, let certificate = certificate(peer, keyID),
            keyID == Digest.hex(certificate.thumbprint)
        else { throw .otherSigner }
        counters.identitiesVerified.increment()
        do throws(TrustError) {
            try JWS.verify(parsed, certificate: certificate)
        } catch { throw .badSignature }
        guard let claims = try? IdentityClaims.decode(parsed.payload) else { throw .malformed }
        guard claims.iss == "\(peer.site)/\(peer.node)", claims.federation == peer.federation ?? federation else {
            throw .otherSigner
        }
        return claims
    }

    private static func checkTime(issuedAt: UInt64, expiresAt: UInt64, _ now: UInt64) throws(IdentityRefusal) {
        let leeway = IdentityLimits.leewaySeconds
        guard issuedAt <= now + leeway else { throw .notYetValid }
        guard now < expiresAt || now - expiresAt <= leeway else { throw .expired }
    }
}

/// Why another node's identity assertion was rejected.
public enum IdentityRefusal: Error, Hashable, Sendable {
    case missing
    case tooLarge
    case malformed
    case otherSigner
    case badSignature
    case otherAudience
    case expired
    case notYetValid
    /// The node's site may not vouch for this user.
    case notVouched(VouchingRefusal)
    /// The model accepts no vouched users. Carries the URL of this node's own API, if known.
    case highAssurance(api: String?)

    /// The error code on the wire.
    public var code: String {
        switch self {
        case .missing: "identity_missing"
        case .tooLarge: "identity_too_large"
        case .malformed: "identity_malformed"
        case .otherSigner: "identity_other_signer"
        case .badSignature: "identity_bad_signature"
        case .otherAudience: "identity_other_audience"
        case .expired: "identity_expired"
        case .notYetValid: "identity_not_yet_valid"
        case .notVouched: RoutingFailure.Kind.notVouched.rawValue
        case .highAssurance: RoutingFailure.Kind.highAssurance.rawValue
        }
    }

    /// 403 if the assertion is valid but not for this use, otherwise 401.
    var status: Int {
        switch self {
        case .otherSigner, .otherAudience, .notVouched, .highAssurance: 403
        default: 401
        }
    }

    /// The OpenAI error type.
    var type: String { status == 403 && isForUsers ? "permission_error" : "authentication_error" }

    /// Whether the user can act on the error. All others are problems between the nodes.
    private var isForUsers: Bool {
        switch self {
        case .notVouched, .highAssurance: true
        default: false
        }
    }

    var message: String {
        switch self {
        case .missing: "the entry node sent no identity assertion"
        case .tooLarge: "the identity assertion is larger than \(IdentityLimits.tokenBytes) bytes"
        case .malformed: "the identity assertion is malformed"
        case .otherSigner: "the identity assertion was not signed by the node that sent it"
        case .badSignature: "the identity assertion has an invalid signature"
        case .otherAudience: "the identity assertion is for another site"
        case .expired: "the identity assertion has expired: compare the clocks"
        case .notYetValid: "the identity assertion is not valid yet: compare the clocks"
        case .notVouched(let refusal): refusal.description
        case .highAssurance(let api): Exclusion.highAssuranceMessage(api)
        }
    }
}
