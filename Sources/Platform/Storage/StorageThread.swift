import Glibc
import Synchronization

/// A thread for blocking disk I/O. It is the executor of the actors that own databases, so that event loops never block on the disk.
///
/// `@unchecked Sendable`: `jobs` is only accessed with `mutex` held. `mutex` and `condition` are allocated in `init` and never moved or freed: a
/// node has at most three such threads, which live as long as the process.
public final class StorageThread: SerialExecutor, @unchecked Sendable {
    private let mutex = UnsafeMutablePointer<pthread_mutex_t>.allocate(capacity: 1)
    private let condition = UnsafeMutablePointer<pthread_cond_t>.allocate(capacity: 1)
    private var jobs: [UnownedJob] = []
    private let isRunning = Atomic<Bool>(false)

    public init() {
        pthread_mutex_init(mutex, nil)
        pthread_cond_init(condition, nil)
    }

    /// Starts the thread.
    ///
    /// - Throws: `.library` if the thread cannot be created.
    public func start() throws(StorageError) {
        guard !isRunning.exchange(true, ordering: .relaxed) else { return }
        var thread = pthread_t()
        let argument = Unmanaged.passRetained(self)
        let result = pthread_create(
            &thread, nil,
            { argument in
                guard let argument else { return nil }
                Unmanaged<StorageThread>.fromOpaque(argument).takeRetainedValue().run()
                return nil
            }, argument.toOpaque())
        guard result == 0 else {
            argument.release()
            throw StorageError(.library, "cannot start the database thread: \(String(cString: strerror(result)))")
        }
        pthread_detach(thread)
    }

    public func enqueue(_ job: consuming ExecutorJob) {
        let unowned = UnownedJob(job)
        pthread_mutex_lock(mutex)
        jobs.append(unowned)
        pthread_mutex_unlock(mutex)
        pthread_cond_signal(condition)
    }

    private func run() {
        while true {
            pthread_mutex_lock(mutex)
            while jobs.isEmpty { pthread_cond_wait(condition, mutex) }
            let batch = jobs
            jobs.removeAll(keepingCapacity: true)
            pthread_mutex_unlock(mutex)
            for job in batch { job.runSynchronously(on: asUnownedSerialExecutor()) }
        }
    }
}
