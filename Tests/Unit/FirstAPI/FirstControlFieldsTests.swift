import APITypes
import Dialects
import LocalModels
import Testing
import Transport

@testable import API
@testable import FirstAPI

@Suite struct FirstControlFieldsTests {
    private func control(_ body: String, _ route: InferenceRoute) throws -> FirstControlFields {
        try Array(body.utf8).withUnsafeBytes { try FirstControlFields($0, route) }
    }

    @Test func theErrorBodyMatchesFIRST() throws {
        let refusal = try #require(try control(#"{"model":"m"}"#, .chat).refusal)
        #expect(refusal.status == 422)
        #expect(
            refusal.body(.first)
                == #"{"error":{"code":"invalid_request","message":"Invalid FIRST control fields.","info":{"errors":[{"field":"messages","message":"Field required","type":"missing"}]}}}"#
        )
    }

    @Test func reservedNamesAreRejectedOnlyAtTheTopLevel() throws {
        let reserved = #"{"model":"m","messages":[],"stream_task_id":1,"\u0061pi_port":2}"#
        #expect(
            try control(reserved, .chat).refusal?.body(.first)
                == #"{"error":{"code":"invalid_request","message":"FIRST-reserved request fields are not accepted.","info":{"fields":["api_port","stream_task_id"]}}}"#
        )
        #expect(try control(#"{"model":"m","messages":[],"x":{"api_port":1}}"#, .chat).refusal == nil)
    }

    static let bodies: [(InferenceRoute, String, [String])] = [
        (.chat, #"{"model":"m","messages":[{}],"top_k":5,"stream":null}"#, []),
        (.chat, #"{"messages":[]}"#, ["model missing"]),
        (.chat, #"{"model":"","messages":[]}"#, ["model string_too_short"]),
        (
            .chat, #"{"model":7,"stream":"yes","messages":"hi"}"#,
            ["model string_type", "stream bool_type", "messages list_type"]
        ),
        (.messages, #"{"model":"m","messages":[{},"x","y"]}"#, ["messages.1 dict_type"]),
        (.completions, #"{"model":"m","prompt":[1,2]}"#, []),
        (.completions, #"{"model":"m","prompt":null}"#, ["prompt list_type"]),
        (.embeddings, #"{"model":"m","input":"x","stream":false}"#, []),
        (.embeddings, #"{"model":"m","input":"x","stream":true}"#, ["stream literal_error"]),
        (.responses, #"{"model":"m","input":"x","stream":true}"#, []),
        (.responses, #"{"model":"m","input":[1]}"#, ["input.0 dict_type"]),
        (.rerank, #"{"model":"m"}"#, []),
    ]

    @Test(arguments: bodies)
    func faults(_ route: InferenceRoute, _ body: String, _ expected: [String]) throws {
        #expect(try control(body, route).faults.map { "\($0.field) \($0.type)" } == expected)
    }

    @Test func throwsIfTheBodyIsNotAnObject() {
        for body in ["", "[]", "{", #"{"model":"m""#] {
            #expect(throws: JSONSyntaxError.self) { try control(body, .chat) }
        }
    }

    @Test func readsModelAndStream() throws {
        let streamed = try control(#"{"model":"a\/b","messages":[],"stream":true}"#, .chat)
        #expect(streamed.model == "a/b" && streamed.isStream)
        #expect(try !control(#"{"model":"m","messages":[],"stream":false}"#, .chat).isStream)
    }
}
