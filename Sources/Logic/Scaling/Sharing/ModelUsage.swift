/// How a model was used lately, which decides whose turn it is.
struct ModelUsage: Sendable, Equatable {
    /// When it last had a request, and when one that a user of this site waited for.
    private(set) var usedAt = -Double.infinity
    private(set) var ownUseAt = -Double.infinity
    /// The same for requests that found no server.
    private(set) var askedAt = -Double.infinity
    private(set) var ownAskAt = -Double.infinity
    private(set) var isBusy = false
    /// When a server of the model last had to make room.
    private(set) var evictedAt = -Double.infinity
    /// The number of minutes in which it was used, each fading with its age.
    private(set) var popularity = 0.0
    private var countedAt = -Double.infinity

    init() {}

    /// After a restart, only the times of use are known.
    init(_ memory: Planner.Memory) {
        usedAt = memory.usedAt
        ownUseAt = memory.ownUseAt
    }

    func isInUse(now: Double) -> Bool { now - usedAt < Thresholds.inUseSeconds }
    func isUsedByOwners(now: Double) -> Bool { now - ownUseAt < Thresholds.inUseSeconds }

    mutating func observe(_ load: RequestLoad, seconds: Double, now: Double) {
        popularity *= max(1 - seconds / Thresholds.popularitySeconds, 0)
        isBusy = load.running + load.waiting > 0
        if load.isInUse { noteUse(now: now) }
        if load.arrivals.own > load.arrivals.batches { ownUseAt = now }
    }

    mutating func noteAsk(by requester: Requester, now: Double) {
        noteUse(now: now)
        askedAt = now
        guard requester == .own else { return }
        ownUseAt = now
        ownAskAt = now
    }

    /// Only a new request gives the model its next turn.
    mutating func noteEviction(now: Double) {
        evictedAt = now
        askedAt = -.infinity
        ownAskAt = -.infinity
    }

    private mutating func noteUse(now: Double) {
        usedAt = now
        guard now - countedAt >= Thresholds.visitSeconds else { return }
        popularity += 1
        countedAt = now
    }
}

/// The time for which a loaded model keeps its place although another waits for it.
enum Turn {
    /// A busy model keeps its place for a whole turn, and an idle one only for a pause between two requests. One that has had no request yet
    /// waits for those that asked for it.
    ///
    /// - Parameter usedAt: when it last had a request, which is now if it has one.
    static func end(readyAt: Double, usedAt: Double, loadSeconds: Double) -> Double {
        let end = readyAt + Thresholds.turnSeconds(loadSeconds: loadSeconds)
        guard usedAt > readyAt else { return max(end, readyAt + Thresholds.firstTurnRequestSeconds) }
        return min(end, usedAt + Thresholds.pauseSeconds(loadSeconds: loadSeconds))
    }
}
