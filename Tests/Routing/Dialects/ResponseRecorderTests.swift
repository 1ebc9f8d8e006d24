import Base
import Testing

@testable import Routing

/// What was handed over to be kept.
private final class Kept: Sendable {
    private let responses = Locked<[WireValue]>([])
    let takes: Bool

    init(takes: Bool = true) { self.takes = takes }

    func save(_ response: WireValue) -> Bool {
        responses.withLock { $0.append(response) }
        return takes
    }

    var all: [WireValue] { responses.withLock { $0 } }
}

private func recorder(_ kept: Kept, id: String? = "resp_ours") -> ResponseRecorder {
    ResponseRecorder(id: id, previous: "resp_before") { kept.save($0) }
}

private let whole = #"{"id":"resp_theirs","object":"response","status":"completed","output":[]}"#

@Suite struct ResponseRecorderTests {
    private func pass(_ body: String, _ recorder: ResponseRecorder) async throws -> WireValue {
        var output = recorder.rewrite(body: Array(body.utf8), status: 200)
        await recorder.settle(&output)
        return try WireJSON.parse(output)
    }

    private func pass(events: String, _ recorder: ResponseRecorder) async -> String {
        var output: [UInt8] = []
        Array(events.utf8).withUnsafeBytes { recorder.rewrite(events: $0, into: &output) }
        await recorder.settle(&output)
        return String(decoding: output, as: UTF8.self)
    }

    @Test func aKeptAnswerBearsOurName() async throws {
        let kept = Kept()
        let found = try await pass(whole, recorder(kept))
        #expect(found["id"]?.text == "resp_ours" && found["store"] == .bool(true))
        #expect(found["previous_response_id"]?.text == "resp_before")
        #expect(kept.all == [found])
    }

    @Test func whatIsNotKeptSaysSo() async throws {
        let found = try await pass(whole, recorder(Kept(), id: nil))
        #expect(found["id"]?.text == "resp_theirs" && found["store"] == .bool(false))
        let full = Kept(takes: false)
        #expect(try await pass(whole, recorder(full))["store"] == .bool(false))
        #expect(full.all.count == 1)
    }

    @Test func whatHasFailedIsNotKept() async throws {
        let kept = Kept()
        #expect(try await pass(#"{"object":"response","status":"failed"}"#, recorder(kept))["store"] == .bool(false))
        #expect(kept.all.isEmpty)
    }

    @Test func everyEventBearsOurName() async throws {
        let kept = Kept()
        let recorder = recorder(kept)
        let delta = #"event: response.output_text.delta"# + "\n" + #"data: {"delta":"\"response\":{}"}"# + "\n\n"
        let created = #"data: {"type":"response.created","response":{"id":"resp_theirs","status":"in_progress"}}"# + "\n\n"
        let first = await pass(events: created + delta, recorder)
        #expect(first.hasPrefix("event: response.created\ndata: {") && first.contains(#""id":"resp_ours""#))
        #expect(first.hasSuffix(delta), "byte for byte")
        #expect(kept.all.isEmpty)
        let last = await pass(events: #"data: {"type":"response.completed","response":\#(whole)}"# + "\n\n", recorder)
        #expect(last.hasPrefix("event: response.completed\n") && last.contains(#""store":true"#))
        #expect(kept.all.count == 1)
        #expect(await pass(events: ": a comment\n\n", recorder) == ": a comment\n\n")
    }
}
