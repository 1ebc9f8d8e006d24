/// A site's inference server with continuous batching. Running requests share its throughput, and the rest are queued.
struct InferenceSite {
    /// A running request, and the value of `service` at which it completes.
    private struct Running: Comparable {
        var request: Int
        var end: Double

        static func < (a: Running, b: Running) -> Bool { a.end == b.end ? a.request < b.request : a.end < b.end }
    }

    let slots: Int
    /// Seconds per token when nothing else is running.
    let tokenSeconds: Double
    let prefillTokensPerSecond: Double
    /// The relative increase in time per token when all slots are busy: 0.5 means 50 % longer.
    let slowdown: Double
    /// The cache of prompts already processed.
    var cache: PrefixCache
    private var running = Heap<Running>()
    private(set) var queue: [Int] = []
    private var queueStart = 0
    /// Cumulative seconds of service per running request.
    private var service = 0.0
    private var serviceUpdatedAt = 0.0
    private(set) var isDown = false

    init(slots: Int, tokenSeconds: Double, prefillTokensPerSecond: Double, slowdown: Double, cacheTokens: Double = 0) {
        self.slots = slots
        self.tokenSeconds = tokenSeconds
        self.prefillTokensPerSecond = prefillTokensPerSecond
        self.slowdown = slowdown
        cache = PrefixCache(capacity: cacheTokens)
    }

    var runningCount: Int { running.count }
    var waitingCount: Int { queue.count - queueStart }
    var hasRoom: Bool { running.count < slots && waitingCount == 0 }

    /// The service rate of each request, relative to running alone.
    private func speed(_ running: Int) -> Double {
        guard slots > 1, running > 1 else { return 1 }
        return 1 / (1 + slowdown * Double(running - 1) / Double(slots - 1))
    }

    /// Seconds of work in one request.
    func work(input: Double, output: Double) -> Double { input / prefillTokensPerSecond + output * tokenSeconds }

    /// Maximum requests per second, given the mean seconds of work per request.
    func capacity(meanWork: Double) -> Double { Double(slots) * speed(slots) / meanWork }

    /// The expected wait in seconds for one more request, behind those queued and `inTransit` others in transit.
    func expectedWait(meanWork: Double, inTransit: Int) -> Double {
        let behind = running.count + waitingCount + inTransit + 1 - slots
        return behind <= 0 ? 0 : Double(behind) / capacity(meanWork: meanWork)
    }

    private mutating func advance(to now: Double) {
        service += (now - serviceUpdatedAt) * speed(running.count)
        serviceUpdatedAt = now
    }

    /// Starts a request. The caller must have checked for a free slot.
    mutating func start(_ request: Int, work: Double, now: Double) {
        advance(to: now)
        running.push(Running(request: request, end: service + work))
    }

    mutating func enqueue(_ request: Int) { queue.append(request) }

    /// Dequeues the next request if a slot is free.
    mutating func dequeue() -> Int? {
        guard running.count < slots, queueStart < queue.count else { return nil }
        let request = queue[queueStart]
        queueStart += 1
        if queueStart > 4096 {
            queue.removeFirst(queueStart)
            queueStart = 0
        }
        return request
    }

    /// When the next running request completes, if no other starts.
    var nextEnd: Double? {
        running.first.map { serviceUpdatedAt + max($0.end - service, 0) / speed(running.count) }
    }

    /// Completes the request that finishes first.
    mutating func finish(now: Double) -> Int? {
        advance(to: now)
        return running.pop()?.request
    }

    /// Stops the server and discards its state.
    ///
    /// - Returns: the requests that were running or queued.
    mutating func stop() -> [Int] {
        isDown = true
        var lost = Array(queue[queueStart...])
        queue = []
        queueStart = 0
        while let next = running.pop() { lost.append(next.request) }
        cache.removeAll()
        return lost
    }

    /// Restarts the server with an empty cache.
    mutating func restart(now: Double) {
        isDown = false
        serviceUpdatedAt = now
    }
}

/// An inference server's LRU cache of prompt prefixes, by conversation.
struct PrefixCache: Sendable {
    private struct Entry {
        var conversation: Int
        var tokens: Double
    }

    /// The capacity in tokens.
    let capacity: Double
    /// The entries, most recently used last.
    private var entries: [Entry] = []
    private(set) var tokens = 0.0

    init(capacity: Double) { self.capacity = capacity }

    /// Returns how many of a prompt's leading tokens are cached, and marks the entry as used.
    mutating func use(_ conversation: Int, prefix: Double) -> Double {
        guard let index = entries.lastIndex(where: { $0.conversation == conversation }) else { return 0 }
        let entry = entries.remove(at: index)
        entries.append(entry)
        return min(entry.tokens, prefix)
    }

    /// Caches at least the given number of a conversation's tokens.
    mutating func insert(_ conversation: Int, tokens minTokens: Double) {
        var count = minTokens
        if let index = entries.lastIndex(where: { $0.conversation == conversation }) {
            let before = entries.remove(at: index).tokens
            tokens -= before
            count = max(count, before)
        }
        guard count <= capacity else { return }
        entries.append(Entry(conversation: conversation, tokens: count))
        tokens += count
        var evicted = 0
        while tokens > capacity {
            tokens -= entries[evicted].tokens
            evicted += 1
        }
        entries.removeFirst(evicted)
    }

    mutating func removeAll() {
        entries = []
        tokens = 0
    }
}
