import Base
import Glibc
import Transport

/// A simulated server's state. Confined to one worker.
final class InferenceServer {
    let settings: SimulatedServerSettings
    /// Monotonic nanoseconds.
    private let startedAt: UInt64
    /// Seconds since 1970.
    let created = time(nil)
    let slots: SlotQueue
    var metrics = ServerMetrics()
    private var generator: SplitMix64
    private var responseCount: UInt64 = 0

    init(settings: SimulatedServerSettings, startedAt: UInt64) {
        self.settings = settings
        self.startedAt = startedAt
        slots = SlotQueue(slots: settings.slots)
        generator = SplitMix64(seed: settings.seed)
    }

    /// What the model is doing now.
    func state(now: UInt64) -> SimulatedServerSettings.InitialState {
        let startup = UInt64(settings.startupSeconds * 1e9)
        switch settings.initialState {
        case .running: return now &- startedAt >= startup ? .running : .starting
        case .starting, .queued: return startup > 0 && now &- startedAt >= startup ? .running : settings.initialState
        default: return settings.initialState
        }
    }

    enum Failure { case none, immediate, midStream }

    /// Decides whether the next request fails. Always draws two random numbers, so that the sequence depends only on the seed.
    func drawFailure(streams: Bool) -> Failure {
        let fails = generator.unit() < settings.failureRate
        let late = generator.unit() < 0.5
        return !fails ? .none : late && streams ? .midStream : .immediate
    }

    /// Returns a response id that is unique within this server.
    func nextIdentifier(_ prefix: StaticString) -> String {
        responseCount += 1
        return "\(prefix)-simulated-" + String(Hash.mix(settings.seed &+ UInt64(created) << 20 &+ responseCount), radix: 16)
    }
}

/// A server's slots and the FIFO queue of requests waiting for one.
///
/// Invariant: no slot is free while a request is queued. A released slot goes directly to the first request that is still waiting. The queue is
/// bounded by the connection limit of 10,000.
final class SlotQueue {
    private let slots: Int
    private(set) var running = 0
    private var queue: [OneShotWaiter] = []

    init(slots: Int) {
        precondition(slots > 0, "a server has at least one slot")
        self.slots = slots
    }

    var waiting: Int { queue.count }

    /// Waits for a slot. Returns false if the client disconnects or a day passes; there is then no slot to release.
    func take(for client: RequestCancellation) async -> Bool {
        if running < slots {
            running += 1
            return true
        }
        let waiter = OneShotWaiter()
        queue.append(waiter)
        let outcome = await waiter.wait(for: client, deadline: client.loop.now &+ 86_400_000_000_000)
        if outcome == .granted { return true }
        queue.removeAll { $0 === waiter }
        return false
    }

    func release() {
        precondition(running > 0, "released a slot that was not acquired")
        while !queue.isEmpty {
            if queue.removeFirst().grant() { return }
        }
        running -= 1
    }
}

/// The server's metrics, with vLLM's names and in Prometheus text format.
struct ServerMetrics {
    var promptTokens = 0
    var generationTokens = 0
    var ended: [(reason: String, count: Int)] = ["stop", "length", "abort", "error"].map { ($0, 0) }
    var timeToFirstToken = Histogram(bounds: [0.01, 0.02, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30])
    var latency = Histogram(bounds: [0.1, 0.3, 0.5, 1, 2.5, 5, 10, 30, 60, 120, 300])

    mutating func end(_ reason: String) {
        for index in ended.indices where ended[index].reason == reason { ended[index].count += 1 }
    }

    func text(model: String, running: Int, waiting: Int) -> String {
        let label = "model_name=\"\(prometheusEscaped(model))\""
        var text = ""
        func add(_ name: String, _ kind: String, _ help: String, _ value: Int) {
            text += "# HELP vllm:\(name) \(help)\n# TYPE vllm:\(name) \(kind)\nvllm:\(name){\(label)} \(value)\n"
        }
        add("num_requests_running", "gauge", "Requests that have a slot (simulated).", running)
        add("num_requests_waiting", "gauge", "Requests queued for a slot (simulated).", waiting)
        add("prompt_tokens_total", "counter", "Prompt tokens processed.", promptTokens)
        add("generation_tokens_total", "counter", "Tokens sent or ready to be sent.", generationTokens)
        text += "# HELP vllm:request_success_total Requests ended.\n# TYPE vllm:request_success_total counter\n"
        for (reason, count) in ended {
            text += "vllm:request_success_total{finished_reason=\"\(reason)\",\(label)} \(count)\n"
        }
        text += timeToFirstToken.text("vllm:time_to_first_token_seconds", "Time to first token.", label: label)
        text += latency.text("vllm:e2e_request_latency_seconds", "End-to-end request latency.", label: label)
        return text
    }
}

/// A histogram of durations in seconds, with inclusive upper bounds.
struct Histogram {
    private let bounds: [Double]
    private var counts: [Int]
    private var sum = 0.0

    init(bounds: [Double]) {
        self.bounds = bounds
        counts = Array(repeating: 0, count: bounds.count + 1)
    }

    mutating func add(nanoseconds: UInt64) {
        let seconds = Double(nanoseconds) / 1e9
        counts[bounds.firstIndex { seconds <= $0 } ?? bounds.count] += 1
        sum += seconds
    }

    func text(_ name: String, _ help: String, label: String) -> String {
        var text = "# HELP \(name) \(help)\n# TYPE \(name) histogram\n"
        var total = 0
        for (index, count) in counts.enumerated() {
            total += count
            let bound = index < bounds.count ? "\(bounds[index])" : "+Inf"
            text += "\(name)_bucket{le=\"\(bound)\",\(label)} \(total)\n"
        }
        return text + "\(name)_sum{\(label)} \(sum)\n\(name)_count{\(label)} \(total)\n"
    }
}
