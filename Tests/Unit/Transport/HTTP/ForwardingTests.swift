import Testing

@testable import Transport

/// Takes pieces until one holds a `!`, and is blocked by one that holds a `?`.
private final class Collector: BodyForwarder {
    var nextDeadline: UInt64
    var taken = ""
    /// Called after each piece that was taken.
    var onPiece: () -> Void = {}

    init(deadline: UInt64) { nextDeadline = deadline }

    func forward(_ part: UnsafeRawBufferPointer) -> Forwarding {
        let text = String(decoding: part, as: UTF8.self)
        if text.contains("!") { return .declined }
        taken += "[\(text)]"
        onPiece()
        return text.contains("?") ? .blocked : .done
    }
}

@Suite struct ForwardingTests {
    /// What the forwarder takes of a chunked response, and what `nextBodyPart` gives after it.
    ///
    /// - Parameter writes: the server sends each after the forwarder has taken the one before it; an empty one closes the connection.
    private func receive(_ writes: [String], waitNanoseconds: UInt64 = 30_000_000_000) async throws -> String {
        let taken = Counter()
        let servers = try await Servers.start { exchange in
            let alarm = Alarm(loop: exchange.worker.loop)
            exchange.startResponse(200)
            exchange.endFields(.streamed)
            for (index, text) in writes.enumerated() {
                while taken.count < index { await alarm.sleep(nanoseconds: 1_000_000) }
                if text.isEmpty { return }
                exchange.stream.output.append(text)
                try? await exchange.flush()
            }
            while !exchange.clientIsGone { await alarm.sleep(nanoseconds: 1_000_000) }
        }
        defer { servers.stop() }
        let upstream = servers.upstream()
        return await servers.client.run { context in
            let collector = Collector(deadline: generousDeadline(context))
            collector.onPiece = { [unowned collector] in
                collector.nextDeadline = context.loop.now + waitNanoseconds
                taken.increment()
            }
            do throws(TransportError) {
                let connection = try await context.pool.acquire(upstream)
                defer { connection.stream.close() }
                connection.startRequest("GET", "/")
                connection.endFields()
                try await connection.stream.flush()
                _ = try await connection.readHead(deadline: generousDeadline(context))
                await connection.forward(to: collector)
                let part = try await connection.nextBodyPart(deadline: generousDeadline(context))
                return "\(collector.taken) \(part.map { String(decoding: $0, as: UTF8.self) } ?? "end")"
            } catch { return "\(collector.taken) \(error.code)" }
        }
    }

    @Test(arguments: [
        (["1\r\na\r\n", "1\r\nb\r\n", "0\r\n\r\n"], "[a][b] end"),
        (["1\r\na\r\n2\r\nbc\r\n1;x=y\r\nd\r\n0\r\n\r\n"], "[abcd] end"),
        (["3\r\na", "bc\r\n1\r", "\nd\r\n0\r\n\r\n"], "[a][bc][d] end"),
        (["1\r\na\r\n", "2\r\nb!\r\n"], "[a] b!"),
        (["1\r\n?\r\n", "1\r\nb\r\n"], "[?] b"),
        (["1\r\na\r\n", ""], "[a] connectionLost"),
        (["1\r\na\r\n1\r\nbz"], "[a] protocolViolation"),
    ])
    func theTaskContinuesWhereTheForwarderStops(writes: [String], expected: String) async throws {
        #expect(try await receive(writes) == expected)
    }

    @Test func aLateChunkTimesOut() async throws {
        #expect(try await receive(["1\r\na\r\n"], waitNanoseconds: 0) == "[a] timedOut")
    }

    @Test func aWaitingConnectionHoldsNoMemory() async throws {
        let servers = try await Servers.start { await $0.respond(status: 200, contentType: "text/plain", body: "ok") }
        defer { servers.stop() }
        let upstreams = (0..<20).map { _ in servers.upstream() }
        let (idle, blocks) = await servers.client.run { context in
            for upstream in upstreams { _ = await fetch(context, upstream) }
            return (context.pool.idleCount, BlockCache.count)
        }
        // All connections have used the same block in turn.
        #expect(idle == 20 && blocks == 1)
    }

    @Test func freeBlocksHaveALimit() {
        let blocks = (0..<BlockCache.limit + 10).map { _ in BlockCache.take() }
        for block in blocks { BlockCache.release(block) }
        #expect(BlockCache.count == BlockCache.limit)
    }
}
