import APITypes
import Testing
import Transport

@testable import LocalModels

private func makeBody(_ text: String) -> ByteBuffer {
    var buffer = ByteBuffer()
    buffer.append(Array(text.utf8))
    return buffer
}

@Suite struct BodyRequirementTests {
    private func check(_ route: InferenceRoute, _ text: String) throws(UnmetRequirement) {
        let generated = makeBody(text)
        guard let body = try? route.scan(generated.readable, contentTypes: []) else {
            Issue.record("\(text) is no JSON")
            return
        }
        try route.check(body)
    }

    static let met: [(InferenceRoute, String)] = [
        (.chat, #"{"messages":[]}"#), (.completions, #"{"prompt":""}"#), (.completions, #"{"prompt":[1,2]}"#),
        (.completions, #"{"prompt_embeds":"AAAA"}"#), (.completions, #"{"prompt":null,"prompt_embeds":["AAAA"]}"#),
        (.embeddings, #"{"input":"x"}"#), (.embeddings, #"{"input":["x"]}"#), (.embeddings, #"{"messages":[{}]}"#),
        (.responses, #"{"input":"x"}"#), (.responses, #"{"prompt":{"id":"p"}}"#), (.speech, #"{"input":"x"}"#),
        (.images, #"{"prompt":"x"}"#), (.rerank, "{}"), (.tokenize, "{}"),
    ]
    @Test(arguments: met) func validBodiesPass(_ route: InferenceRoute, _ text: String) throws { try check(route, text) }

    static let unmet: [(InferenceRoute, String, String, Bool)] = [
        (.chat, "{}", "messages", true), (.chat, #"{"messages":null}"#, "messages", true),
        (.chat, #"{"messages":"Hello."}"#, "messages", false), (.chat, #"{"messages":{}}"#, "messages", false),
        (.completions, "{}", "prompt", true), (.completions, #"{"prompt":7}"#, "prompt", false),
        (.completions, #"{"prompt":"x","prompt_embeds":7}"#, "prompt_embeds", false),
        (.embeddings, "{}", "input", true), (.embeddings, #"{"input":{}}"#, "input", false),
        (.responses, #"{"messages":[]}"#, "input", true), (.speech, #"{"input":["x"]}"#, "input", false),
        (.images, #"{"prompt":["x"]}"#, "prompt", false), (.images, "{}", "prompt", true),
    ]
    @Test(arguments: unmet) func invalidBodiesNameTheField(
        _ route: InferenceRoute, _ text: String, _ field: String, _ isMissing: Bool
    ) {
        do throws(UnmetRequirement) {
            try check(route, text)
            Issue.record("accepted")
        } catch {
            #expect(error.field == field && error.isMissing == isMissing && error.message.contains("`\(field)`"))
        }
    }

    @Test func aFormNeedsExactlyOneContentType() {
        let generated = makeBody("--b--")
        let type = "multipart/form-data; boundary=b"
        #expect(throws: Never.self) { try InferenceRoute.transcriptions.scan(generated.readable, contentTypes: [type]) }
        #expect(throws: JSONSyntaxError.self) {
            try InferenceRoute.transcriptions.scan(generated.readable, contentTypes: [type, type])
        }
        #expect(throws: JSONSyntaxError.self) {
            try InferenceRoute.transcriptions.scan(generated.readable, contentTypes: [])
        }
    }
}
