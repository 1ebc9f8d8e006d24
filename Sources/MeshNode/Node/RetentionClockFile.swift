import Base
import CLinux
import Membership
import OperatingSystem
import Transport
import Trust

/// Runs the node's `RetentionClock`, and keeps it across restarts.
final class RetentionClockFile: Sendable {
    private static let name = "clock.json"
    private static let ticksPerSave = 12
    private static let nanosecondsPerSecond: UInt64 = 1_000_000_000

    private let path: String
    private let log: Logger
    /// The clock, and when it was last advanced in monotonic nanoseconds.
    private let state: Locked<(clock: RetentionClock, advancedAt: UInt64)>

    /// Call this before a database is opened, which may delete what has expired.
    init(directory: String, log: Logger) {
        path = "\(directory)/\(Self.name)"
        self.log = log
        let stored = (try? PublicFile.read(path)).flatMap { JSONCoding.decode(RetentionClock.self, $0) }
        // The generation is the time of the last start, also in the state of an earlier release.
        let lastStart = min(GenerationStore.stored(in: directory) ?? .max, wallSeconds())
        let clock = stored.flatMap { $0.isValid ? $0 : nil } ?? RetentionClock(seconds: Int64(clamping: lastStart))
        state = Locked((clock, mesh_monotonic_ns()))
        save()
    }

    func start() {
        Task.detached { [self] in
            var ticks = 0
            while (try? await Task.sleep(for: .seconds(Retention.intervalSeconds))) != nil {
                ticks += 1
                if ticks % Self.ticksPerSave == 0 { _ = await onThread { self.save() } } else { advance() }
            }
        }
    }

    func save() {
        guard let bytes = JSONCoding.encode(advance()) else { return }
        do throws(TrustError) { try SecretFile.write(path, bytes) } catch {
            log.finding(.storage).warnThrottled(
                "clock", "the node's time cannot be saved, so old data is deleted later: \(error)")
        }
    }

    @discardableResult
    private func advance() -> RetentionClock {
        state.withLock { state in
            let elapsedSeconds = (mesh_monotonic_ns() - state.advancedAt) / Self.nanosecondsPerSecond
            state.advancedAt += elapsedSeconds * Self.nanosecondsPerSecond
            state.clock.advance(by: Int64(elapsedSeconds), wallSeconds: Int64(clamping: wallSeconds()))
            Retention.follow(state.clock)
            return state.clock
        }
    }
}
