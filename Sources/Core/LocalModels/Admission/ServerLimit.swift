import Base
import Dispatching
import Selection
import ServerProfiles
import Synchronization

/// How many requests a server is sent at once if nobody has said how many it can run.
///
/// A server has a queue of its own, so too high a limit costs nothing there, while too low a limit leaves it idle. There is therefore no limit
/// until the server shows that it is saturated. From then on the limit is what it runs plus a short queue, so that other requests wait where they
/// take turns fairly, or go to another site.
struct ConcurrencyLimit: Sendable {
    /// What one poll shows.
    struct Sample {
        /// Requests that the server runs, and those that wait in its queue.
        var running: Int
        var waiting: Int
        /// Whether the limit has kept a request from the server since the last poll.
        var wasReached = false
        /// Requests that wait at the node.
        var queued = 0
    }

    /// Above this there is no limit.
    private static let maximum = 1 << 20

    /// Nil while there is none.
    private(set) var limit: Int?
    /// What the server ran at the last poll, if it had a queue then.
    private var runningWhenSaturated: Int?
    /// The last increase, if the last poll caused one.
    private var increase = 0

    /// The queue that keeps a server busy between two requests.
    private static func headroom(above running: Int) -> Int { max(2, running / 8) }

    mutating func observe(_ sample: Sample) {
        guard sample.waiting > 0 else {
            runningWhenSaturated = nil
            guard sample.wasReached, let current = limit else { return increase = 0 }
            increase = max(2 * increase, Self.headroom(above: current), sample.queued)
            limit = current + increase < Self.maximum ? current + increase : nil
            return
        }
        let before = runningWhenSaturated
        let isLong = sample.running > 0 && sample.waiting > Self.headroom(above: sample.running)
        (runningWhenSaturated, increase) = (isLong ? sample.running : nil, 0)
        // A burst also waits while its prompts are read. Only a queue that stays, while the server takes on no more, is saturation.
        if isLong, let before, sample.running <= before {
            limit = before + Self.headroom(above: before)
        } else {
            limit = limit.map { max($0, sample.running + Self.headroom(above: sample.running)) }
        }
    }
}

/// Estimates the queue of a server that does not report it, from how long streams wait for their first text.
public struct QueueEstimate: Sendable {
    /// A stream counts as queued after this many times the wait at an idle server.
    private static let tolerance = 3.0

    private var streams = 0
    /// When each stream that has no text yet was sent, in monotonic nanoseconds.
    private var pending: [UInt64] = []
    /// The latest of those times among the streams that have got text. One that was overtaken is slow by itself, not queued.
    private var latestServed: UInt64 = 0
    /// The time to first text of streams that had the server to themselves, in nanoseconds.
    private var idleWait: Double?

    /// - Returns: whether the stream has the server to itself.
    public mutating func begin(at startedAt: UInt64) -> Bool {
        pending.append(startedAt)
        streams += 1
        return streams == 1
    }

    public mutating func sawText(startedAt: UInt64, wasAlone: Bool, now: UInt64) {
        remove(startedAt)
        latestServed = max(latestServed, startedAt)
        let wait = Double(now - min(startedAt, now))
        if wasAlone { idleWait = ((idleWait ?? wait) + wait) / 2 }
    }

    public mutating func end(startedAt: UInt64, sawText: Bool) {
        if !sawText { remove(startedAt) }
        streams -= 1
    }

    private mutating func remove(_ startedAt: UInt64) {
        if let index = pending.firstIndex(of: startedAt) { pending.remove(at: index) }
    }

    /// - Parameter minimumWait: streams that have waited for less than this many nanoseconds do not count.
    func waiting(minimumWait: UInt64, now: UInt64) -> Int {
        guard let idleWait else { return 0 }
        let late = max(idleWait * Self.tolerance, Double(minimumWait))
        return pending.count { $0 >= latestServed && Double(now - min($0, now)) > late }
    }
}

/// The measured concurrency limit of one server, which all its models share.
package final class ServerLimit: Sendable {
    private let limit = Locked(ConcurrencyLimit())
    package let estimate = Locked(QueueEstimate())

    /// Takes in one poll, and returns the limit if the server has one.
    ///
    /// - Parameters:
    ///   - reported: the server's own counts, if it reports them.
    ///   - demands: those of its models.
    ///   - interval: nanoseconds between polls.
    func observe(_ reported: (running: Int, waiting: Int)?, demands: [Gate.Demand], interval: UInt64, now: UInt64) -> Int? {
        let inFlight = demands.reduce(0) { $0 + $1.running }
        let waiting = reported?.waiting ?? estimate.withLock { $0.waiting(minimumWait: interval, now: now) }
        let sample = ConcurrencyLimit.Sample(
            running: reported?.running ?? max(inFlight - waiting, 0), waiting: waiting,
            wasReached: demands.contains { $0.wasFull }, queued: demands.reduce(0) { $0 + $1.queued })
        return limit.withLock {
            $0.observe(sample)
            return $0.limit
        }
    }

    /// Starts anew, because another server may take this one's place.
    func forget() { limit.withLock { $0 = ConcurrencyLimit() } }
}

extension InferenceServer {
    /// The requests that this node has at the server; nil while the server counts any of them as several.
    package func requestCount(of models: [LocalModel]) -> Int? {
        guard multipleRequests.load(ordering: .relaxed) == 0 else { return nil }
        return models.reduce(0) { $0 + ($1.pool.map { $0.demand(at: self).running } ?? $1.gate.counts.running) }
    }

    private func id(for model: LocalModel) -> ServerID { model.pool == nil ? Gate.onlyServer : id }

    /// Applies a health check to the dispatcher of one of its models.
    ///
    /// - Parameters:
    ///   - report: nil if the server does not report its queue.
    ///   - ownRequests: those of `report` that are this node's.
    ///   - size: more than one if it is a cluster.
    package func applyCheck(_ report: ServerMetrics?, ownRequests: Int?, size: Int, to model: LocalModel, isUp: Bool) {
        model.gate.observeCheck(of: id(for: model), isUp: isUp, size: size, report, ownRequests: ownRequests)
        apply(report, to: model)
    }

    /// Applies any poll of its metrics.
    package func apply(_ report: ServerMetrics?, to model: LocalModel) {
        model.gate.observe(report, of: id(for: model))
    }

    /// Whether a model's dispatcher waits for its metrics.
    package func needsPoll(for model: LocalModel, now: UInt64) -> Bool { model.gate.needsPoll(of: id(for: model), now: now) }

    /// Applies one poll to the concurrency limits of the server's models.
    ///
    /// - Parameters:
    ///   - size: returns the size of a model, by the server's name for it.
    ///   - interval: nanoseconds between polls.
    package func measureLimit(
        _ reported: (running: Int, waiting: Int)?, of models: [LocalModel], size: (String) -> ServerSize, interval: UInt64,
        now: UInt64
    ) {
        let demands = models.map { $0.pool?.demand(at: self) ?? $0.gate.takeDemand() }
        let measured = limit.observe(reported, demands: demands, interval: interval, now: now)
        for model in models {
            if let pool = model.pool {
                pool.setMeasuredLimit(measured, size: size(model.upstreamModel), of: self)
            } else {
                model.gate.setMeasuredLimit(measured, size: size(model.upstreamModel))
            }
        }
    }
}
