import APITypes
import Gossip

extension RoutingFailure {
    /// The `Retry-After` for a start without an estimate, in seconds.
    static let unknownStartRetrySeconds = 60
    /// The shortest and the longest `Retry-After` for a model that runs nowhere, in seconds.
    static let noneRunningRetrySeconds = 10...3600

    /// The failure for a model that will not be running before the client's wait limit.
    ///
    /// - Parameter seconds: The estimated time until it runs; nil if unknown, 0 if overdue.
    static func stillStarting(_ model: String, at site: String, _ seconds: Double?, typicalSeconds: Double? = nil)
        -> RoutingFailure
    {
        guard let seconds, seconds > 0 else {
            let reason = seconds == nil ? "its start time is unknown" : "it is late"
            var failure = RoutingFailure(
                .noneRunning, status: 503, "\(model) is being started at site \(site): \(reason)",
                retryAfterSeconds: unknownStartRetrySeconds)
            failure.site = site
            failure.start = ModelStart(typicalSeconds: typicalSeconds)
            return failure
        }
        let wholeSeconds = Int(min(seconds.rounded(.up), StartOffer.secondsRange.upperBound))
        var failure = RoutingFailure(
            .noneRunning, status: 503, "\(model) is being started at site \(site) and is expected in \(wholeSeconds) s",
            retryAfterSeconds: max(1, min(wholeSeconds, 600)))
        failure.etaSeconds = seconds.rounded(.up)
        failure.site = site
        failure.start = ModelStart(typicalSeconds: typicalSeconds)
        return failure
    }

    /// The failure for a node that was believed to run a model but does not.
    static func stale(_ message: String) -> RoutingFailure {
        var failure = RoutingFailure(.noneRunning, status: 503, message, retryAfterSeconds: 10)
        failure.isStale = true
        return failure
    }
}
