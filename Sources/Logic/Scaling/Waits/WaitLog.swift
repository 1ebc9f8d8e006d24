import Base
import Gossip

/// The models for which this node's users wait without getting an error that counts as a failure: because a start is on its way, or because
/// they give up first. `now` is in monotonic nanoseconds.
package final class WaitLog: Sendable {
    /// What one request meets at one moment.
    package struct Delay: Sendable {
        var site: String
        var reason: String
        /// The seconds that it is told.
        var estimate: Double?
        /// The nodes that run the model, and are of no help to it.
        var running: [NodeID]

        package init(site: String, reason: String, estimate: Double?, running: [NodeID]) {
            self.site = site
            self.reason = reason
            self.estimate = estimate
            self.running = running
        }
    }

    private struct Entry {
        var wait: UserWait
        var latest: Delay
        var requests = 0
        /// Whether any request has waited for a start.
        var awaitsStart = false
    }

    package static let maxModels = 1024
    /// A wait is forgotten this long after its last request, as failures are.
    private static let memorySeconds = 900.0
    /// A client that leaves sooner than this has changed its mind.
    package static let givingUpSeconds = 5.0
    /// What users expect of a running model, and how many must give up on it. Fewer may have asked for very long answers.
    private static let answerSeconds = 60.0
    private static let minUnanswered = 3

    private let entries = Locked<[String: Entry]>([:])

    package init() {}

    /// A request waits for a start, or is told to come back after it.
    package func noteStart(of model: String, _ delay: Delay, isNewRequest: Bool, now: UInt64) {
        update(model, delay, since: now, now: now) { entry in
            entry.wait.note(estimate: delay.estimate, now: Self.seconds(now))
            entry.awaitsStart = true
            if isNewRequest || entry.requests == 0 { entry.requests += 1 }
        }
    }

    /// A request that was sent to a running model has ended without any answer.
    package func noteUnanswered(by model: String, _ delay: Delay, since: UInt64, now: UInt64) {
        update(model, delay, since: since, now: now) { entry in
            if entry.requests == 0 {
                entry.wait.note(estimate: delay.estimate ?? Self.answerSeconds, now: Self.seconds(since))
            }
            entry.wait.note(estimate: nil, now: Self.seconds(now))
            entry.requests += 1
        }
    }

    private func update(_ model: String, _ delay: Delay, since: UInt64, now: UInt64, _ change: (inout Entry) -> Void) {
        entries.withLock { entries in
            guard entries.count < Self.maxModels || entries[model] != nil else { return }
            let known = entries[model].flatMap { Self.isRecent($0, now: now) ? $0 : nil }
            var entry = known ?? Entry(wait: UserWait(since: Self.seconds(since)), latest: delay)
            entry.latest = delay
            change(&entry)
            entries[model] = entry
        }
    }

    package func end(of model: String) { entries.withLock { if !$0.isEmpty { $0[model] = nil } } }

    /// Ends the waits for models that have come up somewhere, or have left the catalog.
    ///
    /// - Parameter running: returns the nodes that run a model; nil if it is unknown.
    package func followCatalog(now: UInt64, running: (_ model: String) -> [NodeID]?) {
        entries.withLock { entries in
            entries = entries.filter { model, entry in
                Self.isRecent(entry, now: now) && running(model)?.allSatisfy(entry.latest.running.contains) == true
            }
        }
    }

    /// Those with the most requests come first.
    package func overdue(now: UInt64) -> [OverdueWait] {
        let waits = entries.withLock { $0 }.compactMap { model, entry -> OverdueWait? in
            guard entry.wait.isOverdue, Self.isRecent(entry, now: now),
                entry.awaitsStart || entry.requests >= Self.minUnanswered
            else { return nil }
            let told = entry.awaitsStart ? entry.wait.toldSeconds.map { Int($0) } : nil
            return OverdueWait(
                model: model, site: entry.latest.site, reason: entry.latest.reason, requests: entry.requests,
                waitedSeconds: Int(entry.wait.seconds), toldSeconds: told == 0 ? nil : told,
                ageSeconds: Int(Self.seconds(now) - entry.wait.since))
        }
        return waits.sorted { ($1.requests, $0.model) < ($0.requests, $1.model) }.prefix(OverdueWait.maxCount).map(\.bounded)
    }

    private static func seconds(_ nanoseconds: UInt64) -> Double { Double(nanoseconds) * 1e-9 }
    private static func isRecent(_ entry: Entry, now: UInt64) -> Bool { seconds(now) - entry.wait.lastAt < memorySeconds }
}
