import Testing

@testable import Transport

/// A response that arrives on one loop and leaves on another, with real connections at both ends.
@Suite struct ResponseChannelTests {
    /// Responds with the channel's chunks, or with the error's code.
    static func consume(_ channel: ResponseChannel, _ exchange: HTTPExchange, deadline: UInt64? = nil) async {
        let deadline = deadline ?? exchange.worker.loop.now + 30_000_000_000
        var text = ""
        do throws(TransportError) {
            let head = try await channel.head(for: exchange.cancellation, deadline: deadline)
            text = "\(head.status) "
            var buffer = ByteBuffer()
            while try await channel.take(into: &buffer, for: exchange.cancellation, deadline: deadline) {
                text += String(decoding: buffer.readable, as: UTF8.self)
                buffer.removeAll()
            }
        } catch { text += "\(error.code)" }
        await exchange.respond(status: 200, contentType: "text/plain", body: text)
    }

    private static let head = ResponseChannel.Head(status: 206, contentType: "text/plain")

    @Test func chunksCrossLoopsInOrder() async throws {
        let channel = ResponseChannel()
        let servers = try await Servers.start { await Self.consume(channel, $0) }
        defer { servers.stop() }
        let upstream = servers.upstream()
        async let response = servers.client.run { await fetch($0, upstream) }
        #expect(channel.begin(Self.head))
        #expect(!channel.begin(Self.head), "a response has one head")
        for number in 0..<200 { #expect(channel.offer(Array("\(number),".utf8))) }
        channel.end()
        #expect(!channel.offer([1]), "nothing follows the end")
        let expected = "200 206 " + (0..<200).map { "\($0)," }.joined()
        #expect(await response == expected)
    }

    @Test func anErrorFollowsTheBufferedBytes() async throws {
        let channel = ResponseChannel()
        let servers = try await Servers.start { await Self.consume(channel, $0) }
        defer { servers.stop() }
        let upstream = servers.upstream()
        _ = channel.begin(Self.head)
        _ = channel.offer(Array("some ".utf8))
        channel.end(TransportError(.protocolViolation, "no more"))
        #expect(!channel.end(), "the first end counts")
        #expect(await servers.client.run { await fetch($0, upstream) } == "200 206 some protocolViolation")
    }

    @Test func aDeadlineEndsTheWaitForAHead() async throws {
        let channel = ResponseChannel()
        let servers = try await Servers.start {
            await Self.consume(channel, $0, deadline: $0.worker.loop.now + 20_000_000)
        }
        defer { servers.stop() }
        let upstream = servers.upstream()
        #expect(await servers.client.run { await fetch($0, upstream) } == "200 timedOut")
    }

    @Test func aProducerWaitsForRoomAndIsCancelledWhenAbandoned() async throws {
        let channel = ResponseChannel()
        _ = channel.begin(Self.head)
        let piece = [UInt8](repeating: 65, count: ResponseChannel.maxBufferedBytes)
        #expect(channel.offer(piece))
        let servers = try await Servers.start { exchange in
            let canceller = StreamCanceller(exchange.stream)
            let now = exchange.worker.loop.now
            if exchange.path == "/full" {
                let isFree = await channel.room(for: exchange.cancellation, deadline: now + 20_000_000)
                await exchange.respond(status: 200, contentType: "text/plain", body: "\(isFree)")
            } else {
                channel.onAbandoned { canceller.cut() }
                // Waits for more of the body than comes.
                _ = try? await exchange.nextBodyPart(limit: 100)
                _ = try? await exchange.nextBodyPart(limit: 100)
            }
        }
        defer { servers.stop() }
        let upstream = servers.upstream()
        #expect(await servers.client.run { await fetch($0, upstream, "/full") } == "200 false")
        async let waiting = servers.client.run { context in
            do throws(TransportError) {
                let connection = try await context.pool.acquire(
                    upstream, fresh: true, for: nil, deadline: generousDeadline(context))
                connection.startRequest("POST", "/")
                connection.field("Content-Length", 10)
                connection.endFields()
                connection.stream.output.append("12345")
                try await connection.stream.flush()
                _ = try await connection.readHead(deadline: generousDeadline(context))
                return "answered"
            } catch { return "\(error.code)" }
        }
        channel.abandon()
        #expect(channel.isAbandoned)
        #expect(!channel.offer([1]))
        #expect(await waiting != "answered", "the connection of an abandoned producer must close")
    }
}
