import Base
import Testing

@testable import APITypes
@testable import Routing

@Suite struct RequestParametersTests {
    private func parameters(_ body: String) -> RequestParameters? {
        Array(body.utf8).withUnsafeBytes { RequestParameters(body: $0) }
    }

    /// As Python computes it: `hashlib.sha256(json.dumps(parameters, sort_keys=True, separators=(",", ":")).encode())`.
    @Test func theDigestMatchesPython() throws {
        let found = try #require(
            parameters(
                #"{"model":"m", "temperature": 0.70, "messages":[{"role":"user","content":"Hi"}], "seed":42,"stream":true,"#
                    + #""stop":["\n","é"],"response_format":{"type":"json_object", "a":1.0},"top_p":1,"user":"alice"}"#))
        #expect(found.sha256 == "70ff9697fb7a795f221acee3347b524964bfb948d90aed1cf9c533708734b8fd")
        #expect(found.settings.compactMap(\.key.text) == ["seed", "temperature", "top_p"])
        #expect(found.settings.compactMap(\.value.number) == [42, 0.7, 1])
    }

    /// The prompt, user and streaming options do not change the digest.
    @Test(arguments: [
        #"{"model":"other","prompt":"secret"}"#, #"{"messages":[{"content":"secret"}],"stream":true}"#,
        #"{"input":["secret"],"instructions":"secret","metadata":{"a":"secret"}}"#,
        #"{"\u0073ystem":"secret","tools":[{"function":{"description":"secret"}}],"safety_identifier":"alice"}"#,
        #"{"query":"secret","documents":["secret"],"stream_options":{"include_usage":true}}"#, "{}",
    ])
    func theDigestExcludesThePrompt(body: String) {
        #expect(parameters(body)?.sha256 == "44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a")
    }

    @Test func onlyNumericAndBooleanSettingsAreDisclosed() {
        let texts = parameters(#"{"seed":"my own words","temperature":[1],"n":2,"top_k":null,"logprobs":true}"#)
        #expect(texts?.settings.compactMap(\.key.text) == ["n", "logprobs"])
        #expect(parameters("[]") == nil && parameters("") == nil && parameters("{") == nil)
        let long = String(repeating: "a", count: 70_000)
        #expect(parameters(#"{"stop":"\#(long)"}"#) == nil, "too long for a record")
        #expect(parameters(#"{"messages":"\#(long)"}"#) != nil)
    }
}
