import Base
import Glibc

/// How long work on some bytes may take, which decides where it runs.
public struct WorkSize: Sendable, Comparable {
    /// In bytes of JSON that take as long to parse.
    private let units: Int

    /// Work that reads or copies bytes.
    public static func scanning(_ bytes: Int) -> WorkSize { WorkSize(units: bytes / 8) }
    /// Work that builds values from JSON.
    public static func parsing(_ bytes: Int) -> WorkSize { WorkSize(units: bytes) }

    /// Whether the work takes a few milliseconds even for the worst input.
    public var fitsLoop: Bool { units <= 128 << 10 }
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

/// The threads for work that is too long for a loop. The smallest job runs first, and a thread ends when it finds none.
final class WorkThreads: Sendable {
    static let shared = WorkThreads(count: max(2, sysconf(Int32(_SC_NPROCESSORS_ONLN)) / 2))

    private struct Entry {
        let size: WorkSize
        let run: @Sendable () -> Void
    }

    private struct State {
        var waiting: [Entry] = []
        var threads = 0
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

    init(count: Int) { self.count = count }

    func submit(_ size: WorkSize, _ run: @escaping @Sendable () -> Void) {
        let needsThread = state.withLock { state in
            state.waiting.append(Entry(size: size, run: run))
            guard state.threads < count else { return false }
            state.threads += 1
            return true
        }
        // Holding up a loop is better than losing the request.
        if needsThread, !startThread(name: "work", runJobs) { runJobs() }
    }

    @Sendable
    private func runJobs() {
        var wasHuge = false
        while let entry = next(afterHugeJob: wasHuge) {
            entry.run()
            wasHuge = entry.size.isHuge
        }
    }

    private func next(afterHugeJob: Bool) -> Entry? {
        state.withLock { state in
            if afterHugeJob { state.runsHugeJob = false }
            let entry = state.takeNext()
            if entry == nil { state.threads -= 1 }
            return entry
        }
    }
}
