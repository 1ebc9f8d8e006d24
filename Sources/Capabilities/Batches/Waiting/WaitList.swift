import Gossip

/// Decides which batches try to run, and which wait. It does no I/O. Times are in monotonic nanoseconds.
///
/// Batches that wait for the same thing share a queue. Once a second its first batch tries to run, so the cost of waiting does not grow with
/// their number. While those that try do not come back, twice as many follow at each tick. Each first result lets one more try at once.
struct WaitList {
    /// Where a batch may run. Batches with the same destination find room, or none, together.
    struct Destination: Hashable, Sendable {
        var model: String
        /// The nodes that its terms allow.
        var nodes: [NodeID]
        /// Background responses have a higher priority than other batches, so they do not wait behind them.
        var isResponse: Bool
        /// A model that the batch's user may not use can have the name of a group.
        var isGroup = false
    }

    struct QueueID: Hashable, Sendable {
        var destination: Destination
        /// Set if the batches wait for something of their own user, such as a quota.
        var account: String?
    }

    private struct Queue {
        var batches: [String] = []
        var dueAt: UInt64
        /// How many try at its next turn. It is above one while none of the last has come back.
        var burst = 1
    }

    private struct Waiter {
        let queue: QueueID
        let deadline: UInt64
    }

    /// A batch that tries to run, and has had no result since it began to.
    private struct Trial {
        let destination: Destination
        /// The queue that it came from, if any.
        var origin: QueueID?
    }

    /// The time between two calls of `takeDue`, and that between two tries of a queue.
    static let tickNanoseconds: UInt64 = 100_000_000
    static let retryNanoseconds: UInt64 = 1_000_000_000
    static let maxBurst = 64
    /// Trials for each slot of a destination, and those beyond them that may wait in a model's queue or for its start.
    static let trialsPerSlot = 2
    static let spareTrials = 8

    private var queues: [QueueID: Queue] = [:]
    private var waiters: [String: Waiter] = [:]
    private var trials: [String: Trial] = [:]
    private var trialCounts: [Destination: Int] = [:]
    /// When to look for batches whose window has ended.
    private var expiryCheckAt = UInt64.max

    var isEmpty: Bool { waiters.isEmpty }
    var waitingBatches: [String] { Array(waiters.keys) }

    // MARK: Trying

    /// Lets a batch try to run, unless its destination has enough that do.
    ///
    /// - Parameter slots: the slots that the destination advertises now.
    mutating func admit(_ batch: String, to destination: Destination, slots: Int) -> Bool {
        if trials[batch]?.destination == destination { return true }
        endTrial(of: batch)
        guard freeTrials(at: destination, slots: slots) > 0 else { return false }
        beginTrial(of: batch, Trial(destination: destination))
        return true
    }

    /// Records that a batch has a result, which shows that there is room.
    ///
    /// - Returns: the batch that tries next, if this was its first result since it was admitted.
    mutating func recordResult(of batch: String, account: String) -> String? {
        guard let destination = endTrial(of: batch)?.destination else { return nil }
        return release(1, from: QueueID(destination: destination)).first
            ?? release(1, from: QueueID(destination: destination, account: account)).first
    }

    private func freeTrials(at destination: Destination, slots: Int) -> Int {
        Self.trialsPerSlot * slots + Self.spareTrials - (trialCounts[destination] ?? 0)
    }

    private mutating func beginTrial(of batch: String, _ trial: Trial) {
        trials[batch] = trial
        trialCounts[trial.destination, default: 0] += 1
    }

    @discardableResult
    private mutating func endTrial(of batch: String) -> Trial? {
        guard let trial = trials.removeValue(forKey: batch) else { return nil }
        let remaining = (trialCounts[trial.destination] ?? 0) - 1
        trialCounts[trial.destination] = remaining > 0 ? remaining : nil
        return trial
    }

    // MARK: Waiting

    /// Queues a batch that cannot run now.
    ///
    /// - Parameters:
    ///   - keepsPlace: whether it stays first if it came from this queue. Otherwise another is tried next, which may need less.
    ///   - retryAt: when trying again may succeed.
    ///   - deadline: when its window ends.
    mutating func add(_ batch: String, to id: QueueID, keepsPlace: Bool, retryAt: UInt64, deadline: UInt64) {
        let isBack = endTrial(of: batch)?.origin == id
        var queue = queues.removeValue(forKey: id) ?? Queue(dueAt: retryAt)
        if isBack {
            queue.burst = 1
            queue.dueAt = retryAt
        } else {
            queue.dueAt = min(queue.dueAt, retryAt)
        }
        queue.batches.insert(batch, at: isBack && keepsPlace ? 0 : queue.batches.count)
        queues[id] = queue
        waiters[batch] = Waiter(queue: id, deadline: deadline)
        expiryCheckAt = min(expiryCheckAt, deadline)
    }

    /// Takes a batch out of its queue.
    ///
    /// - Returns: false if it was not waiting.
    mutating func stopWaiting(_ batch: String) -> Bool {
        guard let id = waiters.removeValue(forKey: batch)?.queue else { return false }
        if let index = queues[id]?.batches.firstIndex(of: batch) { queues[id]?.batches.remove(at: index) }
        if queues[id]?.batches.isEmpty == true { queues[id] = nil }
        return true
    }

    /// Forgets a batch that has ended.
    mutating func remove(_ batch: String) {
        endTrial(of: batch)
        _ = stopWaiting(batch)
    }

    /// Makes all queues due, because what they wait for may have changed.
    mutating func makeDue() {
        for id in queues.keys { queues[id]?.dueAt = 0 }
    }

    /// Takes the batches whose turn it is, and those whose window has ended.
    ///
    /// Of the queues that have found no room lately, only two have a turn: one for a destination, and one for a user. So neither kind can
    /// delay the other.
    mutating func takeDue(now: UInt64, slots: (Destination) -> Int) -> [String] {
        var batches = takeExpired(now: now)
        var growing: [QueueID] = []
        var longestDue: [Bool: (id: QueueID, dueAt: UInt64)] = [:]
        for (id, queue) in queues where queue.dueAt <= now {
            if queue.burst > 1 {
                growing.append(id)
            } else if queue.dueAt < longestDue[id.account == nil]?.dueAt ?? .max {
                longestDue[id.account == nil] = (id, queue.dueAt)
            }
        }
        for id in growing + longestDue.values.map(\.id) {
            batches += takeTurn(of: id, slots: slots(id.destination), now: now)
        }
        return batches
    }

    private mutating func takeTurn(of id: QueueID, slots: Int, now: UInt64) -> [String] {
        let count = min(queues[id]?.burst ?? 0, freeTrials(at: id.destination, slots: slots))
        guard count > 0 else {
            queues[id]?.burst = 1
            queues[id]?.dueAt = now + Self.retryNanoseconds
            return []
        }
        queues[id]?.burst = min(2 * count, Self.maxBurst)
        queues[id]?.dueAt = now
        return release(count, from: id)
    }

    private mutating func release(_ count: Int, from id: QueueID) -> [String] {
        let batches = Array(queues[id]?.batches.prefix(count) ?? [])
        for batch in batches {
            _ = stopWaiting(batch)
            beginTrial(of: batch, Trial(destination: id.destination, origin: id))
        }
        return batches
    }

    private mutating func takeExpired(now: UInt64) -> [String] {
        guard now >= expiryCheckAt else { return [] }
        let expired = waiters.filter { $0.value.deadline <= now }.map(\.key)
        for batch in expired { _ = stopWaiting(batch) }
        let earliest = waiters.values.lazy.map(\.deadline).min() ?? .max
        expiryCheckAt = max(earliest, now + Self.retryNanoseconds)
        return expired
    }
}
