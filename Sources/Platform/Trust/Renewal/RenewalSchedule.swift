/// When to renew a node's certificate, and how severely to report failures. The caller supplies time and randomness.
///
/// What is left of a certificate at its renewal is how long the node outlasts its registration authority. So a certificate of 30 days is
/// renewed within four, and has at least 26 left. Much shorter ones, and the longer ones of other issuers, are renewed at half of their life.
public struct RenewalSchedule: Sendable, Equatable {
    /// How urgent the renewal is.
    public enum Urgency: Int, Sendable, Comparable {
        /// It is too early to renew.
        case none
        /// It is time to renew; failures are warnings.
        case due
        /// At least 80 % has passed; failures are errors.
        case pressing
        /// The certificate has expired, and peers reject it.
        case over

        public static func < (a: Urgency, b: Urgency) -> Bool { a.rawValue < b.rawValue }
    }

    /// Issue and expiry time, in seconds since 1970.
    public let issuedAt: Int64
    public let endsAt: Int64

    /// The age at which a registration authority's certificate is renewed, in seconds.
    static let renewalAgeSeconds = 3.5 * 86_400
    /// The lifetime that releases up to 0.5 give a certificate, in seconds.
    public static let formerLifetimeSeconds: Int64 = 7 * 86_400
    /// Fraction of the lifetime at which renewal becomes urgent.
    static let urgentFraction = 0.8
    /// Fraction of the age at renewal over which the renewals of nodes certified together are spread.
    static let jitterFraction = 0.1
    /// The retry interval: this fraction of the lifetime, clamped to these bounds.
    static let retryFraction = 0.025
    static let retrySeconds: ClosedRange<Double> = 1...600

    /// How many days a federation lasts without a registration authority, whenever it goes away.
    public static var outageDays: Int {
        Int(Double(Issuer.validSeconds) - renewalAgeSeconds * (1 + jitterFraction)) / 86_400
    }

    public init(issuedAt: Int64, endsAt: Int64) {
        self.issuedAt = min(issuedAt, endsAt)
        self.endsAt = endsAt
    }

    /// The schedule for a certificate, whose validity starts `FederationAuthority.backdatingSeconds` before it was issued.
    public init(_ certificate: Certificate) {
        let issued = certificate.notBefore + FederationAuthority.backdatingSeconds
        self.init(issuedAt: issued < certificate.notAfter ? issued : certificate.notBefore, endsAt: certificate.notAfter)
    }

    private var lifetime: Double { Double(endsAt - issuedAt) }

    /// The age at which renewal becomes due, in seconds.
    private var dueSeconds: Double {
        guard lifetime <= Double(Issuer.validSeconds) else { return lifetime / 2 }
        return min(lifetime / 2, Self.renewalAgeSeconds)
    }

    /// Whether the certificate has the short life that an earlier release gave it.
    public var hasFormerLifetime: Bool {
        // The backdating is less than usual right after the issuer was made, or the name was revoked.
        abs(endsAt - issuedAt - Self.formerLifetimeSeconds) <= FederationAuthority.backdatingSeconds
    }

    /// The elapsed fraction of the lifetime: 0 when issued, 1 at expiry.
    public func spent(now: Int64) -> Double { lifetime > 0 ? Double(now - issuedAt) / lifetime : 1 }

    public func urgency(now: Int64) -> Urgency {
        if now >= endsAt { return .over }
        if spent(now: now) >= Self.urgentFraction { return .pressing }
        return Double(now - issuedAt) >= dueSeconds ? .due : .none
    }

    /// Time of the first attempt, in seconds since 1970.
    ///
    /// - Parameter spread: this node's jitter, from 0 to 1.
    public func firstTry(spread: Double) -> Double {
        Double(issuedAt) + dueSeconds + dueSeconds * Self.jitterFraction * min(max(spread, 0), 1)
    }

    /// Seconds from a failed attempt to the next.
    ///
    /// - Parameter spread: jitter from 0 to 1, drawn for each retry.
    public func retry(spread: Double) -> Double {
        let base = min(max(lifetime * Self.retryFraction, Self.retrySeconds.lowerBound), Self.retrySeconds.upperBound)
        return base * (0.75 + 0.5 * min(max(spread, 0), 1))
    }
}
