import Glibc

/// An inter-process `flock(2)` lock, held for the lifetime of this object. The kernel releases it if the process dies.
package final class FileLock: Sendable {
    private let descriptor: Int32

    private static let retryMilliseconds = 20

    private init(descriptor: Int32) { self.descriptor = descriptor }

    deinit { close(descriptor) }

    /// Acquires the lock, waiting if another process holds it.
    ///
    /// - Parameter held: the error message if the lock is not free within `seconds`, or nil for the default message.
    /// - Throws: a failure with exit code 1 on timeout, or if the file cannot be created.
    package static func take(_ path: String, seconds: Int, held: String? = nil) throws(CommandFailure) -> FileLock {
        let descriptor = open(path, O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW | O_NOCTTY, 0o600)
        guard descriptor >= 0 else {
            throw CommandFailure(exitCode: 1, message: "cannot open \(path): \(String(cString: strerror(errno)))")
        }
        let lock = FileLock(descriptor: descriptor)
        var attempts = max(1, seconds * 1000 / retryMilliseconds)
        while flock(descriptor, LOCK_EX | LOCK_NB) != 0 {
            let reason = errno
            if reason == EINTR { continue }
            attempts -= 1
            guard reason == EWOULDBLOCK else {
                throw CommandFailure(exitCode: 1, message: "cannot lock \(path): \(String(cString: strerror(reason)))")
            }
            guard attempts > 0 else {
                throw CommandFailure(
                    exitCode: 1, message: held ?? "another meshnode command has held \(path) for \(seconds) s")
            }
            usleep(UInt32(retryMilliseconds * 1000))
        }
        return lock
    }

    /// Whether another process currently holds the lock.
    package static func isHeld(_ path: String) -> Bool {
        let descriptor = open(path, O_RDWR | O_CLOEXEC | O_NOFOLLOW | O_NOCTTY)
        guard descriptor >= 0 else { return false }
        defer { close(descriptor) }
        return flock(descriptor, LOCK_EX | LOCK_NB) != 0 && errno == EWOULDBLOCK
    }

    /// Acquires the lock and runs `body` while holding it.
    ///
    /// - Throws: the same errors as `take`.
    package static func holding<Value>(
        _ path: String, seconds: Int, _ body: () throws(CommandFailure) -> Value
    ) throws(CommandFailure) -> Value {
        let lock = try take(path, seconds: seconds)
        defer { withExtendedLifetime(lock) {} }
        return try body()
    }
}
