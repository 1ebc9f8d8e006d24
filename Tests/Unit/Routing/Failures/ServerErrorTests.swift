import Dialects
import Testing

@testable import Routing

private let toolChoice = #""auto" tool choice requires --enable-auto-tool-choice and --tool-call-parser to be set"#

/// The messages are those of vLLM 0.32, Ollama 0.24 and LiteLLM 1.103.
@Test(
    arguments: [
        (400, toolChoice, .lacksTools),
        (400, #"tool_choice=function "f" requires --tool-call-parser to be set"#, .lacksTools),
        (404, "The model `nope` does not exist. Valid aliases: smol.", .lacksModel),
        (404, "model 'nope' not found", .lacksModel),
        (400, "/chat/completions: Invalid model name passed in model=nope.", .lacksModel),
        (400, "max_tokens=32000 cannot be greater than max_model_len=2048.", .promptTooLong),
        (404, "Response with id 'resp_1' not found.", .badRequest),
        // What a user has written must not take a capability or a model from all others.
        (400, "1 validation error: {'input': '\(toolChoice)'}", .badRequest),
        (400, "1 validation error: {'input': 'The model `m` does not exist.'}", .badRequest),
        (400, "Unknown role: Invalid model name passed in model=m", .badRequest),
        (500, "The model `m` does not exist.", .broken), (503, "loading", .busy),
    ] as [(Int, String, ServerError.Cause)])
func theCauseOfAnErrorIsInItsStatusAndWords(status: Int, message: String, cause: ServerError.Cause) {
    #expect(
        ServerError(status: status, body: Array(openAIError(message: message, type: "t", code: nil).utf8)).cause == cause)
}

private func fault(_ data: String) -> StreamFault? {
    Array("data: {\"choices\":[]}\n\ndata: \(data)\n\n".utf8).withUnsafeBytes { StreamFault.first(in: $0)?.fault }
}

@Test(
    arguments: [
        (#"{"error": {"message": "m", "type": "BadRequestError", "code": 400}}"#, "upstream_refused", 400, []),
        (#"{"error": {"message": "m", "type": "InternalServerError", "code": 500}}"#, "upstream_error", 500, []),
        (#"{"object":"error","message":"m","code":429}"#, "upstream_error", 429, []),
        (#"{"error":"m"}"#, "upstream_error", 500, []),
        (#"{"type":"error","error":{"type":"internal_error","message":"m"}}"#, "upstream_error", 500, []),
        (#"{"type":"error","error":{"type":"invalid_request_error","message":"m"}}"#, "upstream_refused", 400, []),
        (#"{"type":"error","code":"server_error","message":"m"}"#, "upstream_error", 500, []),
        (
            #"{"type":"response.failed","response":{"error":{"code":"server_error","message":"m","reason":"upstream_lost"}}}"#,
            "upstream_lost", 500, [.responses]
        ),
        (
            #"{"error":{"message":"m","type":"mesh_stream_interrupted","code":"upstream_stalled"}}"#, "upstream_stalled",
            502,
            [.openAI, .first]
        ),
    ] as [(String, String, Int, [Dialect])])
func errorEventsOfEveryDialectAreFaults(data: String, code: String, status: Int, ends: [Dialect]) throws {
    let found = try #require(fault(data))
    #expect(found.code == code && found.status == status && found.words == "m" && found.endsStreamIn == ends)
}

@Test(arguments: [
    #"{"error":null,"choices":[]}"#, #"{"choices":[{"delta":{"content":"error"}}]}"#,
    #"{"type":"response.created","response":{"error":null,"metadata":{"error":"x"}}}"#,
])
func otherEventsAreNoFaults(data: String) { #expect(fault(data) == nil) }

@Test func aBreakThatANodeReportedIsSaidOnce() {
    let first = StreamBreak(code: "upstream_lost", message: "reset: by peer", site: "c")
    let reported = StreamFault(code: first.code, message: "", words: first.sentence(in: .openAI))
    #expect(StreamBreak(reported, site: "c").sentence(in: .openAI) == first.sentence(in: .openAI))
}

@Test(arguments: [
    #"{"error":{"message":"SECRET","code":"SECRET","type":"SECRET","param":"SECRET","reason":"SECRET"}}"#,
    #"{"error":{"message":"SECRET","type":"mesh_stream_interrupted","code":"SECRET"}}"#, #"{"error":"SECRET"}"#,
])
func aBreakShowsNoWordOfItsServer(data: String) throws {
    let broken = StreamBreak(try #require(fault(data)), site: "c")
    var shown = "\(broken) \(String(reflecting: broken)) \(broken.sentence(in: .openAI))"
    dump(broken, to: &shown)
    #expect(!shown.contains("SECRET") && broken.words == "SECRET")
}
