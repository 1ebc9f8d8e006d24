import Dispatching
import Gossip
import Selection

/// Event handling at a request's entry node.
extension StudyWorld {
    static let model = "model"
    /// The response length that nodes assume if a request sets no limit.
    private static let defaultOutputTokens = 512
    private static let blockTokens = 256.0

    mutating func arrive(_ request: Int) {
        let details = inputs.requests[request]
        if details.arrivedAt.isFinite, request + 1 < requestProgress.count, inputs.requests[request + 1].arrivedAt.isFinite {
            schedule(.arrival, at: inputs.requests[request + 1].arrivedAt, request: request + 1)
        }
        requestProgress[request].arrivedAt = now
        if details.isRow {
            requestProgress[request].lane = .row
        } else if let user = details.user, sites[details.entry].heavyUsers.begin(model: 0, user: user, name: "") {
            requestProgress[request].lane = .heavy
        }
        if placement == .best { requestProgress[request].prompt = prompt(of: request) }
        choose(request)
    }

    /// Sends a request to a site, which may be the entry itself.
    mutating func send(_ request: Int, to site: Int, queues: Bool) {
        let entry = inputs.requests[request].entry
        requestProgress[request].sentAt = now
        if site != entry {
            views[entry][site].recordStart(now: routerTime(now))
            let prompt = requestProgress[request].prompt.map(views[entry][site].cache.begin)
            if let prompt, requestProgress[request].lane == .light {
                views[entry][site].addPrompt(newTokens: prompt.newTokens)
            }
            requestProgress[request].atEntry = prompt
        }
        inTransit[site] += 1
        tokensInTransit[site] += inputs.requests[request].input
        schedule(.reach(site: site, queues: queues), at: now + inputs.paths[entry][site], request: request)
    }

    /// Fails a request that has no site left to try.
    mutating func fail(_ request: Int) {
        finish(request)
        if inputs.requests[request].isCounted { outcome.failures += 1 }
    }

    mutating func finish(_ request: Int) {
        let details = inputs.requests[request]
        requestProgress[request].isFinished = true
        requestProgress[request].prompt = nil
        unfinishedCount -= 1
        if let user = details.user, !details.isRow {
            let wasHeavy = requestProgress[request].lane == .heavy
            sites[details.entry].heavyUsers.end(model: 0, user: user, wasHeavy: wasHeavy)
        }
        if let next = details.next { schedule(.arrival, at: now, request: next) }
    }

    mutating func refused(_ request: Int, by site: Int, _ load: StudyLoad, hasMoved: Bool) {
        guard !requestProgress[request].isFinished else { return }
        let entry = inputs.requests[request].entry
        if site != entry {
            apply(load, entry, site)
            requestProgress[request].atEntry.take()?.end()
            views[entry][site].ended(reported: false)
        }
        if hasMoved {
            requestProgress[request].moves += 1
            requestProgress[request].attempts = AttemptPlan()
        } else {
            if inputs.requests[request].isCounted { outcome.refusals += 1 }
            if site != entry { views[entry][site].refused(now: routerTime(now)) }
            requestProgress[request].attempts.refused(site)
        }
        choose(request)
    }

    mutating func receivedHead(_ request: Int, from site: Int, _ load: StudyLoad) {
        guard !requestProgress[request].isFinished else { return }
        let entry = inputs.requests[request].entry
        requestProgress[request].isAnswered = true
        requestProgress[request].atEntry?.wasRead = true
        guard site != entry else { return }
        // Only the nodes' own policy reads the load in a response.
        if placement == .best { apply(load, entry, site) }
        views[entry][site].succeeded(now: routerTime(now))
    }

    mutating func ended(_ request: Int, at site: Int) {
        guard !requestProgress[request].isFinished else { return }
        let details = inputs.requests[request]
        if site != details.entry { views[details.entry][site].ended(reported: requestProgress[request].isAnswered) }
        if let prompt = requestProgress[request].atEntry.take() { end(prompt, of: request) }
        finish(request)
        guard details.isCounted else { return }
        let (progress, path) = (requestProgress[request], inputs.paths[details.entry][site])
        outcome.waits.append(progress.startedAt + path - progress.arrivedAt - progress.earlierSlotSeconds)
        outcome.firstTokens.append(progress.firstTokenAt + path - progress.arrivedAt)
        outcome.completions.append(now - progress.arrivedAt)
        if site != details.entry { outcome.awayFromHome += 1 }
    }

    /// Before the first byte, retries at another site. After it, the response counts as interrupted.
    mutating func handleLoss(_ request: Int, at site: Int, isUnreached: Bool) {
        guard !requestProgress[request].isFinished else { return }
        let entry = inputs.requests[request].entry
        views[entry][site].failed(now: routerTime(now), startedAt: routerTime(requestProgress[request].sentAt))
        if site != entry {
            requestProgress[request].atEntry.take()?.end()
            views[entry][site].ended(reported: requestProgress[request].isAnswered)
        }
        if requestProgress[request].isAnswered {
            finish(request)
            if inputs.requests[request].isCounted { outcome.interrupted += 1 }
        } else {
            requestProgress[request].attempts.failed(site, isUnreached: isUnreached)
            choose(request)
        }
    }

    func apply(_ load: StudyLoad, _ entry: Int, _ site: Int) {
        if let work = load.work { views[entry][site].update(work, now: routerTime(now)) }
        views[entry][site].update(slots: load.slots, running: load.running, waiting: load.waiting, now: routerTime(load.at))
    }

    /// What a node knows of a request from its head and body.
    func needs(of request: Int) -> RequestNeeds {
        var needs = RequestNeeds(model: Self.model)
        needs.promptTokens = Int(inputs.requests[request].input)
        needs.answerTokens = Self.defaultOutputTokens
        needs.isHeavy = requestProgress[request].lane == .heavy
        needs.policy = policy
        return needs
    }

    /// A stand-in for the prompt's text: a block for each 256 tokens. All turns of a conversation have the same, so nodes overestimate their hits.
    private func prompt(of request: Int) -> PromptPrefixes {
        let details = inputs.requests[request]
        var builder = PromptPrefixes.Builder(for: prefixes)
        for _ in 0..<(details.conversation < 0 ? 0 : Int(details.input / Self.blockTokens)) {
            withUnsafeBytes(of: details.conversation) { builder.append($0) }
        }
        return PromptPrefixes(builder, tokens: Int(details.input))
    }

    func end(_ prompt: TrackedPrompt, of request: Int) {
        prompt.end(
            promptTokens: Int(inputs.requests[request].input), cachedTokens: Int(requestProgress[request].cachedTokens))
    }

    func candidate(_ site: Int, for entry: Int) -> Candidate {
        let status = sites[site].status
        return Candidate(
            node: NodeID(site: "s\(site)", node: "n1"), isLocal: site == entry,
            nodeState: status == .dead ? .dead : .alive, isDraining: status == .draining,
            variant: Variant(id: Self.model, state: status == .starting ? .starting : .running, backend: "simulated"),
            load: views[entry][site])
    }
}
