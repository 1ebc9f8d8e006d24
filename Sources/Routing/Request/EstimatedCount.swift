import Dialects
import Selection
import Transport

extension InferenceRequest {
    /// Answers a request to count tokens without a server.
    @inline(never)
    func respondWithEstimate(fields: (any ResponseSink) -> Void) async {
        let estimate = Array(#"{"input_tokens":\#(needs.promptTokens)}"#.utf8)
        let body = form.rewriters.reduce(estimate) { $1.rewrite(body: $0, status: 200) }
        await sink.respond(status: 200, contentType: "application/json", body: body, fields: fields)
    }
}
