import APITypes
import Base
import Dialects
import Globus
import Routing
import ServerProfiles
import Testing
import Transport

@testable import API
@testable import FirstAPI

@Suite struct FirstErrorTests {
    @Test func aMissingTokenHasItsOwnErrorFormat() throws {
        let error = APIError(401, code: "missing_token", "this route needs a token").mappedForFirst
        #expect(
            try WireJSON.parse(error.body(.first))
                == WireJSON.parse(
                    #"{"detail": "Error: Missing ('Authorization': 'Bearer <your-access-token>') in request headers."}"#))
    }

    /// Our status and code, then FIRST's status, code and `info`.
    static let errors: [(Int, String, Int, String, String)] = [
        (401, "invalid_token", 401, "unauthorized", "{}"),
        (403, "access_denied", 401, "unauthorized", "{}"),
        (403, "user_blocked", 401, "unauthorized", "{}"),
        (404, "model_not_found", 404, "endpoint_not_found", "{}"),
        (404, "site_not_allowed", 404, "endpoint_not_found", "{}"),
        (404, "cluster_not_found", 404, "cluster_not_found", "{}"),
        (400, "context_length_exceeded", 400, "context_length_exceeded", "{}"),
        (422, "invalid_request", 422, "invalid_request", "{}"),
        (429, "rate_limit_exceeded", 429, "too_many_requests", #"{"reason":"rate_limit_exceeded"}"#),
        (502, "mesh_upstream_failed", 502, "internal_endpoint_error", #"{"reason":"mesh_upstream_failed"}"#),
        (503, "mesh_overloaded", 503, "internal_endpoint_error", #"{"reason":"mesh_overloaded"}"#),
        (503, "cluster_under_maintenance", 503, "cluster_under_maintenance", "{}"),
        (504, "deadline_exceeded", 504, "request_timeout", #"{"reason":"deadline_exceeded"}"#),
    ]

    @Test(arguments: errors)
    func mapsStatusAndCode(_ status: Int, _ code: String, _ theirStatus: Int, _ theirCode: String, _ info: String) {
        let error = APIError(status, code: code, "why \"so\"").mappedForFirst
        #expect(error.status == theirStatus)
        #expect(error.body(.first) == #"{"error":{"code":"\#(theirCode)","message":"why \"so\"","info":\#(info)}}"#)
    }

    @Test func reportsTheETAOfAStartingModel() {
        var failure = RoutingFailure(.noneRunning, status: 503, "starting", retryAfterSeconds: 9)
        failure.etaSeconds = 12
        let error = APIError(failure).mappedForFirst
        #expect(error.info == #"{"reason":"model_not_running","eta_seconds":12}"#)
        #expect(error.retryAfterSeconds == 9)
    }

    @Test func reshapesUpstreamErrors() throws {
        let body = #"{"error":{"message":"too long {9000}","type":"BadRequestError","param":"messages","code":400}}"#
        let reshaped = try WireJSON.parse(Dialect.first.reshaped(Array(body.utf8), status: 400))
        #expect(reshaped["error"]?["message"]?.text?.contains("too long {9000}") == true)
        #expect(reshaped["error"]?["code"]?.text == "internal_endpoint_error")
    }
}

@Suite struct FirstTimingRewriterTests {
    private func rewritten(_ body: String, status: Int = 200) -> String {
        String(decoding: FirstTimingRewriter { 2 }.rewrite(body: Array(body.utf8), status: status), as: UTF8.self)
    }

    @Test(arguments: [
        (#"{"id":"x","usage":{"total_tokens":14,"prompt_tokens":4}} "#, "7"),
        (#"{"usage":{"input_tokens":4,"output_tokens":2,"more":{"output_tokens":9}}}"#, "3"),
        (#"{"id":"}"}"#, "0"), (#"{"usage":null}"#, "0"), (#"{"usage":{"total_tokens":-3}}"#, "0"),
    ])
    func addsTwoMembers(_ body: String, _ speed: String) throws {
        let end = try #require(body.lastIndex(of: "}"))
        #expect(
            rewritten(body)
                == body[..<end] + #","response_time":2,"throughput_tokens_per_second":\#(speed)"# + body[end...])
    }

    @Test(arguments: ["", "{}", "[]", "text", "{", #"{"response_time":1.5,"throughput_tokens_per_second":7}"#])
    func leavesOtherBodiesUnchanged(_ body: String) { #expect(rewritten(body) == body) }

    @Test func leavesErrors() { #expect(rewritten(#"{"error":{}}"#, status: 400) == #"{"error":{}}"#) }
}
