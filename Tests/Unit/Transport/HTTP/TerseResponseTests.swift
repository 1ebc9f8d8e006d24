import Testing

@testable import Transport

/// The size of the shortest heads between nodes, which gossip's traffic estimates rely on.
@Suite struct TerseResponseTests {
    struct Heads: Equatable, Sendable {
        var status: Int
        var request: Int
        var response: Int
        var body: [UInt8]
    }

    /// One exchange, its heads measured at the end that reads them.
    private func exchange(_ count: Int, response: [UInt8], status: Int? = nil) async throws -> Heads? {
        let measured = Counter()
        let servers = try await Servers.start { exchange in
            guard (try? await exchange.readBody(limit: 1 << 20)) != nil else { return }
            for _ in 0..<exchange.request.head.length { measured.increment() }
            await exchange.respondTersely(response, status: status)
        }
        defer { servers.stop() }
        let upstream = servers.upstream()
        let heads: Heads? = await servers.client.run { context in
            do throws(TransportError) {
                let connection = try await context.pool.acquire(upstream, deadline: generousDeadline(context))
                connection.startRequest("POST", "/g", host: "m")
                connection.field("Content-Length", count)
                connection.endFields()
                connection.stream.output.append([UInt8](repeating: 7, count: count))
                try await connection.stream.flush()
                let status = try await connection.readHead(deadline: generousDeadline(context))
                let length = connection.head.length
                var body: [UInt8] = []
                while let part = try await connection.nextBodyPart(deadline: generousDeadline(context)) {
                    body.append(contentsOf: part)
                }
                context.pool.release(connection)
                return Heads(
                    status: status, request: 0, response: length, body: context.pool.idleCount == 1 ? body : [])
            } catch { return nil }
        }
        return heads.map { Heads(status: $0.status, request: measured.count, response: $0.response, body: $0.body) }
    }

    @Test(arguments: [(5, 48), (16, 49), (512, 50), (4096, 51), (99_999, 52)])
    func requestHeadSize(body: Int, head: Int) async throws {
        #expect(try await exchange(body, response: [])?.request == head)
    }

    @Test func anEmptyResponseHasNoLengthAndKeepsTheConnection() async throws {
        let heads = try #require(try await exchange(16, response: []))
        #expect(heads == Heads(status: 204, request: 49, response: 17, body: []))
    }

    @Test(arguments: [(5, 36), (16, 37), (512, 38), (4096, 39)])
    func responseHeadSize(body: Int, head: Int) async throws {
        let bytes = [UInt8](repeating: 9, count: body)
        let heads = try #require(try await exchange(16, response: bytes))
        #expect(heads.response == head && heads.status == 200 && heads.body == bytes)
    }

    @Test func aRefusalSaysOnlyItsStatus() async throws {
        #expect(try await exchange(16, response: [], status: 429)?.response == 36)
    }
}
