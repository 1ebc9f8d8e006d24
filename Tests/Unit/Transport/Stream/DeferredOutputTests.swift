import CLinux
import Glibc
import Testing

@testable import Transport

/// A stream and the raw socket at its other end.
private final class Ends {
    let stream: Stream
    private let far: Int32

    init(_ loop: Loop) throws {
        var sockets: [Int32] = [0, 0]
        try #require(socketpair(AF_UNIX, Int32(SOCK_STREAM.rawValue | SOCK_NONBLOCK.rawValue), 0, &sockets) == 0)
        stream = try #require(Stream(descriptor: sockets[0], loop: loop))
        far = sockets[1]
    }

    deinit {
        stream.close()
        close(far)
    }

    func sendSoon(_ text: String) -> Bool {
        stream.output.append(text)
        return stream.flushSoon()
    }

    func reply(_ text: String) { #expect(write(far, text, text.utf8.count) == text.utf8.count) }

    /// What has arrived at the other end since the last call.
    func received() -> String {
        var (text, buffer) = ("", [UInt8](repeating: 0, count: 65_536))
        while case let count = read(far, &buffer, buffer.count), count > 0 {
            text += String(decoding: buffer[..<count], as: UTF8.self)
        }
        return text
    }
}

private func onLoop(_ body: @Sendable (Loop) async throws -> Void) async throws {
    let worker = try Worker(index: 0)
    worker.start()
    defer { worker.stop() }
    let failure = await worker.run { context -> (any Error)? in
        do { try await body(context.loop) } catch { return error }
        return nil
    }
    if let failure { throw failure }
}

/// Returns after the loop has polled its descriptors again.
private func nextIteration(_ loop: Loop) async { await Alarm(loop: loop).sleep(nanoseconds: 1_000_000) }

@Suite struct DeferredOutputTests {
    @Test func theLoopSendsWhileTheTaskWaitsForSomethingElse() async throws {
        try await onLoop { loop in
            let ends = try Ends(loop)
            #expect(ends.sendSoon("response"))
            #expect(ends.received() == "")
            await nextIteration(loop)
            #expect(ends.received() == "response")
        }
    }

    @Test(arguments: [true, false]) func endingAStreamSendsItFirst(closes: Bool) async throws {
        try await onLoop { loop in
            let ends = try Ends(loop)
            #expect(ends.sendSoon("response"))
            if closes { ends.stream.close() } else { ends.stream.fail(.cancelled) }
            #expect(ends.received() == "response")
        }
    }

    @Test func aReadThatNeedNotWaitSendsItFirst() async throws {
        try await onLoop { loop in
            let ends = try Ends(loop)
            ends.reply("next")
            #expect(ends.sendSoon("response"))
            #expect(try await ends.stream.fill() == 4)
            #expect(ends.received() == "response")
        }
    }

    @Test func aWaitingReadSendsWhatTheSocketDidNotTake() async throws {
        try await onLoop { loop in
            let ends = try Ends(loop)
            let filler = [UInt8](repeating: UInt8(ascii: "."), count: 4096)
            while send(ends.stream.descriptor, filler, filler.count, 0) > 0 {}
            #expect(ends.sendSoon("request"))
            let peer = Peer(ends)
            loop.arm(peer, at: loop.now + 1_000_000)
            ends.stream.readDeadline = loop.now + 60_000_000_000
            #expect(try await ends.stream.fill() == 5)
        }
    }

    /// Reads from time to time, and answers once it has the request.
    private final class Peer: TimerNode {
        let ends: Ends

        init(_ ends: Ends) {
            self.ends = ends
            super.init()
        }

        override func expired() {
            if ends.received().hasSuffix("request") { return ends.reply("reply") }
            ends.stream.loop.arm(self, at: ends.stream.now + 1_000_000)
        }
    }

    @Test func largeOutputIsNotDeferred() async throws {
        try await onLoop { loop in
            let (fitting, larger) = (try Ends(loop), try Ends(loop))
            #expect(fitting.sendSoon(String(repeating: "x", count: Stream.maxDeferredBytes)))
            #expect(!larger.sendSoon(String(repeating: "x", count: Stream.maxDeferredBytes + 1)))
        }
    }

    @Test(arguments: [Loop.maxUnsent - 1, Loop.maxUnsent]) func fewStreamsWaitForOtherJobs(count: Int) async throws {
        try await onLoop { loop in
            let all = try (0..<count).map { _ in try Ends(loop) }
            for ends in all { #expect(ends.sendSoon("x")) }
            await Task.yield()
            #expect(all.count { $0.received() == "x" } == (count == Loop.maxUnsent ? count : 0))
        }
    }
}
