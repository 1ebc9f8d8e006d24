import Base
import Gossip
import Scaling

/// Counts this node's requests for the models that some site starts for others, by the sites at which they may run.
final class DemandBoard: Sendable {
    /// One request in the count. It must be ended once.
    final class Ticket {
        let key: Key
        fileprivate let batch: String?

        fileprivate init(key: Key, batch: String?) { (self.key, self.batch) = (key, batch) }
    }

    struct Key: Hashable {
        let model: String
        /// A hash of what else tells two `ModelDemand`s apart.
        let sites: UInt64
    }

    private struct Entry {
        var demand: ModelDemand
        var gauge = DemandGauge()
        var inFlight = 0
        /// Requests that have found no room lately. They fade like requests that run.
        var refused = 0.0
        var batches: [String: (slots: Double, lines: Int, seenAt: Double)] = [:]

        var isIdle: Bool { inFlight == 0 && batches.isEmpty }
    }

    private struct State {
        var entries: [Key: Entry] = [:]
        var sampledAt = 0.0
        var published: [ModelDemand] = []
        var wantedStarts: [String: NodeID] = [:]
    }

    private let state = Locked(State())

    /// How long requests are remembered after the last.
    private static let memorySeconds = 7200.0
    /// How long a request that has found no room would have run.
    private static let refusedSeconds = 8.0
    /// A batch that has sent no line for this long has ended.
    private static let batchSeconds = 20.0

    /// - Parameter describe: names the sites, if the key is new.
    /// - Returns: nil if the model has too many kinds of requests in flight to count one more.
    func begin(_ key: Key, backlog: Backlog?, now: Double, describe: () -> ModelDemand) -> Ticket? {
        state.withLock { state in
            guard var entry = state.entries[key] ?? (Self.makeRoom(for: key.model, &state) ? Entry(demand: describe()) : nil)
            else { return nil }
            entry.demand.usedAt = (now / 60).rounded(.down) * 60
            if let backlog {
                entry.batches[backlog.batch] = (backlog.slots, (entry.batches[backlog.batch]?.lines ?? 0) + 1, now)
            } else {
                entry.inFlight += 1
            }
            state.entries[key] = entry
            return Ticket(key: key, batch: backlog?.batch)
        }
    }

    private static func makeRoom(for model: String, _ state: inout State) -> Bool {
        let known = state.entries.filter { $0.key.model == model }
        guard known.count >= ModelDemand.maxPerModel else { return true }
        let least = known.filter(\.value.isIdle).min {
            ($0.value.demand.mean, $0.value.demand.usedAt) < ($1.value.demand.mean, $1.value.demand.usedAt)
        }
        return least.flatMap { state.entries.removeValue(forKey: $0.key) } != nil
    }

    func end(_ ticket: Ticket, wasRefused: Bool, now: Double) {
        state.withLock { state in
            if let batch = ticket.batch {
                state.entries[ticket.key]?.batches[batch]?.lines -= 1
                state.entries[ticket.key]?.batches[batch]?.seenAt = now
            } else {
                state.entries[ticket.key]?.inFlight -= 1
                if wasRefused { state.entries[ticket.key]?.refused += 1 }
            }
        }
    }

    /// - Parameter starts: by model, the node that is to be asked to start it.
    func setWantedStarts(_ starts: [String: NodeID]) { state.withLock { $0.wantedStarts = starts } }

    func wantedStart(of ticket: Ticket) -> NodeID? { state.withLock { $0.wantedStarts[ticket.key.model] } }

    /// The demand as of the last sample, the largest first.
    var demands: [ModelDemand] { state.withLock { $0.published } }

    /// Call this about once a second.
    ///
    /// - Parameter slots: returns the slots that answer at a demand's sites.
    func sample(now: Double, slots: (ModelDemand) -> Int) {
        state.withLock { state in
            let seconds = min(max(now - state.sampledAt, 0), 5)
            state.sampledAt = now
            for (key, var entry) in state.entries {
                entry.gauge.observe(
                    requests: Double(entry.inFlight) + entry.refused, slots: slots(entry.demand), seconds: seconds)
                entry.gauge.write(to: &entry.demand)
                entry.refused *= 1 - seconds / Self.refusedSeconds
                entry.batches = entry.batches.filter { $0.value.lines > 0 || now - $0.value.seenAt < Self.batchSeconds }
                entry.demand.backlog = (entry.batches.values.reduce(0) { $0 + $1.slots } * 10).rounded(.up) / 10
                state.entries[key] = entry.isIdle && now - entry.demand.usedAt > Self.memorySeconds ? nil : entry
            }
            state.published = state.entries.sorted { one, other in
                let sizes = [one, other].map { $0.value.demand.mean + $0.value.demand.backlog }
                return (sizes[1], one.key.model, one.key.sites) < (sizes[0], other.key.model, other.key.sites)
            }
            .map(\.value.demand)
        }
    }
}
