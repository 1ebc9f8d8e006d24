import Gossip
import Selection

/// One of a model's servers, as the dispatcher counts it.
struct Place: Sendable {
    let id: ServerID
    let cache: CacheTracker
    var offer: ServerOffer
    /// More than one if it is a cluster behind one address.
    var size = 1
    /// The replicas of this node's site that use it. Each has an equal part of the limits on bulk.
    var replicas = 1
    /// The requests that other clients have there.
    var outside = OutsideLoad()
    /// This node's requests there, and those of them that are light.
    var open = 0
    var light = 0
    /// All new tokens that it has been sent.
    var sentTokens = 0.0
    var window = PromptWindow()
    /// Nil unless it reports its queue.
    private(set) var report: ServerMetrics?
    /// When all prompts are back within their share of the time, and when bulk has a right to its own.
    private var readAt = 0.0
    private var bulkAt = 0.0
    /// When the last bulk prompt beside light requests was sent, and the tokens that the server reads in that one's share.
    private var lastBulk = (sentAt: 0.0, tokens: 0.0)
    /// How many requests it ran when it could take no more; nil if that has not happened.
    private(set) var saturatedOpen: Int?
    private var fullSince: Double?

    init(id: ServerID, cache: CacheTracker, offer: ServerOffer) {
        self.id = id
        self.cache = cache
        self.offer = offer
    }

    var memoryShare: Double { report?.memoryShare ?? 0 }

    /// What holds up a request beyond this node's own prompts, as tokens to read: other clients' queues, and a full memory.
    var otherUnreadTokens: Double {
        let forMemory = memoryShare > Rules.Memory.maxForBulk ? Rules.Memory.largePromptTokens * Double(size) : 0
        return Double(outside.waiting) * Rules.Cost.outsidePromptTokens + forMemory
    }

    /// Adds what one of its servers has to do.
    ///
    /// - Parameter passesBulk: whether to leave out the bulk work, which gives way to a light request.
    func addLoad(to outlook: inout Outlook, passesBulk: Bool) {
        outlook.crowd += Double((passesBulk ? light : open) + outside.running + outside.waiting) / Double(size)
        outlook.unreadTokens += (passesBulk ? window.unreadLightTokens : window.unreadTokens) / Double(size)
    }

    // MARK: Room

    /// Why it takes no such request now; nil if it has room. A server without requests of this node always has room.
    func obstacle(for lane: Lane, now: Double) -> WaitCause? {
        guard open < offer.slots else { return .slots }
        guard open > 0 else { return nil }
        if lane != .light, light > 0, hasUsedUpBulkShare(now: now) { return lane == .row ? .batch : .heavy }
        return shortage(isBulk: lane != .light, now: now)
    }

    private func hasUsedUpBulkShare(now: Double) -> Bool {
        let isAhead = now < min(readAt - Rules.Window.pollSeconds, bulkAt)
        return isAhead || (open - light) * replicas >= Rules.Share.maxBulkRequests * size
    }

    private func shortage(isBulk: Bool, now: Double) -> WaitCause? {
        // Holding requests back would only let another client pass them, so its queue is matched one for one.
        if window.unread.count < outside.waiting { return nil }
        // Bulk has stricter limits, from its second request on. Otherwise a steady flow of light requests would starve it.
        let holdsBulk = isBulk && open > light
        if memoryShare > (holdsBulk ? Rules.Memory.maxForBulk : Rules.Memory.maxForLight) { return .memory }
        if window.unread.count < size { return nil }
        // Bulk that waits at the server must not keep light requests at the node.
        let awaitsBulk = isBulk && window.unreadTokens > window.unreadLightTokens
        let unread = awaitsBulk ? window.unreadTokens : window.unreadLightTokens
        let minTokens = awaitsBulk ? Rules.Window.minBulkTokens : Rules.Window.minLightTokens
        let hasRoom = unread < minTokens * Double(size) || unread < window.confirmedTokens(now: now)
        return hasRoom ? nil : .prompts
    }

    /// Whether a large new prompt leaves the memory to the conversations that pause.
    func fits(newTokens: Double) -> Bool {
        guard newTokens >= Rules.Memory.largePromptTokens, open > 0, let memoryTokens = report?.memoryTokens else {
            return true
        }
        return memoryShare + (newTokens + window.unreadTokens) / memoryTokens < Rules.Memory.maxForLargePrompt
    }

    // MARK: Events

    /// Counts a prompt, after its request is counted in `open` and `light`.
    ///
    /// - Parameter bulkShare: the share of the time that its lane always gets; nil for a light request.
    mutating func onSend(_ prompt: PromptWindow.Prompt, bulkShare: Double?, now: Double) {
        if prompt.isStream || report != nil { window.add(prompt) }
        // A lone request delays nobody, and sorting the speeds would cost every request to an idle server.
        guard light > 0, open > 1 else {
            readAt = 0
            return
        }
        let speed = window.speed
        let tokens = prompt.tokens * Double(replicas)
        readAt = max(readAt, now) + tokens / speed / Rules.Share.maxReading
        guard let bulkShare else { return }
        lastBulk = (now, tokens / bulkShare)
        bulkAt = now + lastBulk.tokens / speed
    }

    mutating func onAnswer(to ticket: Int, now: Double) {
        window.confirm(ticket, now: now)
        // The speed may have been that of a stall.
        if bulkAt > now { bulkAt = min(bulkAt, lastBulk.sentAt + lastBulk.tokens / window.speed) }
    }

    /// - Parameters:
    ///   - new: nil if the server does not report its queue.
    ///   - isAwaited: whether requests wait at the node.
    mutating func onPoll(_ new: ServerMetrics?, isAwaited: Bool, now: Double) {
        noteSaturation(isFull: isAwaited && shortage(isBulk: true, now: now) != nil, now: now)
        let hasProgressed = new?.tokenCount == nil || new?.tokenCount != report?.tokenCount
        report = new
        cache.setSize(tokens: new?.memoryTokens.map { $0 * (1 - memoryShare) })
        guard let new else { return }
        window.onPoll(waiting: new.waiting, uncounted: open - new.running, hasProgressed: hasProgressed, now: now)
    }

    private mutating func noteSaturation(isFull: Bool, now: Double) {
        fullSince = isFull ? fullSince ?? now : nil
        if let fullSince, now - fullSince >= Rules.saturationSeconds, open > 0 {
            saturatedOpen = open
        } else {
            saturatedOpen = saturatedOpen.map { max($0, open) }
        }
    }

    /// Call this when the server has stopped.
    mutating func forgetMeasurements() {
        window.forgetMeasurements()
        saturatedOpen = nil
    }

    /// Whether a poll could give it room that a request needs, now or on arrival.
    ///
    /// - Parameter isAwaited: whether requests wait at the node.
    func needsPolls(isAwaited: Bool) -> Bool {
        guard report != nil, open > 0 else { return false }
        if isAwaited { return !window.unread.isEmpty || memoryShare > Rules.Memory.maxForLargePrompt }
        return window.unread.contains { !$0.isStream } && window.unreadTokens >= Rules.Window.minBulkTokens
    }
}
