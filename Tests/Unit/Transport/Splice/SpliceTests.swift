import CLinux
import Glibc
import Synchronization
import Testing

@testable import Transport

/// Two connected sockets of this machine: ours on a loop, and the other for the test to use as it likes.
private func pair() throws -> (socket: OwnedSocket, other: Int32) {
    var ends: [Int32] = [0, 0]
    guard socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_NONBLOCK.rawValue), 0, &ends) == 0 else {
        throw TransportError(.system, "no sockets")
    }
    // The far end is used by blocking calls.
    _ = fcntl(ends[1], F_SETFL, 0)
    return (OwnedSocket(descriptor: ends[0], peer: nil), ends[1])
}

private func write(_ descriptor: Int32, _ bytes: [UInt8]) {
    var sent = 0
    while sent < bytes.count {
        let count = bytes.withUnsafeBytes {
            send(descriptor, $0.baseAddress?.advanced(by: sent), bytes.count - sent, Int32(MSG_NOSIGNAL))
        }
        guard count > 0 else { return }
        sent += count
    }
}

private func readAll(_ descriptor: Int32) -> [UInt8] {
    var found: [UInt8] = []
    var piece = [UInt8](repeating: 0, count: 65_536)
    while true {
        let count = recv(descriptor, &piece, piece.count, 0)
        guard count > 0 else { return found }
        found += piece[..<count]
    }
}

/// Runs what blocks on a thread of its own.
private func onThread(_ body: @escaping @Sendable () -> [UInt8]) async -> [UInt8] {
    await withCheckedContinuation { continuation in
        startThread(name: "far") { continuation.resume(returning: body()) }
    }
}

/// Runs a splice in a task that prefers the worker's loop, as `Loop` requires and as a connection's task does. Any other task is suspended
/// at each call, where it can miss a wake-up and then sleeps until the idle limit.
private func runSplice(
    _ left: OwnedSocket, _ right: OwnedSocket, on worker: Worker, idleLimit: UInt64 = 60_000_000_000,
    count: @escaping @Sendable (Int) -> Void = { _ in }
) async -> TransportError? {
    await Task(executorPreference: worker.loop) {
        await worker.run { context in await Splice(left, right, on: context.loop, idleLimit: idleLimit, count: count)?.run()
        }
    }.value
}

/// The bytes 0, `step`, 2 × `step` and so on. They repeat after 256, so they are copied in bulk: tests are not optimized.
private func pattern(step: Int, count: Int) -> [UInt8] {
    var bytes = (0..<256).map { UInt8(truncatingIfNeeded: $0 * step) }
    while bytes.count < count { bytes += bytes }
    return Array(bytes[..<count])
}

private func areEqual(_ a: [UInt8], _ b: [UInt8]) -> Bool { a.count == b.count && memcmp(a, b, a.count) == 0 }

@Suite struct SpliceTests {
    /// Many times what sockets hold, both ways at once, with a reader that begins late: nothing is lost, and ends are passed on.
    @Test func bytesGoBothWaysWithBackPressure() async throws {
        let worker = try Worker(index: 0)
        worker.start()
        defer { worker.stop() }
        let (left, farLeft) = try pair()
        let (right, farRight) = try pair()
        let forward = pattern(step: 7, count: 3_000_000)
        let backward = pattern(step: 13, count: 2_000_000)
        let counted = ByteCounter()
        async let ended = runSplice(left, right, on: worker) { counted.add($0) }
        async let written: [UInt8] = onThread {
            write(farLeft, forward)
            shutdown(farLeft, Int32(SHUT_WR))
            return []
        }
        async let atLeft = onThread { readAll(farLeft) }
        async let atRight = onThread {
            // Write everything first: data that arrives meanwhile must wait without blocking this direction.
            write(farRight, backward)
            shutdown(farRight, Int32(SHUT_WR))
            return readAll(farRight)
        }
        _ = await written
        #expect(areEqual(await atRight, forward))
        #expect(areEqual(await atLeft, backward))
        #expect(await ended == nil)
        #expect(counted.sum == forward.count + backward.count)
        close(farLeft)
        close(farRight)
    }

    @Test func theIdleLimitEndsTheSplice() async throws {
        let worker = try Worker(index: 0)
        worker.start()
        defer { worker.stop() }
        let (left, farLeft) = try pair()
        let (right, farRight) = try pair()
        let failure = await runSplice(left, right, on: worker, idleLimit: 50_000_000)
        #expect(failure?.code == .timedOut)
        #expect(readAll(farLeft).isEmpty)
        #expect(readAll(farRight).isEmpty)
        close(farLeft)
        close(farRight)
    }

    /// Connections relayed for a peer that is no longer trusted end like its direct ones.
    @Test func aRevokedPeerEndsTheSplice() async throws {
        let worker = try Worker(index: 0)
        worker.start()
        defer { worker.stop() }
        let (left, farLeft) = try pair()
        var ends: [Int32] = [0, 0]
        socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_NONBLOCK.rawValue), 0, &ends)
        let right = OwnedSocket(descriptor: ends[0], peer: "mallory")
        async let ended = runSplice(left, right, on: worker)
        let error = TransportError(.revoked, "no longer trusted")
        while await worker.endConnections(error, where: { $0 as? String == "mallory" }) == 0 { await Task.yield() }
        let failure = await ended
        #expect(failure?.code == .revoked)
        close(farLeft)
        close(ends[1])
    }

    @Test func aSocketHasOneOwner() throws {
        let (socket, other) = try pair()
        let taken = try #require(socket.take())
        #expect(socket.take() == nil)
        close(taken)
        close(other)
    }
}

private final class ByteCounter: Sendable {
    private let value = Atomic<Int>(0)
    func add(_ count: Int) { value.add(count, ordering: .relaxed) }
    var sum: Int { value.load(ordering: .sequentiallyConsistent) }
}
