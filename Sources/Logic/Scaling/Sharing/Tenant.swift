/// A server that holds GPUs of a shared job.
struct Tenant {
    let name: String
    let model: String
    let gpus: [Int]
    let share: Int
    var isPinned = false
    /// Whether it is on its way out, or an earlier waiter has chosen it to make room.
    var isLeaving = false
    var isBusy = false
    var usage = ModelUsage()
    /// How long it is until it may be evicted. For one that is leaving, until it is expected to be gone.
    var turnSeconds = 0.0
    /// The same if its requests do not pause, and how long a pause ends its turn.
    var fullTurnSeconds = 0.0
    var pauseSeconds = 0.0
    /// What it is likely to cost to load it again, as a rank.
    var value = 0.0
    /// The time that its users would wait for it again. 0 if it has had none lately.
    var reloadSeconds = 0.0
    /// Set until it answers.
    var load: LoadProgress?
    /// Whether it is freeing its memory now.
    var isStopping = false

    /// Whether a load on one of its GPUs must wait for it. A server takes all memory that changes while it loads for its own.
    var blocksLoads: Bool { isStopping || load?.isExclusive == true }

    /// What to tell a waiter. If the tenant's requests have gone on for longer than a pause since it came, the turn will probably be used up.
    func expectedTurnSeconds(awaitedSince since: Double) -> Double {
        turnSeconds > 0 && usage.usedAt > since + pauseSeconds ? max(fullTurnSeconds, turnSeconds) : turnSeconds
    }

    /// Among tenants whose turns end equally soon, an idle one makes room first.
    var delaySeconds: Double {
        guard !isLeaving else { return turnSeconds }
        if let load, !load.mayBeAbandoned { return turnSeconds + load.lateSeconds + Thresholds.assumedStopSeconds }
        return turnSeconds + (isBusy ? Thresholds.assumedDrainSeconds : Thresholds.assumedStopSeconds)
    }
}

/// A server that has no GPUs yet.
struct Waiter {
    enum Priority: Comparable {
        /// A minimum or a pin calls for it.
        case pinned
        /// A user of this site waits for it.
        case own
        /// A guest or a batch does.
        case guest
        /// No request depends on it: it is one more server of a model, or its users have left.
        case spare
    }

    let model: String
    var need: GPUNeed
    let priority: Priority
    var isInUse = true
    /// Whether requests wait for it. It then takes an empty GPU rather than wait for a load on a fuller one.
    var isUrgent = true
    var loadSeconds = 0.0
    var history = GPUHistory()

    func mayEvict(_ tenant: Tenant, now: Double) -> Bool {
        guard !tenant.isPinned, tenant.model != model else { return false }
        switch priority {
        case .pinned, .own: return true
        case .guest: return !tenant.usage.isUsedByOwners(now: now)
        case .spare: return isInUse && !tenant.usage.isInUse(now: now)
        }
    }
}
