import Base
import Configuration
import OperatingSystem
import Storage
import Transport

extension ResponseStore {
    package static let fileName = "responses.db"

    /// Opens the store for responses that users ask to have stored. Returns nil if it is disabled or cannot be opened.
    package static func open(
        _ configuration: NodeConfiguration, on thread: StorageThread, loop: Loop, log: Logger
    ) -> ResponseStore? {
        guard let limits = configuration.responses.storeLimits else { return nil }
        do throws(StorageError) {
            let opened = try ResponseStore.open(
                configuration.stateDirectory + "/" + fileName, thread: thread, limits: limits, now: wallSeconds())
            if let aside = opened.damagedFile {
                log.warning("the stored responses were damaged; they are set aside as \(aside)")
            }
            ResponseExpiry(opened.store, loop: loop, log: log).start()
            return opened.store
        } catch {
            log.finding(.disabledStore).warning("responses cannot be stored: \(error.message)")
            return nil
        }
    }
}

/// Periodically deletes expired stored responses, even if nobody requests them.
actor ResponseExpiry {
    nonisolated let loop: Loop
    nonisolated var unownedExecutor: UnownedSerialExecutor { loop.asUnownedSerialExecutor() }

    private let store: ResponseStore
    private let log: Logger
    private lazy var alarm = Alarm(loop: loop)

    private static let tickNanoseconds: UInt64 = 600_000_000_000

    init(_ store: ResponseStore, loop: Loop, log: Logger) {
        self.store = store
        self.loop = loop
        self.log = log
    }

    /// Starts the periodic cleanup in the background.
    nonisolated func start() { Task(executorPreference: loop) { await self.run() } }

    private func run() async {
        while true {
            await alarm.sleep(nanoseconds: Self.tickNanoseconds)
            do throws(StorageError) {
                try await store.expire(now: wallSeconds())
            } catch {
                log.finding(.storage).warnThrottled("expired responses", "old responses cannot be deleted: \(error.message)")
            }
        }
    }
}
