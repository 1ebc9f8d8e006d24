import Base
import Testing

@testable import Dialects

/// Collects the stored responses.
private final class Store: Sendable {
    private let responses = Locked<[WireValue]>([])
    let succeeds: Bool

    init(succeeds: Bool = true) { self.succeeds = succeeds }

    func save(_ response: WireValue) -> Bool {
        responses.withLock { $0.append(response) }
        return succeeds
    }

    var all: [WireValue] { responses.withLock { $0 } }
}

private func recorder(_ store: Store, id: String? = "resp_ours") -> ResponseRecorder {
    ResponseRecorder(id: id, previous: "resp_before") { store.save((try? WireJSON.parse(Array($0))) ?? .null) }
}

private let completed = #"{"id":"resp_theirs","object":"response","status":"completed","output":[]}"#

@Suite struct ResponseRecorderTests {
    private func pass(_ body: String, _ recorder: ResponseRecorder) async throws -> WireValue {
        var output = recorder.rewrite(body: Array(body.utf8), status: 200)
        await recorder.finishPendingWork(&output)
        return try WireJSON.parse(output)
    }

    private func pass(events: String, _ recorder: ResponseRecorder) async -> String {
        var output: [UInt8] = []
        Array(events.utf8).withUnsafeBytes { recorder.rewrite(events: $0, into: &output) }
        await recorder.finishPendingWork(&output)
        return String(decoding: output, as: UTF8.self)
    }

    @Test func aStoredResponseGetsOurID() async throws {
        let store = Store()
        let found = try await pass(completed, recorder(store))
        #expect(found["id"]?.text == "resp_ours" && found["store"] == .bool(true))
        #expect(found["previous_response_id"]?.text == "resp_before")
        #expect(store.all == [found])
    }

    @Test func anUnstoredResponseHasStoreFalse() async throws {
        let found = try await pass(completed, recorder(Store(), id: nil))
        #expect(found["id"]?.text == "resp_theirs" && found["store"] == .bool(false))
        let full = Store(succeeds: false)
        #expect(try await pass(completed, recorder(full))["store"] == .bool(false))
        #expect(full.all.count == 1)
    }

    @Test func aFailedResponseIsNotStored() async throws {
        let store = Store()
        #expect(try await pass(#"{"object":"response","status":"failed"}"#, recorder(store))["store"] == .bool(false))
        #expect(store.all.isEmpty)
    }

    @Test func everyResponseEventGetsOurID() async throws {
        let store = Store()
        let recorder = recorder(store)
        let delta = #"event: response.output_text.delta"# + "\n" + #"data: {"delta":"\"response\":{}"}"# + "\n\n"
        let created =
            "event: response.created\n"
            + #"data: {"type":"response.created","response":{"id":"resp_theirs","status":"in_progress"}}"# + "\n\n"
        let first = await pass(events: created + delta, recorder)
        #expect(first.hasPrefix("event: response.created\ndata: {") && first.contains(#""id":"resp_ours""#))
        #expect(first.hasSuffix(delta), "byte for byte")
        #expect(store.all.isEmpty)
        let last = await pass(events: #"data: {"type":"response.completed","response":\#(completed)}"# + "\n\n", recorder)
        #expect(last.contains(#""store":true"#))
        #expect(store.all.count == 1)
        #expect(await pass(events: ": a comment\n\n", recorder) == ": a comment\n\n")
    }
}
