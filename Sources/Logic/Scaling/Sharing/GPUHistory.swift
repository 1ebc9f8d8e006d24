/// How a model's latest servers have fared on the GPUs of shared jobs.
struct GPUHistory: Codable, Sendable, Equatable {
    enum Outcome: String, Codable, Sendable {
        case loaded
        /// It ended or timed out before it answered.
        case failed
        /// It crashed later, or its load made room. That is a reason to prefer other GPUs, but no evidence against these.
        case doubtful
    }

    struct Entry: Codable, Sendable, Equatable {
        let job: String
        let run: UInt64
        let gpus: [Int]
        /// A digest of the model's settings.
        let recipe: String
        let outcome: Outcome
        var at: Double
        /// How often it has had this outcome there.
        var count = 1
        /// For a failure: when the model loaded at last, if only after a pause. An outage, as of a file system, may have lasted until then.
        var recoveredAt: Double?

        func isIn(_ allocation: Allocation) -> Bool { run == allocation.run.number && job == allocation.job.name }
    }

    /// Oldest first.
    private(set) var entries: [Entry] = []

    /// Whether it has anything but loads.
    var hasTrouble: Bool { entries.contains { $0.outcome != .loaded } }

    /// Whether the model has loaded with the settings of its latest start.
    var hasWorked: Bool { entries.contains { $0.outcome == .loaded && $0.recipe == entries.last?.recipe } }

    /// Whether trying other GPUs is worth another model's eviction. It is not after a single crash, or for a model that has never worked,
    /// and has more failures than a faulty GPU explains.
    var justifiesEviction: Bool {
        let latest = sinceLastLoad
        if let last = latest.last, last.outcome == .doubtful { return last.count > 1 }
        guard !latest.isEmpty else { return entries.contains { $0.outcome == .failed } }
        return hasWorked || Self.mayBeFaultOfGPUs(latest)
    }

    /// Whether failures are few, or one GPU explains them all.
    private static func mayBeFaultOfGPUs(_ failures: some Collection<Entry>) -> Bool {
        failures.count <= Thresholds.immediateRetries
            || failures.flatMap(\.gpus).contains { gpu in failures.allSatisfy { $0.gpus.contains(gpu) } }
    }

    /// The entries since the model last loaded anywhere.
    var sinceLastLoad: ArraySlice<Entry> {
        entries.dropFirst(entries.lastIndex { $0.outcome == .loaded }.map { $0 + 1 } ?? 0)
    }

    mutating func add(_ outcome: Outcome, of server: Job, now: Double) {
        guard let place = server.assignment else { return }
        func isSamePlace(_ entry: Entry) -> Bool {
            entry.job == place.job && entry.run == place.run && entry.gpus == place.gpus
        }
        var entry = Entry(
            job: place.job, run: place.run, gpus: place.gpus, recipe: place.earlierRecipe ?? server.recipe, outcome: outcome,
            at: now)
        // Failed starts count only in a row.
        let earlier = outcome == .failed ? sinceLastLoad : entries[...]
        entry.count += earlier.last { isSamePlace($0) && $0.outcome == outcome }?.count ?? 0
        if outcome == .loaded, !suggestsOtherGPUs {
            for index in sinceLastLoad.indices { entries[index].recoveredAt = now }
        }
        entries.removeAll { isSamePlace($0) && ($0.outcome == outcome || outcome == .loaded && $0.outcome == .failed) }
        entries = (entries + [entry]).suffix(Thresholds.maxGPUHistory)
    }

    /// The first combination of GPUs on which the model has not just failed. After 0,1 and 2,3, two faulty GPUs may still leave it 0,2.
    func untriedGPUs(_ count: Int, of ranked: [Int], in allocation: Allocation) -> [Int]? {
        let tried = sinceLastLoad.filter { $0.isIn(allocation) }.map(\.gpus)
        func complete(_ chosen: [Int], from rest: ArraySlice<Int>) -> [Int]? {
            guard chosen.count < count else { return tried.contains(chosen.sorted()) ? nil : chosen }
            guard let next = rest.first, chosen.count + rest.count >= count else { return nil }
            return complete(chosen + [next], from: rest.dropFirst()) ?? complete(chosen, from: rest.dropFirst())
        }
        return complete([], from: ranked[...])
    }

    mutating func shiftTimes(by offset: Double) {
        for index in entries.indices {
            entries[index].at += offset
            entries[index].recoveredAt? += offset
        }
    }

    /// Whether the latest failed start is the first on its GPUs, and may well be their fault.
    var suggestsOtherGPUs: Bool {
        guard let last = entries.last, last.outcome == .failed else { return false }
        let failures = sinceLastLoad.filter { $0.outcome == .failed && $0.job == last.job && $0.run == last.run }
        return last.count == 1 && failures.count < Thresholds.maxGPUHistory && Self.mayBeFaultOfGPUs(failures)
    }
}
