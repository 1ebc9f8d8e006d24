import Base
import Gossip

extension Choice {
    /// Applies the hard constraints. Returns nil if the candidate may serve the request.
    ///
    /// - Parameter now: monotonic nanoseconds. If given, also reports why a candidate is skipped while others are available.
    /// - Parameter asIfRunning: ignores the model's state, to find what would exclude it once started.
    public func exclusion(
        of candidate: Candidate, for needs: RequestNeeds, now: UInt64? = nil, asIfRunning: Bool = false
    ) -> Exclusion? {
        if let sites = needs.sites, !sites.contains(candidate.node.siteName) { return .siteNotAllowed }
        if let block = block(on: candidate, for: needs) { return .blocked(block) }
        if let excluded = policyExclusion(of: candidate, for: needs) { return excluded }
        if candidate.nodeState != .alive, candidate.nodeState != .suspect { return .unreachable(candidate.nodeState) }
        if candidate.isLocal ? needs.avoidsHome : candidate.isDraining { return .draining }
        if !asIfRunning, candidate.variant.state != .running { return .notRunning(candidate.variant.state) }
        if let mismatch = mismatch(of: candidate, with: needs) { return mismatch }
        guard let now else { return nil }
        return skipReason(candidate.load.sample(), needs, now: now)
    }

    /// Whether another node can serve a request now.
    ///
    /// - Parameter tried: bit i is set if candidate i has failed or rejected it.
    package func hasOtherNode(among candidates: [Candidate], for needs: RequestNeeds, tried: UInt64 = 0, now: UInt64) -> Bool
    {
        candidates.indices.contains { index in
            guard tried & (1 << UInt64(index)) == 0, !candidates[index].isLocal else { return false }
            return exclusion(of: candidates[index], for: needs, now: now) == nil
        }
    }

    /// The `Candidate.tag` of each candidate that a request may not move to, even if it is free. `FreeSite` checks its health at the move.
    package func barredSites(among candidates: [Candidate], for needs: RequestNeeds, now: UInt64) -> [UInt32] {
        candidates.compactMap { candidate in
            switch exclusion(of: candidate, for: needs, now: now, asIfRunning: true) {
            case nil, .unreachable, .draining, .failedLately: nil
            default: candidate.tag
            }
        }
    }

    /// Why the variant cannot serve the request, whatever its state and that of its node.
    @inline(__always)
    public func mismatch(of candidate: Candidate, with needs: RequestNeeds) -> Exclusion? {
        if !candidate.usableCapabilities.isSuperset(of: needs.capabilities) {
            return candidate.lack(of: needs.capabilities)
        }
        if needs.asksToThink, let fault = candidate.variant.probe?.faults.first(breaking: .reasoning) {
            return .failedProbe(fault)
        }
        if needs.contextTokens > candidate.maxContextTokens {
            return .contextTooShort(has: candidate.maxContextTokens, needs: needs.contextTokens)
        }
        if let revision = needs.revision, !candidate.weights.has(revision: revision) {
            return .otherRevision(candidate.variant.revision.value)
        }
        if let dtype = needs.dtype, !candidate.weights.has(dtype: dtype) {
            return .otherDtype(candidate.variant.dtype.value)
        }
        if let binding = needs.variant {
            if !binding.admits(candidate.weights) { return .otherVariant }
        } else if let id = needs.variantID, !candidate.weights.isNamed(id) {
            return .otherVariant
        }
        if let endpoint = needs.endpoint, !candidate.variant.lists(endpoint: endpoint) { return .lacksEndpoint }
        if needs.policy == .pinned, let order = needs.order, !order.contains(candidate.node.siteName) { return .notPinned }
        return nil
    }

    /// Why an eligible candidate is skipped while others are available.
    func skipReason(_ load: LiveLoad.Sample, _ needs: RequestNeeds, now: UInt64) -> Exclusion? {
        isInBackoff(load, now: now) ? .failedLately : endsTooSoon(load, needs, now: now)
    }

    /// Whether a candidate is in backoff after failures. After the backoff, one request at a time tests whether it has recovered.
    package func isInBackoff(_ load: LiveLoad.Sample, now: UInt64) -> Bool {
        guard load.failed != 0 else { return false }
        let backoff = Backoff(first: Rules.Avoidance.firstBackoff, limit: Rules.Avoidance.maxBackoff)
        if now &- load.failed < backoff.pause(afterFailures: load.failures) || load.failed > now {
            return load.failed <= now
        }
        return load.failures > 1 && load.tried > load.failed && now &- load.tried < Rules.Avoidance.firstBackoff
    }

    func isSkipped(_ load: LiveLoad.Sample, _ needs: RequestNeeds, now: UInt64) -> Bool {
        isInBackoff(load, now: now) || isEndingTooSoon(load, needs, now: now)
    }

    func isEndingTooSoon(_ load: LiveLoad.Sample, _ needs: RequestNeeds, now: UInt64) -> Bool {
        // Most candidates have no walltime limit, so avoid building an exclusion.
        load.walltimeEnds != 0 && endsTooSoon(load, needs, now: now) != nil
    }

    /// The end of a job cuts off all in-flight responses, so a request that would not finish in time goes elsewhere.
    func endsTooSoon(_ load: LiveLoad.Sample, _ needs: RequestNeeds, now: UInt64) -> Exclusion? {
        guard load.walltimeEnds != 0 else { return nil }
        let left = secondsLeft(load, now: now)
        let needed = estimatedSeconds(load, needs, answerTokens: Double(needs.answerTokens))
        return left < needed + Rules.Avoidance.walltimeMarginSeconds
            ? .endsTooSoon(leftSeconds: left, neededSeconds: needed) : nil
    }

    /// The time that a job must have left to take a request.
    public func secondsToFinish(_ needs: RequestNeeds, at load: LiveLoad.Sample) -> Double {
        estimatedSeconds(load, needs, answerTokens: Double(needs.answerTokens)) + Rules.Avoidance.walltimeMarginSeconds
    }

    /// Whether the job outlasts a typical response. Most responses are far shorter than their limit, so such a job is better than a queue when
    /// all other candidates are full.
    func outlastsTypicalResponse(_ load: LiveLoad.Sample, _ needs: RequestNeeds, now: UInt64) -> Bool {
        let needed = estimatedSeconds(
            load, needs, answerTokens: Double(needs.answerTokens) * Rules.Avoidance.usualAnswerShare)
        return secondsLeft(load, now: now) >= needed + Rules.Avoidance.walltimeMarginSeconds
    }

    private func secondsLeft(_ load: LiveLoad.Sample, now: UInt64) -> Double {
        load.walltimeEnds > now ? Double(load.walltimeEnds - now) * 1e-9 : 0
    }

    private func estimatedSeconds(_ load: LiveLoad.Sample, _ needs: RequestNeeds, answerTokens: Double) -> Double {
        Double(needs.promptTokens) / Rules.nominalSpeed + answerTokens / load.writingSpeed
    }

    /// The block by this node's operator that applies to the candidate, if any.
    public func block(on candidate: Candidate, for needs: RequestNeeds) -> Block? {
        guard let blocks = needs.blocks else { return nil }
        if let block = blocks.model(candidate.variant.id, nowSeconds: needs.nowSeconds) { return block }
        return candidate.isLocal ? nil : blocks.matchingBlock(sendingTo: candidate.node, nowSeconds: needs.nowSeconds)
    }

    /// Applies policy alone, regardless of the candidate's state: data residency, vouching, and the site's access rules. The serving site makes
    /// the final decision on all but residency.
    public func policyExclusion(of candidate: Candidate, for needs: RequestNeeds) -> Exclusion? {
        if !needs.data.isEmpty,
            let refusal = needs.data.refusal(
                by: candidate.variant, at: candidate.node.siteName, isRemote: candidate.isRemote)
        {
            return .data(refusal)
        }
        if candidate.variant.highAssurance, !candidate.isLocal { return .highAssurance(api: candidate.api) }
        if !candidate.isLocal, !candidate.isReplica, candidate.variant.policy == "local" {
            return candidate.isRemote ? .localOnly : .notReplica
        }
        if needs.ignoresAccess { return nil }
        guard let vouching = candidate.vouching, let user = needs.user?.identity else {
            return accessExclusion(candidate, needs.user?.identity, needs)
        }
        if let refusal = vouching.refusal(of: user) { return .notVouched(refusal) }
        // The site's rules see the user as this node presents them.
        return candidate.variant.access.isEmpty ? nil : accessExclusion(candidate, vouching.seen(user), needs)
    }

    private func accessExclusion(_ candidate: Candidate, _ user: UserIdentity?, _ needs: RequestNeeds) -> Exclusion? {
        if candidate.variant.access.isEmpty { return nil }
        return candidate.variant.access.refusal(of: user, nowSeconds: needs.nowSeconds).map { .forbidden($0) }
    }

    /// Whether no policy and no block keeps such a request from the candidate.
    package func permits(_ candidate: Candidate, for needs: RequestNeeds) -> Bool {
        policyExclusion(of: candidate, for: needs) == nil && block(on: candidate, for: needs) == nil
    }
}
