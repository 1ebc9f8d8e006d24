import Routing
import Testing
import Transport

@testable import Selection

@Suite struct AffinityKeyTests {
    private func key(_ json: String, model: String = "m") throws -> UInt64 {
        try Array(json.utf8).withUnsafeBytes { bytes in AffinityKey.of(try InferenceBody.scan(bytes), bytes, model: model) }
    }

    private func chat(_ messages: String, more: String = "") -> String {
        #"{"model":"m","messages":[\#(messages)]\#(more)}"#
    }

    private let system = #"{"role":"system","content":"You help."}"#
    private let question = #"{"role":"user","content":"What is a \"user\"?"}"#
    private let answer = #"{"role":"assistant","content":"Somebody."}"#

    @Test func turnsOfOneConversationShareAKey() throws {
        let first = try key(chat("\(system),\(question)"))
        #expect(try key(chat("\(system),\(question),\(answer),\(question)")) == first)
        #expect(try key(chat("\(system),\(question)", more: #","temperature":1"#)) == first)
        #expect(try key(chat("\(question),\(answer)")) != first)
        #expect(try key(chat(#"\#(system),{"role":"user","content":"Another."}"#)) != first)
        #expect(try key(chat("\(system),\(question)"), model: "other") != first)
    }

    @Test func theCallersKeyTakesPrecedenceOverThePrompt() throws {
        let named = try key(chat(question, more: #","prompt_cache_key":"k1","user":"u""#))
        #expect(try key(chat(answer, more: #","prompt_cache_key":"k1""#)) == named)
        #expect(try key(chat(question, more: #","prompt_cache_key":"k2""#)) != named)
        let user = try key(chat(question, more: #","user":"u""#))
        #expect(try key(chat(answer, more: #","user":"u""#)) == user && user != named)
    }

    @Test(arguments: [
        #"{"model":"m"}"#, #"{"model":"m","messages":[]}"#, #"{"model":"m","prompt":""}"#, #"{"model":"m","messages":null}"#,
        #"{"model":"m","messages":[[[{"role":"user"}]]]}"#, #"{"model":"m","messages":["\\"]}"#,
    ]) func unusualPromptsDoNotCrash(json: String) throws { _ = try key(json) }

    @Test func onlyABoundedPrefixIsHashed() throws {
        let long = String(repeating: "a", count: 100_000)
        let first = #"{"role":"user","content":"\#(long)"}"#
        #expect(try key(chat(first)) == key(chat("\(first),\(answer)")))
        let prompt = try key(#"{"model":"m","prompt":"\#(long)b"}"#)
        #expect(try key(#"{"model":"m","prompt":"\#(long)c"}"#) == prompt)
    }
}
