/// What its own checks and its models' failed starts say about the GPUs of one running job.
///
/// A failure alone does not show whether the model or the GPU is at fault. What happens next does: a model that then loads elsewhere speaks
/// against the GPU, and one that fails on other GPUs too speaks against itself.
struct GPUFaults {
    /// A failed start, of which no later load has cleared all GPUs.
    private struct Failure {
        let model: String
        /// Those of its GPUs on which nothing has loaded since.
        let gpus: [Int]
        let at: Double
        let hasLoadedElsewhere: Bool
        /// Other models' failures up to this time may have had the same cause, and not the GPU.
        let recoveredAt: Double?
    }

    /// Why GPUs get no servers, by their positions.
    private(set) var leftOut: [Int: String] = [:]
    /// When a model last loaded on each GPU.
    private var loadedAt: [Int: Double] = [:]
    /// The number of models whose last start has failed here.
    private var failingModels = 0

    init() {}

    init(of allocation: Allocation, _ claims: [GPUClaim], now: Double) {
        for (gpu, reason) in allocation.inventory?.faulty ?? [:] where (0..<allocation.gpuCount).contains(gpu) {
            leftOut[gpu] = "its check has failed: \(reason)"
        }
        let troubled = claims.filter { $0.history.entries.contains { $0.outcome != .loaded && $0.isIn(allocation) } }
        guard !troubled.isEmpty else { return }
        failingModels = troubled.compactMap(\.history.entries.last).count { $0.outcome == .failed && $0.isIn(allocation) }
        for claim in claims {
            for entry in claim.history.entries where entry.outcome == .loaded && entry.isIn(allocation) {
                for gpu in entry.gpus { loadedAt[gpu] = max(loadedAt[gpu] ?? entry.at, entry.at) }
            }
        }
        let smallest = claims.compactMap(\.need?.count).min() ?? 1
        let overcome = troubled.flatMap { $0.history.entries.dropLast($0.history.sinceLastLoad.count) }
        let accused = Set(overcome.filter { $0.outcome == .failed && $0.isIn(allocation) }.flatMap(unclearedGPUs))
        blame(troubled.flatMap { failures(of: $0, in: allocation, accused: accused) }, smallestModelGPUs: smallest, now: now)
    }

    private func unclearedGPUs(of entry: GPUHistory.Entry) -> [Int] {
        entry.gpus.filter { loadedAt[$0] ?? -.infinity < entry.at }
    }

    /// - Parameter accused: the GPUs on which models have failed that then loaded elsewhere. Failing there says nothing against a model.
    private func failures(of claim: GPUClaim, in allocation: Allocation, accused: Set<Int>) -> [Failure] {
        let inRow = claim.history.sinceLastLoad.filter { $0.outcome == .failed }
        return claim.history.entries.compactMap { entry in
            guard entry.outcome == .failed, entry.isIn(allocation) else { return nil }
            let hasLoadedElsewhere = !inRow.contains(entry)
            let hasFailedElsewhere = inRow.contains {
                !$0.isIn(allocation) || accused.union(entry.gpus).isDisjoint(with: $0.gpus)
            }
            guard hasLoadedElsewhere || !hasFailedElsewhere else { return nil }
            return Failure(
                model: claim.model, gpus: unclearedGPUs(of: entry), at: entry.at, hasLoadedElsewhere: hasLoadedElsewhere,
                recoveredAt: entry.recoveredAt)
        }
    }

    /// Blames as few GPUs as explain the failures. A model that fails on GPUs 0 and 1 says nothing against 1 if others fail on 0 alone.
    private mutating func blame(_ failures: [Failure], smallestModelGPUs: Int, now: Double) {
        var unexplained = failures.filter { !$0.gpus.contains { leftOut[$0] != nil } }
        while true {
            let cases = Set(unexplained.flatMap(\.gpus))
                .map { gpu in (gpu: gpu, failures: unexplained.filter { $0.gpus.contains(gpu) }) }
                .filter { Self.isConvincing($0.failures) }
            guard let most = cases.map(\.failures.count).max() else { return }
            for (gpu, failures) in cases where failures.count == most {
                unexplained.removeAll { $0.gpus.contains(gpu) }
                // Of GPUs that have only failed together, some may be sound, which a smaller model can show.
                let together = failures[0].gpus.count { other in failures.allSatisfy { $0.gpus.contains(other) } }
                guard together <= smallestModelGPUs else { continue }
                guard failures.contains(where: { now - $0.at < Thresholds.gpuRetrySeconds }) else { continue }
                leftOut[gpu] = "\(FederationPlan.list(Set(failures.map(\.model)).sorted())) have failed to start there"
            }
        }
    }

    private static func isConvincing(_ failures: [Failure]) -> Bool {
        failures.filter(\.hasLoadedElsewhere).contains { witness in
            failures.contains { $0.model != witness.model && $0.at > witness.recoveredAt ?? -.infinity }
        }
    }

    // MARK: One model's view

    /// The GPUs that a model should stay away from if it can, the worst first.
    func suspects(by history: GPUHistory, in allocation: Allocation, now: Double) -> [Int] {
        var evidence: [Int: (uncleared: Int, all: Int, at: Double)] = [:]
        let latest = history.sinceLastLoad
        for entry in history.entries where entry.outcome != .loaded && entry.isIn(allocation) {
            guard latest.contains(entry) || now - entry.at < Thresholds.gpuRetrySeconds else { continue }
            for gpu in entry.gpus {
                evidence[gpu, default: (0, 0, 0)].all += entry.count
                evidence[gpu]?.at = entry.at
            }
            for gpu in unclearedGPUs(of: entry) { evidence[gpu]?.uncleared += entry.count }
        }
        return evidence.sorted { $0.value == $1.value ? $0.key < $1.key : $0.value > $1.value }.map(\.key)
    }

    /// Whether a start has failed, and none has ever succeeded.
    var hasOnlyFailures: Bool { failingModels > 0 && loadedAt.isEmpty }

    /// Whether only another host can show if a model works: it keeps failing here, and has failed in no other job.
    func needsOtherHost(_ claim: GPUClaim, in allocation: Allocation) -> Bool {
        let failures = claim.history.sinceLastLoad.filter { $0.outcome == .failed }
        guard let need = claim.need, let last = failures.last, !unclearedGPUs(of: last).isEmpty,
            failures.allSatisfy({ $0.isIn(allocation) })
        else { return false }
        let count = failures.reduce(0) { $0 + $1.count }
        let hasWorked = claim.history.hasWorked
        // With the backoff, trying each GPU of a broken host would take hours.
        let isHostDown = (hasWorked || failingModels > 1) && allocation.tenants.allSatisfy { $0.isLeaving || $0.load != nil }
        if isHostDown, count >= Thresholds.failuresOnBrokenHost { return true }
        guard Set(failures.flatMap(\.gpus)).isSuperset(of: allocation.gpusBesidePinned(for: need)) else { return false }
        return hasWorked ? count >= Thresholds.failuresOfProvenModel : last.count >= Thresholds.failuresOfNewModel
    }
}
