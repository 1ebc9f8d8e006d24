import Testing

@testable import Routing

@Suite struct ResponseTapTests {
    private static let text = String(repeating: #"word \"finish_reason\":\"length\", "#, count: 500)
    private static let chunk = #"data: {"choices":[{"delta":{"content":"word"},"finish_reason":null}]}"# + "\n\n"

    @Test(
        arguments: [
            // llama.cpp: the reason before the text.
            (
                [
                    #"{"choices":[{"finish_reason":"stop","index":0,"message":{"content":"\#(text)"}}],"usage":{"#
                        + #""completion_tokens":812,"prompt_tokens":31,"total_tokens":843},"timings":{"prompt_n":31}}"#
                ], ResponseTap.ReportedUsage(inputTokens: 31, outputTokens: 812, finish: "stop")
            ),
            // vLLM: behind it.
            (
                [
                    #"{"choices":[{"index":0,"message":{"content":"\#(text)"},"finish_reason": "length"}],"usage": {"#
                        + #""prompt_tokens": 5,"completion_tokens": 9}}"#
                ], ResponseTap.ReportedUsage(inputTokens: 5, outputTokens: 9, finish: "length")
            ),
            // A stream whose client did not ask for the counts.
            (
                Array(repeating: chunk, count: 300) + [
                    #"data: {"choices":[{"delta":{},"finish_reason":"tool_calls"}]}"# + "\n\ndata: [DONE]\n\n"
                ], ResponseTap.ReportedUsage(finish: "tool_calls")
            ),
            // Anthropic: the first event has the prompt tokens.
            (
                [
                    "event: message_start\n"
                        + #"data: {"type":"message_start","message":{"usage":{"input_tokens":25,"output_tokens":1}}}"#
                        + "\n\n"
                ] + Array(repeating: chunk, count: 99) + [
                    #"data: {"type":"message_delta","delta":{"stop_reason":"end_turn"},"usage":{"output_tokens":15}}"#
                        + "\n\n"
                ], ResponseTap.ReportedUsage(inputTokens: 25, outputTokens: 15, finish: "end_turn")
            ),
            // Anthropic counts cached tokens apart from the input, and OpenAI within it.
            (
                [#"{"usage":{"input_tokens":40,"cache_read_input_tokens":960,"output_tokens":5}}"#],
                ResponseTap.ReportedUsage(inputTokens: 1000, outputTokens: 5, cachedTokens: 960)
            ),
            (
                [#"{"usage":{"input_tokens":1000,"input_tokens_details":{"cached_tokens":960},"output_tokens":5}}"#],
                ResponseTap.ReportedUsage(inputTokens: 1000, outputTokens: 5, cachedTokens: 960)
            ),
            // A reranker.
            ([#"{"usage":{"total_tokens":4100},"results":[]}"#], ResponseTap.ReportedUsage(inputTokens: 4100)),
            // Values that are not keywords or plausible counts are ignored.
            ([#"{"finish_reason":"the user said so","completion_tokens":99999999999}"#], ResponseTap.ReportedUsage()),
            (
                [#"{"finish_reason":"\#(String(repeating: "a", count: 33))","prompt_tokens":-1}"#],
                ResponseTap.ReportedUsage()
            ),
            (["{}"], ResponseTap.ReportedUsage()),
        ] as [([String], ResponseTap.ReportedUsage)])
    func findsUsageAndFinishReason(parts: [String], reportedUsage: ResponseTap.ReportedUsage) {
        let tap = ResponseTap()
        tap.begin(isEventStream: !parts[0].hasPrefix("{"))
        #expect(!tap.hasResponse)
        for part in parts { Array(part.utf8).withUnsafeBytes { _ = tap.observe($0, now: 1) } }
        #expect(tap.hasResponse && tap.reportedUsage == reportedUsage)
    }

    /// Otherwise another site could use up a user's daily quota with one response.
    @Test func implausibleCountsAreDropped() {
        func reportedUsage(_ input: Int, _ output: Int) -> ResponseTap.ReportedUsage {
            ResponseTap.ReportedUsage(inputTokens: input, outputTokens: output, cachedTokens: 1, finish: "stop").within(
                promptBytes: 2000, responseBytes: 300)
        }
        #expect(reportedUsage(999_999_999, 999_999_999) == ResponseTap.ReportedUsage(finish: "stop"))
        #expect(
            reportedUsage(10, 999_999_999) == ResponseTap.ReportedUsage(inputTokens: 10, cachedTokens: 1, finish: "stop"))
        // Images and reasoning have more tokens than this node sees bytes.
        let long = ResponseTap.ReportedUsage(inputTokens: 130_000, outputTokens: 130_000, cachedTokens: 1, finish: "stop")
        #expect(reportedUsage(130_000, 130_000) == long)
    }

    @Test(
        arguments: [
            (#"{"usage":{"completion_tokens":12,"x":1}}"#, 12), (#"{"usage":{"completion_tokens": 7}}"#, 7),
            (#"{"text":"\"completion_tokens\":99","n":1}"#, nil), (#"{"completion_tokens":"#, nil),
            (#"{"completion_tokens":-4}"#, nil), (#"{"completion_tokens":99999999999999999999}"#, nil), ("", nil),
        ] as [(String, Int?)])
    func lengthComesFromReportedUsage(body: String, tokens: Int?) {
        let tap = ResponseTap()
        Array(body.utf8).withUnsafeBytes { _ = tap.observe($0, now: 1) }
        #expect(tap.reportedUsage.outputTokens == tokens)
    }
}

extension ResponseTapTests {
    /// The input tokens come first, the finish reason with the last text, and the output tokens after it.
    @Test(arguments: [0, 3, 500])
    func aStreamRetainsItsHeadAndLastText(chunks: Int) {
        let tap = ResponseTap()
        for _ in 0..<2 {
            tap.begin(isEventStream: true)
            func see(_ text: String, isText: Bool) {
                Array((text + "\n\n").utf8).withUnsafeBytes {
                    _ = isText ? tap.observe(text: $0, now: 1) : tap.observe($0, now: 1)
                }
            }
            see(#"data: {"message":{"usage":{"input_tokens":25}}}"#, isText: false)
            for number in 0..<chunks { see(Self.chunk + String(repeating: " ", count: number * 37 % 3000), isText: true) }
            see(#"data: {"choices":[{"delta":{"content":"end"},"finish_reason":"length"}]}"#, isText: true)
            see(String(repeating: ":\n\n", count: 400) + #"data: {"usage":{"output_tokens":9}}"#, isText: false)
            #expect(tap.reportedUsage == ResponseTap.ReportedUsage(inputTokens: 25, outputTokens: 9, finish: "length"))
        }
    }
}
