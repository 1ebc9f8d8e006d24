import Base
import Gossip
import Selection
import ServerProfiles

/// The models of which a gateway has said that they are starting, or in maintenance.
package final class GatewayStarts: Sendable {
    /// Times are monotonic nanoseconds.
    package struct Start: Sendable {
        let absence: ModelAbsence
        /// When the gateway first said so.
        let since: UInt64
        let expectedAt: UInt64?
        /// When the gateway is asked again.
        package let retryAt: UInt64

        package func observation(now: UInt64) -> Observation {
            let seconds = expectedAt.map { (Double($0 - min(now, $0)) * 1e-9).rounded(.up) }
            return Observation(state: absence.state, etaSeconds: seconds, reason: absence.reason)
        }
    }

    /// Asking keeps a gateway trying, so after this long only a user's request asks again.
    private static let maxNanoseconds: UInt64 = 3600 * 1_000_000_000
    private static let retrySeconds = 1...60

    private let starts = Locked<[String: Start]>([:])

    /// Records a gateway's answer to a request for a model.
    @discardableResult
    package func record(_ absence: ModelAbsence, retryAfterSeconds: Int?, of model: String, now: UInt64) -> Start {
        let pause = min(
            max(retryAfterSeconds ?? GatewayError.retryAfterSeconds, Self.retrySeconds.lowerBound),
            Self.retrySeconds.upperBound)
        return starts.withLock { starts in
            let since = starts[model].flatMap { $0.absence.state == absence.state ? $0.since : nil } ?? now
            let estimated = absence.etaSeconds.map { now + LiveLoad.nanoseconds($0) }
            let usual = absence.typicalSeconds.map { since + LiveLoad.nanoseconds($0) }
            let start = Start(
                absence: absence, since: since, expectedAt: estimated ?? usual, retryAt: now + UInt64(pause) * 1_000_000_000)
            starts[model] = start
            return start
        }
    }

    package func start(of model: String, now: UInt64) -> Start? {
        starts.withLock { starts in
            if let start = starts[model], now > start.since + Self.maxNanoseconds { starts[model] = nil }
            return starts[model]
        }
    }

    package func end(of model: String) { starts.withLock { $0[model] = nil } }
}
