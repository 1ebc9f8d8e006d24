import Logins
import Testing

@testable import Globus

/// A simulated Globus Compute service in virtual time, for testing `ComputeMachine`.
struct VirtualService {
    enum Event {
        case task(ComputeTaskRequest)
        case submitted(UInt64, Result<SubmitReply, CallFailure>)
        case polled(UInt64, Result<[TaskReport], CallFailure>)
        case started(UInt64), ending(UInt64), settled(UInt64), abandoned(UInt64)
        case query
    }

    struct Submit { var at: UInt64, batch: SubmitBatch }
    struct Poll { var at: UInt64, ids: [String] }
    struct Grant { var at: UInt64, query: UInt64 }
    struct Acceptance { var id: String, waited: Double, resubmissions: Int }

    var machine: ComputeMachine
    var now: UInt64 = 1_000_000_000_000
    var submitSeconds = 0.3
    var pollSeconds = 0.2

    /// The failure to return for the nth submit (from 0); nil accepts it.
    var onSubmit: (Int, SubmitBatch) -> CallFailure? = { _, _ in nil }
    /// Changes the response to the nth submit.
    var onReply: (Int, inout SubmitReply) -> Void = { _, _ in }
    /// The failure to return for the nth poll; nil responds normally.
    var onPoll: (Int, [String]) -> CallFailure? = { _, _ in nil }
    /// The state to report for a task, given its id and age in seconds; nil omits it.
    var report: (String, Double) -> TaskReport.State?

    private(set) var events: [(at: UInt64, sequence: Int, event: Event)] = []
    private var sequence = 0
    private(set) var submits: [Submit] = []
    private(set) var polls: [Poll] = []
    private(set) var grants: [Grant] = []
    private(set) var outcomes: [UInt64: [ComputeOutcome]] = [:]
    private(set) var outcomeAt: [UInt64: UInt64] = [:]
    private(set) var accepted: [UInt64: [Acceptance]] = [:]
    private(set) var running: [UInt64] = []
    private(set) var refusals: [ComputeFailure] = []
    private(set) var logs: [String] = []
    private(set) var acceptedAt: [String: UInt64] = [:]
    private var lastID = 0

    init(_ settings: ComputeSettings = ComputeSettings(), seed: UInt64 = 1) {
        machine = ComputeMachine(settings: settings, seed: seed)
        report = { _, age in age >= 5 ? .succeeded("11\n1") : .pending }
    }

    mutating func at(_ seconds: Double, _ event: Event) {
        sequence += 1
        let when = now.adding(seconds: seconds)
        // Sorted so that the next event is last; simultaneous events run in the order they were added.
        var low = 0
        var high = events.count
        while low < high {
            let middle = (low + high) / 2
            if events[middle].at > when { low = middle + 1 } else { high = middle }
        }
        events.insert((when, sequence, event), at: low)
    }

    /// Advances time. Between events the machine is woken only at its `nextTick`.
    mutating func run(seconds: Double) {
        let end = now.adding(seconds: seconds)
        var idle = 0
        while true {
            let next = events.last?.at ?? .max
            let at = max(min(next, machine.nextTick ?? .max), now)
            guard at <= end else { break }
            idle = at == now ? idle + 1 : 0
            #expect(idle < 10_000, "the machine asks to be called without end")
            guard idle < 10_000 else { return }
            now = at
            if next <= now {
                handle(events.removeLast().event)
            } else {
                execute(machine.onTick(now: now))
            }
        }
        now = end
    }

    private mutating func handle(_ event: Event) {
        switch event {
        case .task(let request):
            do throws(ComputeFailure) { execute(try machine.onTaskRequest(request, now: now).1) } catch {
                refusals.append(error)
            }
        case .submitted(let request, .success(let reply)): execute(machine.onSubmitted(request, reply, now: now))
        case .submitted(let request, .failure(let failure)), .polled(let request, .failure(let failure)):
            execute(machine.onFailed(request, failure, now: now))
        case .polled(let request, .success(let reports)): execute(machine.onPolled(request, reports, now: now))
        case .started(let number): execute(machine.onStarted(number, now: now))
        case .ending(let number): execute(machine.onEnding(number, now: now))
        case .settled(let number): execute(machine.onSettled(number, now: now))
        case .abandoned(let number): execute(machine.onAbandoned(number, now: now))
        case .query:
            do throws(ComputeFailure) { execute(try machine.onQuery(now: now).1) } catch { refusals.append(error) }
        }
    }

    private mutating func execute(_ directives: [ComputeDirective]) {
        for directive in directives {
            switch directive {
            case .submit(let request, let batch):
                let index = submits.count
                submits.append(Submit(at: now, batch: batch))
                if let failure = onSubmit(index, batch) {
                    at(submitSeconds, .submitted(request, .failure(failure)))
                } else {
                    var reply = SubmitReply(taskGroup: "group", tasks: [:])
                    for function in batch.functions {
                        reply.tasks[function.function] = function.arguments.map { _ in
                            lastID += 1
                            acceptedAt["t\(lastID)"] = now.adding(seconds: submitSeconds)
                            return "t\(lastID)"
                        }
                    }
                    onReply(index, &reply)
                    at(submitSeconds, .submitted(request, .success(reply)))
                }
            case .poll(let request, let ids):
                let index = polls.count
                polls.append(Poll(at: now, ids: ids))
                if let failure = onPoll(index, ids) {
                    at(pollSeconds, .polled(request, .failure(failure)))
                } else {
                    let reports = ids.compactMap { id in
                        report(id, now.seconds(since: acceptedAt[id] ?? 0)).map { TaskReport(id: id, state: $0) }
                    }
                    at(pollSeconds, .polled(request, .success(reports)))
                }
            case .grant(let query): grants.append(Grant(at: now, query: query))
            case .accepted(let task, let id, let waited, let resubmissions):
                accepted[task, default: []].append(Acceptance(id: id, waited: waited, resubmissions: resubmissions))
            case .running(let task): running.append(task)
            case .finish(let task, let outcome):
                outcomes[task, default: []].append(outcome)
                outcomeAt[task] = now
            case .log(let text): logs.append(text)
            }
        }
    }

    /// The highest number of requests in any ten seconds, both ends included.
    func peakRequests() -> Int {
        let times = (submits.map(\.at) + polls.map(\.at) + grants.map(\.at)).sorted()
        let length = 10.0.nanoseconds
        var peak = 0
        var first = 0
        for (index, time) in times.enumerated() {
            while times[first] + length < time { first += 1 }
            peak = max(peak, index - first + 1)
        }
        return peak
    }

    /// Whether no state of any task remains.
    var isEmpty: Bool {
        machine.tasks.isEmpty && machine.numbersByID.isEmpty && machine.retainedBytes == 0 && machine.queuedCount == 0
            && machine.requests.isEmpty
            && machine.queues.values.allSatisfy { $0.waiting.isEmpty && $0.inFlight == 0 }
            && machine.endpoints.values.allSatisfy { $0.queued == 0 && $0.outstanding == 0 }
    }
}

extension ComputeTaskRequest {
    static func test(
        endpoint: String = "e1", function: String = "f1", arguments: String = "x", config: String? = nil,
        deadlineSeconds: Double = 300
    ) -> ComputeTaskRequest {
        ComputeTaskRequest(
            endpoint: endpoint, function: function, arguments: arguments, endpointConfig: config,
            deadlineSeconds: deadlineSeconds)
    }
}

/// A seeded Poisson process.
struct PoissonArrivals {
    private var jitter: JitterGenerator
    let perSecond: Double
    init(perSecond: Double, seed: UInt64) {
        jitter = JitterGenerator(seed: seed)
        self.perSecond = perSecond
    }

    /// Seconds from now, until `end`.
    mutating func times(until end: Double) -> [Double] {
        var times: [Double] = []
        var at = 0.0
        while true {
            at += -naturalLogarithm(1 - jitter.unit()) / perSecond
            guard at < end else { return times }
            times.append(at)
        }
    }

    mutating func pick(_ count: Int) -> Int { min(Int(jitter.unit() * Double(count)), count - 1) }

    /// To 2^-40: the standard library has none without a C library.
    private func naturalLogarithm(_ value: Double) -> Double {
        var significand = value.significand
        var result = Double(value.exponent)
        var bit = 0.5
        for _ in 0..<40 {
            significand *= significand
            if significand >= 2 {
                significand /= 2
                result += bit
            }
            bit /= 2
        }
        return result * 0.693_147_180_559_945_3
    }
}
