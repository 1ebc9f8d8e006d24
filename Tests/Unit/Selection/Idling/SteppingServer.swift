/// A model of vLLM's scheduler. Each step writes one token of every running answer, and reads prompts up to a budget of tokens.
///
/// The times are those of `stepping_engine.py`: Llama 3.3 70B on four H100s.
struct SteppingServer {
    struct Sequence {
        /// Nil for a request of another client.
        let request: Int?
        let promptTokens: Int
        var unreadTokens: Int
        var unwrittenTokens: Int
        var writtenTokens = 0

        var heldTokens: Int { promptTokens + writtenTokens }
    }

    enum Event {
        case began(request: Int)
        case firstToken(request: Int)
        case ended(request: Int)
    }

    private static let stepSeconds = 12.6e-3
    private static let promptTokenSeconds = 76.4e-6
    private static let answerSeconds = 66.8e-6
    private static let contextTokenSeconds = 24.5e-9
    private static let stepTokens = 8192
    static let memoryTokens = 400_000

    /// By how much it is slower than those GPUs.
    let slowness: Double
    private(set) var running: [Sequence] = []
    private(set) var waiting: [Sequence] = []
    private var stepEndsAt = 0.0
    /// What the current step will have done at its end.
    private var outcome: [Event] = []

    init(slowness: Double) { self.slowness = slowness }

    var isIdle: Bool { running.isEmpty && waiting.isEmpty && outcome.isEmpty }
    var memoryShare: Double { Double(heldTokens) / Double(Self.memoryTokens) }
    private var heldTokens: Int { running.reduce(0) { $0 + $1.heldTokens } }

    func readingSeconds(tokens: Int) -> Double { (Self.stepSeconds + Double(tokens) * Self.promptTokenSeconds) * slowness }

    mutating func add(_ sequence: Sequence) { waiting.append(sequence) }

    mutating func stall(until end: Double) { stepEndsAt = max(stepEndsAt, end) }

    /// Ends the current step if that is due, and begins the next.
    mutating func advance(to now: Double) -> [Event] {
        guard now >= stepEndsAt else { return [] }
        var events = outcome
        outcome = []
        preemptWhileMemoryIsShort()
        events += admit()
        if !running.isEmpty { stepEndsAt = now + step() * slowness }
        return events
    }

    /// The youngest request is read again later.
    private mutating func preemptWhileMemoryIsShort() {
        while heldTokens + running.count > Self.memoryTokens, var youngest = running.popLast() {
            youngest.unreadTokens = youngest.heldTokens
            waiting.insert(youngest, at: 0)
        }
    }

    private mutating func admit() -> [Event] {
        var events: [Event] = []
        var unread = running.reduce(0) { $0 + $1.unreadTokens }
        while let next = waiting.first, unread < Self.stepTokens, heldTokens + next.heldTokens < Self.memoryTokens {
            running.append(waiting.removeFirst())
            unread += next.unreadTokens
            if let request = next.request, next.writtenTokens == 0 { events.append(.began(request: request)) }
        }
        return events
    }

    /// - Returns: how long the step takes.
    private mutating func step() -> Double {
        var budget = Self.stepTokens
        var seconds = Self.stepSeconds
        for index in running.indices {
            let read = min(running[index].unreadTokens, budget)
            budget -= read
            running[index].unreadTokens -= read
            seconds += Double(read) * Self.promptTokenSeconds
            guard running[index].unreadTokens == 0 else { continue }
            seconds += Self.answerSeconds + Double(running[index].heldTokens) * Self.contextTokenSeconds
            running[index].writtenTokens += 1
            running[index].unwrittenTokens -= 1
            guard let request = running[index].request else { continue }
            if running[index].writtenTokens == 1 { outcome.append(.firstToken(request: request)) }
            if running[index].unwrittenTokens == 0 { outcome.append(.ended(request: request)) }
        }
        running.removeAll { $0.unwrittenTokens == 0 }
        return seconds
    }
}
