/// The running jobs that can start a model, and how.
struct StartOptions {
    /// Indices of allocations.
    private(set) var places: [Int]
    private(set) var need: GPUNeed
    /// Set if they have only the model's earlier command. `need` is then the size that went with it.
    private(set) var earlierRecipe: String?
    /// The allocations that could start it but for their faulty GPUs.
    private(set) var defective: [Int] = []

    init(_ claim: GPUClaim, need: GPUNeed, among allocations: [Allocation], isExclusive: Bool, now: Double) {
        let open = allocations.indices.filter {
            allocations[$0].hasTime(for: claim, now: now) && !(isExclusive && allocations[$0].run.needsSuccessor)
        }
        self.need = need
        places = open.filter { allocations[$0].hasCommand(of: claim) }
        // A server that is being replaced gains nothing from another with the same command.
        let isBeingReplaced = claim.servers.contains { $0.isServing && !$0.isPlanned }
        if places.isEmpty, !isBeingReplaced,
            let earlier = open.compactMap({ allocations[$0].earlierVersion(of: claim) }).last
        {
            places = open.filter { allocations[$0].earlierVersion(of: claim) == earlier }
            self.need = earlier.need
            earlierRecipe = earlier.recipe
        }
        let size = self.need
        defective = places.filter { allocations[$0].lacksSoundGPUs(for: size) }
        places = places.filter { !defective.contains($0) }
    }
}

extension Allocation {
    fileprivate func hasTime(for claim: GPUClaim, now: Double) -> Bool {
        isOpen && (run.endsAt ?? .infinity) - now > claim.loadSeconds + Thresholds.minTurnSeconds
    }

    /// The node does not know a command that an endpoint has fixed, so it compares the model's size instead.
    func hasCommand(of claim: GPUClaim) -> Bool {
        guard let command = inventory?.commands[claim.model] else { return false }
        if let wanted = claim.command { return command == wanted }
        guard let submitted = job.contents?.models[claim.model] else { return true }
        return submitted.need == claim.need
    }

    fileprivate func earlierVersion(of claim: GPUClaim) -> JobContents.Model? {
        // A command that has never worked may be what the change corrects.
        let isBroken = claim.history.entries.last?.outcome == .failed && !claim.history.hasWorked
        guard inventory?.commands[claim.model] != nil, !(isBroken && isSuccessorNear) else { return nil }
        return job.contents?.models[claim.model]
    }
}
