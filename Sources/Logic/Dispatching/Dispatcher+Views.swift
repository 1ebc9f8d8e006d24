import Gossip
import Selection

/// What others ask of a dispatcher. None of it changes a decision.
extension Dispatcher {
    /// Why the next interactive request waits, or else the rows. Nil if the queue is empty.
    package func waitCause(now: Double) -> WaitCause? {
        guard queued > 0 else { return requeued > 0 ? .slots : nil }
        let isGuest = queue.interactiveCount == 0
        let first = (isGuest ? guestQueue : queue).first(isRow: false) { $0.request }
        return first.map { waitCause(of: $0.result, now: now) } ?? .batch
    }

    /// Why a request cannot be sent now.
    package func waitCause(of request: borrowing DispatchRequest, now: Double) -> WaitCause {
        guard hasSlot(isGuest: request.isGuest, now: now) else { return .slots }
        if case .wait(let cause) = places.place(request, now: now) { return cause }
        // It waits for its turn behind others, who take the room that a server gets.
        return settings.countsPrompts ? .prompts : .slots
    }

    /// Whether another row should wait here for a server. More than keep the servers busy would only be kept from other sites.
    package func wantsRow(now: Double) -> Bool {
        var servers = 0
        var tokens = 0.0
        for place in places.all where place.offer.isOpen {
            servers += place.size
            if place.light == 0 { tokens += place.window.confirmedTokens(now: now) }
        }
        let rows = queue.rowCount + guestQueue.rowCount
        let rowTokens = Double(queue.rowTokens + guestQueue.rowTokens)
        return rows < Rules.Rows.minWaiting * servers || rowTokens < Rules.Rows.waitingWindows * tokens
    }

    /// The server for a request that takes no slot.
    package func preferredServer(for request: borrowing DispatchRequest, now: Double) -> Grant {
        let server = places.cheapest(for: request, now: now).map { places.all[$0].id }
        return Grant(server: server, hasOther: places.countSuitable(for: request.needs, now: now) > 1)
    }

    /// The servers that could run a request.
    package func countSuitable(for needs: ServerNeeds, now: Double) -> Int { places.countSuitable(for: needs, now: now) }

    /// Whether any server is to be polled every `Rules.Window.pollSeconds`, or may be soon.
    package var mayNeedPolls: Bool {
        settings.countsPrompts && places.all.indices.contains { places.all[$0].needsPolls(isAwaited: isAwaited) }
    }

    package func needsPoll(of server: ServerID, now: Double) -> Bool {
        guard let index = places.index(of: server), places.all[index].needsPolls(isAwaited: isAwaited) else { return false }
        // Most prompts of a quiet server are answered before a poll could confirm them.
        return isAwaited || places.all[index].window.unread.contains { now - $0.sentAt >= Rules.Window.pollSeconds }
    }

    /// How many requests a server ran when it could take no more; nil if that has not happened.
    package func saturatedRunning(at server: ServerID) -> Int? {
        places.index(of: server).flatMap { places.all[$0].saturatedOpen }
    }

    /// The requests that the servers have from other clients than this node.
    package var outsideLoad: OutsideLoad { places.all.reduce(into: OutsideLoad()) { $0.add($1.outside) } }

    /// What a request would meet at the server that it would get, and in the queue before it. The choice of a site compares that.
    package func outlook(for request: borrowing DispatchRequest, now: Double) -> Outlook? {
        guard let prompt = request.prompt, let index = places.cheapest(for: request, now: now) else { return nil }
        let passesBulk = places.passesBulk(request.lane)
        var outlook = places.all[index].cache.outlook(for: prompt)
        let servers = Double(max(trustedServers, 1))
        outlook.readingSpeed = places.all[index].window.readingSpeed
        outlook.crowd = Double(passesBulk ? queue.lightCount : queue.count) / servers
        outlook.unreadTokens = queue.lightTokens / servers
        outlook.unreadTokens += places.all[index].otherUnreadTokens / Double(places.all[index].size)
        places.all[index].addLoad(to: &outlook, passesBulk: passesBulk)
        return outlook
    }

    private var trustedServers: Int {
        places.all.indices.reduce(0) { places.all[$1].offer.isTrusted ? $0 + places.all[$1].size : $0 }
    }

    /// The prompts that another node's request would wait for; nil if no server takes requests.
    package var workReport: WorkReport? {
        let servers = trustedServers
        guard servers > 0 else { return nil }
        var least = Double.infinity
        var total = 0.0
        var speed: Double?
        for index in places.all.indices where places.all[index].offer.isTrusted {
            let tokens = places.all[index].window.unreadTokens + places.all[index].otherUnreadTokens
            least = min(least, tokens / Double(places.all[index].size))
            total += tokens
            if let own = places.all[index].window.readingSpeed { speed = max(speed ?? 0, own) }
        }
        let queued = (queue.lightTokens + guestQueue.lightTokens) / Double(servers)
        let others = servers > 1 ? (total - least) / Double(servers - 1) + queued : 0
        return WorkReport(servers: servers, leastTokens: least + queued, otherTokens: others, readingSpeed: speed)
    }
}
