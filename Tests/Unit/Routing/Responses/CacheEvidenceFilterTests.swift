import Testing

@testable import Routing

@Suite struct CacheEvidenceFilterTests {
    private static func relayed(_ text: String, partBytes: Int, isText: Bool = false) -> String {
        let tap = ResponseTap()
        tap.begin(isEventStream: !text.hasPrefix("{"), hidesCache: true)
        if isText { Array(":\n\n".utf8).withUnsafeBytes { _ = tap.observe($0, now: 1) } }
        var output: [UInt8] = []
        let bytes = Array(text.utf8)
        for start in stride(from: 0, to: bytes.count, by: partBytes) {
            bytes[start...].prefix(partBytes).withUnsafeBytes {
                output += isText ? tap.observe(text: $0, now: 1) : tap.observe($0, now: 1)
            }
        }
        #expect(tap.reportedUsage.cachedTokens == nil)
        return String(decoding: output, as: UTF8.self)
    }

    @Test(arguments: [
        (
            #"{"usage":{"prompt_tokens":9,"prompt_tokens_details":{"cached_tokens":8}},"id":"a","timings":{"cache_n":8}}"#,
            #"{"usage":{"prompt_tokens":9,"prompt_tokens_details":{}},"id":"a"}"#
        ),
        (#"{"timings":{"a":["},"]}, "tokens_cached":8, "id": "a"}"#, #"{ "id": "a"}"#),
        (
            #"{"usage": {"prompt_cache_hit_tokens":8,"cost":0.1,"prompt_time":2,"total_tokens":9}}"#,
            #"{"usage":{"total_tokens":9}}"#
        ),
        (
            #"{"usage":{"input_tokens":9,"input_tokens_details":{"cached_tokens":8}}}"#,
            #"{"usage":{"input_tokens":9,"input_tokens_details":{"cached_tokens":0}}}"#
        ),
        (
            "event: message_start\r\n"
                + #"data: {"message":{"usage":{"input_tokens":1,"cache_read_input_tokens":8}},"type":"a"}"# + "\r\n\r\n",
            "event: message_start\r\n" + #"data: {"message":{"usage":{"input_tokens":9}},"type":"a"}"# + "\r\n\r\n"
        ),
        (
            "data: {\"usage\":{\"cached_tokens\":8,\ndata: \"total_tokens\":9}}\n\n",
            "data: {\"usage\":{\"total_tokens\":9}}\n\n"
        ),
        // An event that is no JSON does not hide the next.
        ("data: {\"a\":[\"\n\ndata: {\"timings\":1}\n\n", "data: {\"a\":[\"\n\ndata: {}\n\n"),
    ])
    func evidenceIsRemoved(_ sent: String, _ relayed: String) {
        for partBytes in [1, 7, 1000] { #expect(Self.relayed(sent, partBytes: partBytes) == relayed) }
    }

    @Test(arguments: [
        #"{ "usage" : { "prompt_tokens" : 9, "other": 1.50 } , "text":"\",\"timings\":{\\" }"#, "{}", #"{"usage":null}"#,
        #"{"metadata":{"timings":1,"usage":{"cached_tokens":8}},"message":{"stats":1}}"#,
        #"{"\#(String(repeating: "n", count: 300))":[{},[]],"b":1}"#, ": it's \"so\n\ndata: [DONE]\n\n",
    ])
    func allElsePassesByteForByte(_ sent: String) {
        for partBytes in [1, 7, 1000] { #expect(Self.relayed(sent, partBytes: partBytes) == sent) }
    }

    @Test(arguments: [(#","timings":{"cache_n":8}"#, ""), (#","usage":{"cached_tokens":8}"#, #","usage":{}"#)])
    func anEventWithTextLosesItToo(_ sent: String, _ relayed: String) {
        func event(_ more: String) -> String { #"data: {"choices":[{"delta":{"content":"a"}}]\#(more)}"# + "\n\n" }
        #expect(Self.relayed(event(sent), partBytes: 1000, isText: true) == event(relayed))
    }
}
