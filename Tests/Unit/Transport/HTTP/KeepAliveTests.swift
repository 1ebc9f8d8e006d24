import Glibc
import Testing

@testable import Transport

@Suite struct KeepAliveTests {
    /// All bytes that a server sends for one request.
    ///
    /// - Parameter pause: nanoseconds in which the client reads nothing.
    private func rawResponse(
        pause: UInt64 = 0, _ body: @escaping @Sendable (HTTPExchange) async -> Void
    ) async throws -> String {
        let servers = try await Servers.start(body)
        defer { servers.stop() }
        return await servers.client.run { context in
            guard let stream = try? await connect(context.loop, to: servers.address, deadline: generousDeadline(context))
            else {
                return "no connection"
            }
            defer { stream.close() }
            stream.output.append("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
            try? await stream.flush()
            if pause > 0 { await Alarm(loop: context.loop).sleep(nanoseconds: pause) }
            stream.readDeadline = generousDeadline(context)
            while (try? await stream.fill()) ?? 0 > 0 {}
            return String(decoding: stream.input.readable, as: UTF8.self)
        }
    }

    /// Sleeps in steps, because a delayed loop runs all due timers in one iteration and sends only one keep-alive in each.
    private static func passTime(_ exchange: HTTPExchange) async {
        let alarm = Alarm(loop: exchange.worker.loop)
        for _ in 0..<5 { await alarm.sleep(nanoseconds: 40_000_000) }
    }

    private static let interim = "HTTP/1.1 102 Processing\r\n\r\n"

    @Test func aSlowResponseSendsInterimResponses() async throws {
        let text = try await rawResponse { exchange in
            exchange.startKeepAlives(every: 20_000_000)
            // The head is not committed yet and can still be retracted.
            await Self.passTime(exchange)
            exchange.startResponse(200)
            await Self.passTime(exchange)
            exchange.endFields(.length(2))
            do throws(TransportError) {
                try await exchange.write("ok")
                try await exchange.finishResponse()
            } catch {}
        }
        #expect(text.hasPrefix(Self.interim + Self.interim + Self.interim))
        // Nothing after the head has begun.
        #expect(text.hasSuffix("\r\n\r\nok"))
        var rest = Substring(text)
        while rest.hasPrefix(Self.interim) { rest = rest.dropFirst(Self.interim.count) }
        #expect(rest.hasPrefix("HTTP/1.1 200 OK\r\n"))
    }

    @Test func anIdleStreamSendsCommentsBetweenEvents() async throws {
        let text = try await rawResponse { exchange in
            exchange.startKeepAlives(every: 20_000_000)
            exchange.startResponse(200)
            exchange.endFields(.streamed)
            exchange.respondsWithEvents = true
            do throws(TransportError) {
                try await exchange.write("data: 1\n\n")
                await Self.passTime(exchange)
                try await exchange.write("data: 2\n\n")
                try await exchange.finishResponse()
            } catch {}
        }
        let comment = "3\r\n:\n\n\r\n"
        #expect(text.contains("9\r\ndata: 1\n\n\r\n\(comment)\(comment)"))
        #expect(text.hasSuffix("\(comment)9\r\ndata: 2\n\n\r\n0\r\n\r\n"))
    }

    @Test func aCommittedHeadIsSentWithTheFirstKeepAlive() async throws {
        let text = try await rawResponse { exchange in
            exchange.startKeepAlives(every: 20_000_000)
            exchange.startResponse(200)
            exchange.endFields(.streamed)
            exchange.respondsWithEvents = true
            await Self.passTime(exchange)
            do throws(TransportError) {
                try await exchange.write("data: 1\n\n")
                try await exchange.finishResponse()
            } catch {}
        }
        #expect(text.hasPrefix("HTTP/1.1 200 OK") && text.contains("\r\n\r\n3\r\n:\n\n\r\n"))
        #expect(text.hasSuffix("\r\n9\r\ndata: 1\n\n\r\n0\r\n\r\n"))
    }

    /// No keep-alive may interrupt an event that the client reads slowly. Afterwards they continue.
    @Test func aClientThatReadsSlowlyGetsWholeEvents() async throws {
        let bytes = 16 << 20
        let text = try await rawResponse(pause: 200_000_000) { exchange in
            exchange.startKeepAlives(every: 20_000_000)
            exchange.startResponse(200)
            exchange.endFields(.streamed)
            exchange.respondsWithEvents = true
            let event = UnsafeMutableRawBufferPointer.allocate(byteCount: bytes, alignment: 1)
            defer { event.deallocate() }
            event.initializeMemory(as: UInt8.self, repeating: UInt8(ascii: "x"))
            do throws(TransportError) {
                try await exchange.write(UnsafeRawBufferPointer(event))
                while !exchange.stream.isSocketWritable { await Self.passTime(exchange) }
                await Self.passTime(exchange)
                try await exchange.write("data: 2\n\n")
                try await exchange.finishResponse()
            } catch {}
        }
        let comment = "3\r\n:\n\n\r\n"
        // Searching by characters would take seconds.
        let (start, length) = text.withCString { all in
            let start = strstr(all, "xxxx").map { UnsafePointer($0) - all } ?? 0
            return (start, Int(strspn(all + start, "x")))
        }
        try #require(length == bytes)
        let before = String(decoding: text.utf8.prefix(start), as: UTF8.self)
        let after = String(decoding: text.utf8.dropFirst(start + length), as: UTF8.self)
        #expect(before.hasSuffix("\r\n1000000\r\n"))
        #expect(after.hasPrefix("\r\n\(comment)\(comment)"))
        #expect(after.hasSuffix("\(comment)9\r\ndata: 2\n\n\r\n0\r\n\r\n"))
        #expect(!after.utf8.contains(UInt8(ascii: "x")))
    }

    @Test func aFastResponseHasNoKeepAlives() async throws {
        let text = try await rawResponse { exchange in
            exchange.startKeepAlives(every: 20_000_000_000)
            await exchange.respond(status: 200, contentType: "text/plain", body: "ok")
        }
        #expect(text.hasPrefix("HTTP/1.1 200 OK\r\n"))
    }
}
