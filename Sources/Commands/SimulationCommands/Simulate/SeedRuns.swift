import Base
import CLinux
import CommandLine
import Glibc
import Simulation
import Synchronization

/// Runs one scenario with many seeds, on all available cores.
enum SeedRuns {
    private struct State {
        var outcomes: [Outcome?]
        var done = 0
        var failed = 0
    }

    /// - Returns: the outcome of each seed, in seed order.
    static func run(_ scenario: Scenario, _ range: SeedRange) -> [Outcome] {
        let progress = ProgressLine(scenario.name)
        let state = Locked(State(outcomes: Array(repeating: nil, count: range.count)))
        ParallelRunner.work(range.count) { index in
            var run = Run(scenario, seed: range.first + UInt64(index))
            let outcome = run.run()
            state.withLock { state in
                state.outcomes[index] = outcome
                state.done += 1
                if outcome.failure != nil { state.failed += 1 }
                progress.show("\(state.done) of \(range.count) seeds\(state.failed > 0 ? ", \(state.failed) failed" : "")")
            }
        }
        progress.clear()
        return state.withLock { $0.outcomes.compactMap { $0 } }
    }
}

/// Runs a study: every placement strategy with every seed, on all available cores.
enum StudyRuns {
    private struct State {
        var outcomes: [[StudyOutcome?]]
        var done = 0
    }

    static func run(_ study: RoutingStudy, _ range: SeedRange) -> StudyTable {
        let progress = ProgressLine(study.name)
        let runs = study.runs
        let total = runs.count * range.count
        let state = Locked(State(outcomes: runs.map { _ in Array(repeating: nil, count: range.count) }))
        ParallelRunner.work(total) { index in
            let (run, seed) = index.quotientAndRemainder(dividingBy: range.count)
            let outcome = study.run(runs[run], seed: range.first + UInt64(seed))
            state.withLock { state in
                state.outcomes[run][seed] = outcome
                state.done += 1
                progress.show("\(state.done) of \(total) runs")
            }
        }
        progress.clear()
        return StudyTable(study, state.withLock { $0.outcomes.map { $0.compactMap { $0 } } })
    }
}

/// Runs independent jobs in parallel, on all cores available to this process.
final class ParallelRunner: Sendable {
    private static let maximumThreads = 64

    private let count: Int
    private let job: @Sendable (Int) -> Void
    private let next = Atomic<Int>(0)

    /// Runs jobs 0 to `count - 1`, each once, and returns when all are done.
    static func work(_ count: Int, _ job: @escaping @Sendable (Int) -> Void) {
        let runner = ParallelRunner(count, job)
        var threads: [pthread_t] = []
        for _ in 1..<max(1, min(Int(mesh_usable_cores()), maximumThreads, count)) {
            if let thread = runner.startThread() { threads.append(thread) }
        }
        runner.work()
        for thread in threads { pthread_join(thread, nil) }
    }

    private init(_ count: Int, _ job: @escaping @Sendable (Int) -> Void) {
        self.count = count
        self.job = job
    }

    /// Returns nil if no thread can be created; the work then runs on fewer threads.
    private func startThread() -> pthread_t? {
        var thread = pthread_t()
        let argument = Unmanaged.passRetained(self)
        let result = pthread_create(
            &thread, nil,
            { argument in
                guard let argument else { return nil }
                Unmanaged<ParallelRunner>.fromOpaque(argument).takeRetainedValue().work()
                return nil
            }, argument.toOpaque())
        if result == 0 { return thread }
        argument.release()
        return nil
    }

    private func work() {
        while true {
            let index = next.wrappingAdd(1, ordering: .relaxed).oldValue
            guard index < count else { return }
            job(index)
        }
    }
}
