/// When to renew a node's certificate, and how severely to report failures. The caller supplies time and randomness.
///
/// Renewal starts at half of the lifetime, as in SPIRE, which leaves the other half to ride out an authority's outage.
public struct RenewalSchedule: Sendable, Equatable {
    /// How urgent the renewal is.
    public enum Urgency: Int, Sendable, Comparable {
        /// Less than half of the lifetime has passed.
        case none
        /// At least half has passed; failures are warnings.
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

    /// Fractions of the lifetime at which renewal becomes due, and urgent.
    static let dueFraction = 0.5
    static let urgentFraction = 0.8
    /// Fraction of the lifetime over which the renewals of nodes certified together are spread.
    static let jitterFraction = 0.05
    /// The retry interval: this fraction of the lifetime, clamped to these bounds.
    static let retryFraction = 0.025
    static let retrySeconds: ClosedRange<Double> = 1...600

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

    /// The elapsed fraction of the lifetime: 0 when issued, 1 at expiry.
    public func spent(now: Int64) -> Double { lifetime > 0 ? Double(now - issuedAt) / lifetime : 1 }

    public func urgency(now: Int64) -> Urgency {
        let spent = spent(now: now)
        if now >= endsAt { return .over }
        return spent >= Self.urgentFraction ? .pressing : spent >= Self.dueFraction ? .due : .none
    }

    /// Time of the first attempt, in seconds since 1970.
    ///
    /// - Parameter spread: this node's jitter, from 0 to 1.
    public func firstTry(spread: Double) -> Double {
        Double(issuedAt) + lifetime * (Self.dueFraction + Self.jitterFraction * min(max(spread, 0), 1))
    }

    /// Seconds from a failed attempt to the next.
    ///
    /// - Parameter spread: jitter from 0 to 1, drawn for each retry.
    public func retry(spread: Double) -> Double {
        let base = min(max(lifetime * Self.retryFraction, Self.retrySeconds.lowerBound), Self.retrySeconds.upperBound)
        return base * (0.75 + 0.5 * min(max(spread, 0), 1))
    }
}
