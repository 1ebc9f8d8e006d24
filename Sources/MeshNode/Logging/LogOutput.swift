import Base
import CLinux
import Dispatch
import Glibc
import Transport

/// Standard error. Where a reader could stop reading (a pipe, the journal, a terminal), a thread writes, and lines that find no room in
/// memory are dropped and counted.
final class LogOutput: Sendable {
    static let shared = LogOutput()
    private static let maximumBytes = 1 << 20

    private struct State {
        var chunks: [[UInt8]] = []
        /// Bytes not yet written, including those that the thread has taken.
        var bytes = 0
        var droppedLines = 0
        var hasThread = false
    }

    private let state = Locked(State())
    private let wake = DispatchSemaphore(value: 0)
    private let hasReader: Bool

    private init() {
        var status = stat()
        hasReader = fstat(2, &status) == 0 && [S_IFIFO, S_IFSOCK].contains(status.st_mode & S_IFMT) || isatty(2) == 1
    }

    /// - Returns: how many lines were dropped before these, once there is room to say so.
    func write(_ lines: UnsafeRawBufferPointer) -> Int {
        guard hasReader else {
            Self.writeAll(lines)
            return 0
        }
        let chunk = Array(lines)
        return state.withLock { state in
            if !state.hasThread { state.hasThread = startThread(name: "log") { self.run() } }
            guard state.bytes + chunk.count <= Self.maximumBytes else {
                state.droppedLines += chunk.count { $0 == 10 }
                return 0
            }
            if state.chunks.isEmpty { wake.signal() }
            state.chunks.append(chunk)
            state.bytes += chunk.count
            return state.bytes < Self.maximumBytes / 2 ? exchange(&state.droppedLines, with: 0) : 0
        }
    }

    /// Waits until all is written, for a second at most.
    func flush() {
        let deadline = mesh_monotonic_ns() + 1_000_000_000
        while state.withLock({ $0.bytes > 0 }), mesh_monotonic_ns() < deadline { usleep(1000) }
    }

    private func run() {
        while true {
            wake.wait()
            for chunk in state.withLock({ exchange(&$0.chunks, with: []) }) {
                chunk.withUnsafeBytes(Self.writeAll)
                state.withLock { $0.bytes -= chunk.count }
            }
        }
    }

    private static func writeAll(_ lines: UnsafeRawBufferPointer) {
        var rest = lines
        while !rest.isEmpty {
            let count = Glibc.write(2, rest.baseAddress, rest.count)
            if count < 0, errno == EINTR { continue }
            guard count > 0 else { return }
            rest = UnsafeRawBufferPointer(rebasing: rest[count...])
        }
    }
}
