import Base
import Testing

@testable import Dialects

@Suite struct ChunkReaderTests {
    /// A chunk with the hole `$`.
    private static func chunk(_ delta: String, choice: String = "", top: String = "") -> String {
        #"{"id":"c"\#(top),"choices":[{"index":0,"delta":{\#(delta)}\#(choice)}]}"#
    }

    /// The piece in a chunk that has this in the hole, after one that had a word there.
    private func piece(_ chunk: String, _ filling: String) -> String? {
        let reader = Array(chunk.replacing("$", with: #""first""#).utf8).withUnsafeBytes { ChunkReader().read($0) { _ in } }
        let found = Array(chunk.replacing("$", with: filling).utf8).withUnsafeBytes(reader.piece(in:))
        return found.map { "\($0.kind) \($0.text)" }
    }

    @Test(arguments: [
        (chunk(#""content":$"#), "text"), (chunk(#""role":"assistant","content":"","reasoning":$"#), "thought"),
        (chunk(#""reasoning_content":$,"tool_calls":[]"#, choice: #","logprobs":null"#, top: #","usage":null"#), "thought"),
        (chunk(#""tool_calls":[{"index":2,"function":{"arguments":$}}]"#), "arguments(number: Optional(2))"),
    ])
    func aChunkThatDiffersInItsTextIsRecognized(_ chunk: String, _ kind: String) {
        #expect(piece(chunk, #""\u00e9\"a longer text than the first""#) == "\(kind) é\"a longer text than the first")
    }

    @Test(arguments: ["", "\"", #""""#, "null", #""a","refusal":"b""#, #""a\""#, #""\ud83d""#, "\"a\nb\"", #""a" "#])
    func anythingButOneTextIsLeftToTheParser(_ filling: String) {
        #expect(piece(Self.chunk(#""content":$"#), filling) == nil)
    }

    @Test(arguments: [
        chunk(#""content":$"#, top: #","usage":{}"#), chunk(#""content":$"#, top: #","error":{}"#),
        chunk(#""content":$"#, choice: #","finish_reason":"stop""#), chunk(#""content":$"#, choice: #","logprobs":{}"#),
        chunk(#""content":$"#, choice: #","index":1"#), chunk(#""content":$"#, choice: "},{"),
        chunk(#""content":$,"reasoning":"a""#), chunk(#""content":$,"refusal":"a""#), chunk(#""content":$,"content":"a""#),
        chunk(#""tool_calls":[{"id":"a","function":{"arguments":$}}]"#),
        chunk(#""tool_calls":[{"function":{"name":"f","arguments":$}}]"#),
        chunk(#""tool_calls":[{"function":{"arguments":$}},{}]"#),
    ])
    func aChunkWithMoreThanAPieceIsAlwaysParsed(_ chunk: String) { #expect(piece(chunk, #""second""#) == nil) }
}
