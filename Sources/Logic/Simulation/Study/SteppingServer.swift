/// A model of vLLM's scheduler. Each step writes one token of every running answer, and reads prompts up to a budget of tokens. If the KV memory
/// is short, the youngest request is preempted, and read again later.
struct SteppingServer {
    struct Hardware {
        /// The time of each step, and what a token that it reads, a running request, and a token in the memory add to it.
        var stepSeconds: Double
        var promptTokenSeconds: Double
        var requestSeconds: Double
        var contextTokenSeconds = 0.0
        var memoryTokens: Int
        /// vLLM's default on an H100.
        var stepTokens = 8192
    }

    /// A prompt and its answer.
    struct Sequence {
        let request: Int
        fileprivate var heldTokens: Int
        /// Without those that the current step reads.
        fileprivate var unreadTokens: Int
        fileprivate var unwrittenTokens: Int
        fileprivate var hasBegun = false
        fileprivate var hasFirstToken = false

        init(request: Int, promptTokens: Int, cachedTokens: Int = 0, answerTokens: Int) {
            self.request = request
            heldTokens = promptTokens
            // The last token of a prompt is always read.
            unreadTokens = max(promptTokens - cachedTokens, 1)
            unwrittenTokens = max(answerTokens, 1)
        }
    }

    enum Event: Equatable {
        case began(request: Int)
        case firstToken(request: Int)
        case ended(request: Int)
    }

    /// Steps that only write are alike until a request comes or goes, so they are simulated together.
    private struct Steps {
        let beganAt: Double
        let secondsEach: Double
        var count: Int

        var endsAt: Double { beganAt + secondsEach * Double(count) }

        /// The number of steps that have begun by a time.
        func begunCount(at now: Double) -> Int { min(Int((now - beganAt) / secondsEach) + 1, count) }
    }

    let hardware: Hardware
    private(set) var running: [Sequence] = []
    private(set) var waiting: [Sequence] = []
    private var steps: Steps?
    private var heldTokens = 0
    private var unreadTokens = 0

    init(_ hardware: Hardware) { self.hardware = hardware }

    var count: Int { running.count + waiting.count }
    var memoryShare: Double { Double(heldTokens) / Double(hardware.memoryTokens) }

    /// When `advance` next has something to do, which may be in the past. Nil if the server is idle.
    var dueAt: Double? { steps?.endsAt ?? (waiting.isEmpty ? nil : 0) }

    /// The time until a prompt that arrives now is read, if the memory holds it.
    func readingSeconds(tokens: Double, now: Double) -> Double {
        let stepEndsAt = steps.map { $0.beganAt + $0.secondsEach * Double($0.begunCount(at: now)) } ?? now
        let readSeconds = (Double(unreadTokens) + tokens) * hardware.promptTokenSeconds
        return max(stepEndsAt - now, 0) + hardware.stepSeconds + hardware.requestSeconds + readSeconds
    }

    mutating func add(_ sequence: Sequence, now: Double) {
        waiting.append(sequence)
        unreadTokens += sequence.unreadTokens
        if let begunCount = steps?.begunCount(at: now) { steps?.count = begunCount }
    }

    /// Ends the current steps if that is due, and begins the next.
    mutating func advance(to now: Double) -> [Event] {
        guard let dueAt, now >= dueAt else { return [] }
        var events = steps.take().map { write(tokens: $0.count) } ?? []
        preemptWhileMemoryIsShort()
        events += admit()
        if !running.isEmpty { beginSteps(now: now) }
        return events
    }

    private mutating func write(tokens: Int) -> [Event] {
        var events: [Event] = []
        for index in running.indices where running[index].unreadTokens == 0 {
            if !running[index].hasFirstToken { events.append(.firstToken(request: running[index].request)) }
            running[index].hasFirstToken = true
            running[index].unwrittenTokens -= tokens
            running[index].heldTokens += tokens
            heldTokens += tokens
            guard running[index].unwrittenTokens == 0 else { continue }
            events.append(.ended(request: running[index].request))
            heldTokens -= running[index].heldTokens
        }
        running.removeAll { $0.unwrittenTokens == 0 }
        return events
    }

    /// A request that is larger than the memory runs alone.
    private mutating func preemptWhileMemoryIsShort() {
        while running.count > 1, heldTokens + running.count > hardware.memoryTokens {
            var youngest = running.removeLast()
            heldTokens -= youngest.heldTokens
            unreadTokens += youngest.heldTokens - youngest.unreadTokens
            youngest.unreadTokens = youngest.heldTokens
            waiting.insert(youngest, at: 0)
        }
    }

    private mutating func admit() -> [Event] {
        guard !waiting.isEmpty else { return [] }
        var events: [Event] = []
        var budget = running.reduce(hardware.stepTokens) { $0 - $1.unreadTokens }
        while var next = waiting.first, budget > 0, fits(next) {
            if !next.hasBegun { events.append(.began(request: next.request)) }
            next.hasBegun = true
            budget -= next.unreadTokens
            heldTokens += next.heldTokens
            waiting.removeFirst()
            running.append(next)
        }
        return events
    }

    private func fits(_ sequence: Sequence) -> Bool {
        running.isEmpty || heldTokens + sequence.heldTokens + running.count < hardware.memoryTokens
    }

    private mutating func beginSteps(now: Double) {
        var readTokens = 0
        var alikeCount = (hardware.memoryTokens - heldTokens) / running.count
        for index in running.indices {
            let tokens = min(running[index].unreadTokens, hardware.stepTokens - readTokens)
            readTokens += tokens
            running[index].unreadTokens -= tokens
            alikeCount = min(alikeCount, running[index].unwrittenTokens)
        }
        unreadTokens -= readTokens
        let seconds =
            hardware.stepSeconds + Double(readTokens) * hardware.promptTokenSeconds
            + Double(running.count) * hardware.requestSeconds + Double(heldTokens) * hardware.contextTokenSeconds
        steps = Steps(beganAt: now, secondsEach: seconds, count: readTokens > 0 ? 1 : max(alikeCount, 1))
    }
}
