/// An inference server, and the queue for its slots.
struct StudyServer {
    let slots: Int
    /// Seconds per token when nothing else is running.
    let tokenSeconds: Double
    /// The cache of prompts already processed.
    var cache: PrefixCache
    private(set) var server: SteppingServer
    private(set) var queue: [Int] = []
    private var queueStart = 0
    private(set) var isDown = false
    var site = 0
    /// It does nothing until this time, and for this long once it has its first request.
    var stalledUntil = 0.0
    var firstStallSeconds = 0.0
    /// Another client keeps a queue there during this time.
    var outsideLoad = 0.0..<0.0
    /// Grows whenever it has written tokens.
    var progress = 0.0
    /// The serial number of its latest scheduled step.
    var stepSerial = 0

    /// - Parameter slowdown: The relative increase in time per token when all slots are busy: 0.5 means 50 % longer.
    init(
        slots: Int, tokenSeconds: Double, prefillTokensPerSecond: Double, slowdown: Double, memoryTokens: Int,
        cacheTokens: Double
    ) {
        self.slots = slots
        self.tokenSeconds = tokenSeconds
        cache = PrefixCache(capacity: cacheTokens)
        let requestSeconds = slots > 1 ? tokenSeconds * slowdown / Double(slots - 1) : 0
        let hardware = SteppingServer.Hardware(
            stepSeconds: tokenSeconds - requestSeconds, promptTokenSeconds: 1 / prefillTokensPerSecond,
            requestSeconds: requestSeconds, memoryTokens: memoryTokens)
        server = SteppingServer(hardware)
    }

    var runningCount: Int { server.count }
    var waitingCount: Int { queue.count - queueStart }

    /// The time of a step that only writes, for this many answers.
    func tokenSeconds(running: Int) -> Double { tokenSeconds + server.hardware.requestSeconds * Double(running - 1) }

    /// Maximum requests per second, given their mean lengths. A request has the server to itself while it is read, and shares the steps that
    /// write with as many others as the slots and the memory hold.
    func capacity(input: Double, output: Double) -> Double {
        let fitting = Int(Double(server.hardware.memoryTokens) / (input + output))
        let running = max(min(slots, fitting), 1)
        let writingSeconds = output * tokenSeconds(running: running) / Double(running)
        return 1 / (input * server.hardware.promptTokenSeconds + writingSeconds)
    }

    /// The expected wait for a slot in seconds, behind those queued and `inTransit` others in transit.
    func expectedWait(capacity: Double, inTransit: Int) -> Double {
        Double(max(runningCount + waitingCount + inTransit + 1 - slots, 0)) / capacity
    }

    /// By how many seconds the running requests would slow down one more answer.
    func slowdownSeconds(output: Double) -> Double {
        output * (tokenSeconds(running: min(runningCount + 1, slots)) - tokenSeconds)
    }

    /// Gives a request to the server. The caller must have checked for a free slot.
    mutating func start(_ sequence: SteppingServer.Sequence, now: Double) {
        server.add(sequence, now: now)
        if firstStallSeconds > 0 { stalledUntil = max(stalledUntil, now + firstStallSeconds) }
        firstStallSeconds = 0
    }

    mutating func advance(to now: Double) -> [SteppingServer.Event] { server.advance(to: now) }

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

    /// Stops the server and discards its state.
    ///
    /// - Returns: the requests that were running or queued.
    mutating func stop() -> [Int] {
        isDown = true
        let lost = (server.running + server.waiting).map(\.request) + queue[queueStart...]
        server = SteppingServer(server.hardware)
        stepSerial += 1
        queue = []
        queueStart = 0
        cache.removeAll()
        return lost
    }

    mutating func restart() { isDown = false }
}
