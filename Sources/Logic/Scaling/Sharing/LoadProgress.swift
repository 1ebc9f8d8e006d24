/// How far a server in a shared job is with its load, and what that means for others who want its GPUs.
struct LoadProgress {
    /// How long it has taken so far.
    let seconds: Double
    /// The time until its estimate, and since. One of them is 0.
    let remainingSeconds: Double
    let lateSeconds: Double
    /// Whether it is far beyond its estimate.
    let isOverdue: Bool
    /// Whether it is overdue, and nobody waits for it.
    let mayBeAbandoned: Bool
    /// Whether no other server may load or stop on its GPUs. One that hangs loses this right, even if it is pinned.
    let isExclusive: Bool

    init(seconds: Double, of claim: GPUClaim, now: Double) {
        let expected = claim.loadSeconds > 0 ? claim.loadSeconds : Thresholds.defaultTenantLoadSeconds
        let isAwaited = !claim.isServed && now - claim.usage.usedAt < Thresholds.awaitedSeconds
        self.seconds = seconds
        remainingSeconds = max(expected - seconds, 0)
        lateSeconds = max(seconds - expected, 0)
        isOverdue = seconds >= claim.overdueLoadSeconds
        mayBeAbandoned = isOverdue && !isAwaited
        isExclusive = !isOverdue || seconds < Thresholds.hungLoadSeconds(loadSeconds: expected)
    }
}
