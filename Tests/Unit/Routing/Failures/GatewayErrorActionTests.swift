import Base
import Dialects
import FoundationEssentials
import Testing

@testable import Routing
@testable import ServerProfiles

private func action(_ status: Int, _ body: String, retryAfterSeconds: Int? = nil) -> GatewayErrorAction {
    GatewayErrorAction(
        ErrorBody(status: status, body: Array(body.utf8)), of: FirstGateway(path: "", version: .two(deployment: nil)),
        retryAfterSeconds: retryAfterSeconds, site: "s")
}

private func wrapped(_ status: Int, _ text: String) -> String {
    let message =
        "Unexpected error of type Exception: API request failed with status code: \(status)\nResponse text: \(text)\n"
        + "Response headers: {'content-type': 'application/json'}"
    return #"{"error":{"code":"internal_endpoint_error","message":"\#(jsonEscaped(message))","info":{}}}"#
}

/// The status and error object of a response; nil for a failure.
private func response(_ action: GatewayErrorAction) -> (Int, WireValue)? {
    guard case .respond(let status, let body) = action, let error = (try? WireJSON.parse(body))?["error"] else { return nil }
    return (status, error)
}

@Suite struct GatewayErrorActionTests {
    @Test(
        "an inference server's wrapped error is passed on unchanged",
        arguments: [
            (400, #"{"error":{"message":"too {long} \"x\"","type":"BadRequestError","param":"messages","code":400}}"#),
            (
                404,
                #"{"error":{"message":"no such model","type":"NotFoundError","param":null,"code":404,"more":{"a":[{}]}}}"#
            ),
            (422, #"{"error":{"message":"é\nResponse text: {}","type":"x","param":null,"code":null}}"#),
        ])
    func nested(status: Int, text: String) throws {
        guard case .respond(let found, let body) = action(500, wrapped(status, text)) else {
            Issue.record("no answer")
            return
        }
        #expect(found == status && body == Array(text.utf8))
    }

    @Test(
        "a wrapped error is converted to OpenAI's format",
        arguments: [
            (#"{"object":"error","message":"too long","type":"BadRequestError","param":null,"code":400}"#, "too long"),
            (#"{"detail":"Not Found"}"#, "Not Found"), ("plain words", "plain words"), ("[1]", "[1]"), ("", ""),
        ])
    func flat(text: String, message: String) throws {
        let (status, error) = try #require(response(action(500, wrapped(400, text))))
        #expect(status == 400 && error["message"]?.text == message)
        #expect(error["type"]?.text != nil)
    }

    @Test(
        "a wrapped server failure is a site failure",
        arguments: [(500, 500), (503, 503), (429, 429), (401, 502), (403, 502)])
    func nestedFailures(status: Int, expectedStatus: Int) {
        guard case .failure(let failure, _) = action(500, wrapped(status, #"{"error":{"message":"m"}}"#)) else {
            Issue.record("no failure")
            return
        }
        #expect(failure.status == expectedStatus)
        #expect((failure.retryAfterSeconds != nil) == (status == 429))
    }

    @Test(
        "similar texts are not parsed as wrapped errors",
        arguments: [
            "API request failed with status code: 999", "API request failed with status code: x",
            "API request failed with status code: 200\nResponse text: {}", "API request failed",
        ])
    func noNested(text: String) { #expect(UpstreamRefusal(in: ServerWords(text)) == nil) }

    @Test(
        "client errors keep their status, message and parameter",
        arguments: [
            (
                422, #"{"detail":[{"type":"missing","loc":["body","payload","messages"],"msg":"Field required"}]}"#,
                "messages: Field required", "messages"
            ),
            (
                422,
                #"{"error":{"code":"invalid_request","message":"Bad.","info":{"errors":[{"field":"n","message":"no"}]}}}"#,
                "Bad.: n: no", "n"
            ),
            (400, #"{"error":{"code":"unsupported_endpoint","message":"no embeddings","info":{}}}"#, "no embeddings", nil),
            (400, #"{"detail":"bad session"}"#, "bad session", nil),
            (415, "<html>", "the server answered 415", nil),
        ] as [(Int, String, String, String?)])
    func requestFaults(status: Int, body: String, message: String, parameter: String?) throws {
        let (found, error) = try #require(response(action(status, body)))
        #expect(found == status)
        #expect(error["message"]?.text?.contains(message) == true)
        #expect(error["param"]?.text == parameter)
        #expect(error["type"]?.text == "invalid_request_error")
    }

    @Test(
        "other errors are site failures, with a status, retry delay and operator message",
        arguments: [
            (401, #"{"error":{"code":"unauthorized","message":"Permission denied"}}"#, 502, nil, true),
            (401, #"{"detail":"Error: Missing"}"#, 502, nil, true), (403, "{}", 502, nil, true),
            (404, #"{"error":{"code":"cluster_not_found","message":"x"}}"#, 502, nil, true), (404, "<html>", 502, nil, true),
            (400, #"{"error":{"code":"unsupported_framework","message":"x"}}"#, 502, nil, true),
            (408, #"{"error":{"code":"request_timeout","message":"x"}}"#, 504, nil, false),
            (429, #"{"detail":"Too many requests."}"#, 429, 5, false),
            (429, #"{"error":"Rate limit exceeded","message":"x","retry_after":"1 second"}"#, 429, 1, false),
            (503, #"{"error":{"code":"cluster_under_maintenance","message":"x"}}"#, 503, 5, false),
            (500, #"{"error":{"code":"internal_error","message":"x","error_id":"0"}}"#, 500, nil, false),
            (302, "", 502, nil, false), (413, "<html>", 413, nil, false),
        ] as [(Int, String, Int, Int?, Bool)])
    func siteFaults(status: Int, body: String, expectedStatus: Int, seconds: Int?, notifiesOperators: Bool) {
        guard case .failure(let failure, let operatorMessage) = action(status, body) else {
            Issue.record("no failure")
            return
        }
        #expect(failure.status == expectedStatus && failure.retryAfterSeconds == seconds)
        #expect((operatorMessage != nil) == notifiesOperators)
    }

    @Test("the gateway's Retry-After is used")
    func retryAfter() {
        guard case .failure(let failure, _) = action(429, "{}", retryAfterSeconds: 17) else {
            Issue.record("a 429 is the site's failure")
            return
        }
        #expect(failure.retryAfterSeconds == 17)
    }
}
