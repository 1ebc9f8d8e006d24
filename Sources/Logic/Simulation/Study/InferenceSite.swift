/// A site's inference server. It reads the prompts of the requests that have a slot one after another, and writes their answers together.
struct InferenceSite {
    /// A request whose answer is being written, and the value of `service` at which it completes.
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
    /// The requests whose prompts are not read yet, in order, and when the last of them will be.
    private var reading: [Int] = []
    private var readingEndsAt = 0.0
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

    var runningCount: Int { reading.count + running.count }
    var waitingCount: Int { queue.count - queueStart }
    var hasRoom: Bool { runningCount < slots && waitingCount == 0 }

    /// The service rate of each request, relative to running alone.
    private func speed(_ running: Int) -> Double {
        guard slots > 1, running > 1 else { return 1 }
        return 1 / (1 + slowdown * Double(running - 1) / Double(slots - 1))
    }

    /// Maximum requests per second, given their mean lengths. The server reads unless all its slots are writing, which happens as often as Erlang's
    /// loss formula says.
    func capacity(input: Double, output: Double) -> Double {
        let promptsPerSecond = prefillTokensPerSecond / input
        let offered = promptsPerSecond * output * tokenSeconds / speed(slots)
        let idleShare = (1...slots).reduce(1.0) { offered * $0 / (Double($1) + offered * $0) }
        return promptsPerSecond * (1 - idleShare)
    }

    /// The expected wait for a slot in seconds, behind those queued and `inTransit` others in transit.
    func expectedWait(capacity: Double, inTransit: Int) -> Double {
        Double(max(runningCount + waitingCount + inTransit + 1 - slots, 0)) / capacity
    }

    /// The seconds until a prompt that gets a slot now is read.
    func readingSeconds(input: Double, now: Double) -> Double {
        max(readingEndsAt - now, 0) + input / prefillTokensPerSecond
    }

    /// By how many seconds the running requests would slow down one more answer.
    func slowdownSeconds(output: Double) -> Double { output * tokenSeconds * (1 / speed(min(runningCount + 1, slots)) - 1) }

    private mutating func advance(to now: Double) {
        service += (now - serviceUpdatedAt) * speed(running.count)
        serviceUpdatedAt = now
    }

    /// Starts a request. The caller must have checked for a free slot.
    ///
    /// - Returns: when its prompt is read, and `beginAnswer` is due.
    mutating func start(_ request: Int, input: Double, now: Double) -> Double {
        reading.append(request)
        readingEndsAt = now + readingSeconds(input: input, now: now)
        return readingEndsAt
    }

    mutating func beginAnswer(_ request: Int, output: Double, now: Double) {
        advance(to: now)
        reading.removeAll { $0 == request }
        running.push(Running(request: request, end: service + output * tokenSeconds))
    }

    mutating func enqueue(_ request: Int) { queue.append(request) }

    /// Dequeues the next request if a slot is free.
    mutating func dequeue() -> Int? {
        guard runningCount < slots, queueStart < queue.count else { return nil }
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
        var lost = reading + queue[queueStart...]
        reading = []
        readingEndsAt = 0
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

    /// How many of a prompt's leading tokens are cached.
    func cachedTokens(_ conversation: Int, prefix: Double) -> Double {
        min(entries.last { $0.conversation == conversation }?.tokens ?? 0, prefix)
    }

    /// Returns the same, and marks the entry as used.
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
