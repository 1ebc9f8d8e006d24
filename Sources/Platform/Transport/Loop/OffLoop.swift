import Base
import Glibc

/// How long work on some bytes may take, which decides where it runs.
public struct WorkSize: Sendable, Comparable {
    /// In bytes of JSON that take as long to parse.
    private let units: Int

    /// Work that reads or copies bytes.
    public static func scanning(_ bytes: Int) -> WorkSize { WorkSize(units: bytes / 8) }
    /// A scan that also records an outline.
    public static func outlining(_ bytes: Int) -> WorkSize { WorkSize(units: bytes / 4) }
    /// Work that builds values from JSON.
    public static func parsing(_ bytes: Int) -> WorkSize { WorkSize(units: bytes) }
    /// Little work that may wait for the disk, as when it loads a library.
    public static let loading = WorkSize(units: maxLoopUnits + 1)

    private static let maxLoopUnits = 128 << 10

    /// Whether the work takes a few milliseconds even for the worst input.
    public var fitsLoop: Bool { units <= Self.maxLoopUnits }
    /// Such work takes one thread at most, so that the others stay free for ordinary requests.
    fileprivate var isHuge: Bool { units > 2 << 20 }

    public static func < (left: WorkSize, right: WorkSize) -> Bool { left.units < right.units }
}

/// Runs a computation: at once if it is small, otherwise on another thread, while the loop serves its other connections.
///
/// - Parameter work: may use only what belongs to the calling task, which waits for it, and what is safe on any thread.
public func offLoop<Value: ~Copyable, Failure>(_ size: WorkSize, _ work: @escaping () throws(Failure) -> Value)
    async throws(Failure) -> Value
{
    if size.fitsLoop { return try work() }
    let job = Job(work)
    await withUnsafeContinuation { continuation in
        WorkThreads.shared.submit(size) {
            job.run()
            continuation.resume()
        }
    }
    return try job.takeResult()
}

/// `@unchecked Sendable`: its task is suspended while another thread uses it.
private final class Job<Value: ~Copyable, Failure: Error>: @unchecked Sendable {
    private let work: () throws(Failure) -> Value
    private var result: Result<Value, Failure>?

    init(_ work: @escaping () throws(Failure) -> Value) { self.work = work }

    func run() {
        do throws(Failure) { result = .success(try work()) } catch { result = .failure(error) }
    }

    func takeResult() throws(Failure) -> Value {
        guard let result = result.take() else { preconditionFailure("the job has not run") }
        return try result.get()
    }
}

/// The threads for work that is too long for a loop. The smallest job runs first. A thread starts when it is first needed, and stays.
final class WorkThreads: Sendable {
    static let shared = WorkThreads(count: max(2, sysconf(Int32(_SC_NPROCESSORS_ONLN)) / 2))

    private struct Entry {
        let size: WorkSize
        let run: @Sendable () -> Void
    }

    private struct State {
        var waiting: [Entry] = []
        var threads = 0
        /// The threads that wait for `wakeUps`, less those that have been woken.
        var sleepers = 0
        var runsHugeJob = false

        mutating func takeNext() -> Entry? {
            guard let index = waiting.indices.min(by: { waiting[$0].size < waiting[$1].size }),
                !(runsHugeJob && waiting[index].size.isHuge)
            else { return nil }
            if waiting[index].size.isHuge { runsHugeJob = true }
            return waiting.remove(at: index)
        }
    }

    private let count: Int
    private let state = Locked(State())

    /// Never freed, because the threads never end.
    private nonisolated(unsafe) let wakeUps = UnsafeMutablePointer<sem_t>.allocate(capacity: 1)

    init(count: Int) {
        self.count = count
        sem_init(wakeUps, 0, 0)
    }

    func submit(_ size: WorkSize, _ run: @escaping @Sendable () -> Void) {
        let runner: Runner = state.withLock { state in
            state.waiting.append(Entry(size: size, run: run))
            if state.sleepers > 0 {
                state.sleepers -= 1
                return .sleeper
            }
            guard state.threads < count else { return .busyThread }
            state.threads += 1
            return .newThread
        }
        switch runner {
        case .busyThread: break
        // Not under the lock, for which the thread would spin at once.
        case .sleeper: sem_post(wakeUps)
        // Holding up a loop is better than losing the request.
        case .newThread: if !startThread(name: "work", serve) { runJobs { $0.threads -= 1 } }
        }
    }

    private enum Runner { case busyThread, sleeper, newThread }

    @Sendable
    private func serve() {
        while true {
            runJobs { $0.sleepers += 1 }
            // A signal interrupts the wait.
            while sem_wait(wakeUps) != 0 {}
        }
    }

    /// - Parameter whenNoneIsLeft: runs under the lock, so that no job is submitted unnoticed.
    private func runJobs(whenNoneIsLeft: (inout State) -> Void) {
        var wasHuge = false
        while true {
            let next = state.withLock { state in
                if wasHuge { state.runsHugeJob = false }
                let entry = state.takeNext()
                if entry == nil { whenNoneIsLeft(&state) }
                return entry
            }
            guard let next else { return }
            next.run()
            wasHuge = next.size.isHuge
        }
    }
}
