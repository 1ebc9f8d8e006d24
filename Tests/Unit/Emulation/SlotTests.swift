import Testing
import Transport

@testable import Emulation

@Suite("Slots of a simulated server", .timeLimit(.minutes(1)))
struct SlotTests {
    static let endless = CompletionTests.prompt(bytes: 4, #","max_tokens":8000,"stream":true"#)

    @Test("requests beyond the slots are queued, and a disconnect frees a slot at once")
    func queueing() async throws {
        let harness = try Harness(
            Harness.settings {
                $0.slots = 2
                $0.timeToFirstTokenSeconds = 3600
            })
        var open: [OpenRequest] = []
        for _ in 0..<5 { open.append(try await harness.begin("/v1/completions", Self.endless)) }
        try await harness.waitUntil(running: 2, waiting: 3)
        // A queued client disconnects.
        await open[3].disconnect(harness)
        try await harness.waitUntil(running: 2, waiting: 2)
        // A running request disconnects before its first token, and the queue advances.
        await open[0].disconnect(harness)
        await open[1].disconnect(harness)
        try await harness.waitUntil(running: 2, waiting: 0)
        await open[2].disconnect(harness)
        await open[4].disconnect(harness)
        try await harness.waitUntil(running: 0, waiting: 0)
        #expect(try await harness.metric("generation_tokens_total") == 0)
        await harness.stop()
    }

    @Test("a disconnect in mid-stream frees the slot and stops generation")
    func midStream() async throws {
        let harness = try Harness(
            Harness.settings {
                $0.slots = 1
                $0.tokensPerSecond = 1
            })
        let request = try await harness.begin("/v1/completions", Self.endless)
        #expect(try await request.status(harness) == 200)
        #expect(try await harness.metric("num_requests_running") == 1)
        await request.disconnect(harness)
        try await harness.waitUntil(running: 0, waiting: 0)
        let metrics = String(decoding: try await harness.get("/metrics").body, as: UTF8.self)
        #expect(metrics.contains(#"request_success_total{finished_reason="abort",model_name="test/model"} 1"#))
        await harness.stop()
    }

    @Test("a client that does not read blocks only its own stream, and its disconnect frees the slot")
    func backPressure() async throws {
        let harness = try Harness(Harness.settings { $0.slots = 1 })
        let body = CompletionTests.prompt(bytes: 4, #","max_tokens":8000,"n":100,"stream":true"#)
        let request = try await harness.begin("/v1/completions", body)
        #expect(try await request.status(harness) == 200)
        try await harness.waitUntil(running: 1, waiting: 0)
        await request.disconnect(harness)
        try await harness.waitUntil(running: 0, waiting: 0)
        #expect(try await harness.metric("generation_tokens_total") < 800_000)
        await harness.stop()
    }

    @Test("all queued requests are served")
    func allServed() async throws {
        let harness = try Harness(
            Harness.settings {
                $0.slots = 2
                $0.tokensPerSecond = 1000
            })
        let statuses = try await withThrowingTaskGroup(of: Int.self) { group in
            for _ in 0..<12 {
                group.addTask { try await harness.post("/v1/completions", CompletionTests.prompt(bytes: 4)).status }
            }
            return try await group.reduce(into: []) { $0.append($1) }
        }
        #expect(statuses == Array(repeating: 200, count: 12))
        #expect(try await harness.metric("generation_tokens_total") == 12 * 32)
        try await harness.waitUntil(running: 0, waiting: 0)
        await harness.stop()
    }

    @Test("stopping the server aborts in-flight requests")
    func stop() async throws {
        let harness = try Harness(Harness.settings { $0.tokensPerSecond = 1 })
        let response = Task { await harness.send("POST", "/v1/completions", Self.endless) }
        try await harness.waitUntil(running: 1, waiting: 0)
        await harness.server.stop()
        await #expect(throws: TransportError.self) { try await response.value.get() }
        harness.client.stop()
    }
}
