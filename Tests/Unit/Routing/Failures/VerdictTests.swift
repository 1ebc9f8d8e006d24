import Dialects
import Testing

@testable import Routing

private func server(_ status: Int, _ message: String) -> Attempt {
    let error = ServerError(status: status, body: Array(openAIError(message: message, type: "t", code: nil).utf8))
    return .failed(RoutingFailure(error, error.cause, site: "b"))
}

private func node(_ kind: RoutingFailure.Kind, isUnreached: Bool = false) -> Attempt {
    var failure = RoutingFailure(kind, status: 503, "why")
    failure.isUnreached = isUnreached
    return .failed(failure)
}

private func streamBreak(_ code: String) -> StreamBreak { StreamBreak(code: code, message: "why", site: "b") }

struct VerdictCase: Sendable, CustomTestStringConvertible {
    let testDescription: String
    let attempt: Attempt
    let circumstances: Verdict.Circumstances
    let verdict: Verdict

    init(
        _ name: String, _ attempt: Attempt, _ circumstances: Verdict.Circumstances = .init(), _ next: Verdict.Next,
        _ blame: Verdict.Blame, _ exclusion: Verdict.Exclusion?, _ reply: Verdict.Reply
    ) {
        (testDescription, self.attempt, self.circumstances) = (name, attempt, circumstances)
        verdict = Verdict(next: next, blame: blame, exclusion: exclusion, reply: reply)
    }
}

private let usual = Verdict.Circumstances()
private let lastChoice = Verdict.Circumstances(wasLastChoice: true)
private let blocked = Verdict.Circumstances(isBlocked: true)
private let lastAttempt = Verdict.Circumstances(isLastAttempt: true)
private let refusal = Attempt.refused(retryAfterSeconds: 1)

private let cases: [VerdictCase] = [
    .init("answered", .answered, usual, .end, .nobody, nil, .response),
    .init("client gone", .clientGone, usual, .end, .nobody, nil, .nothing),

    .init("no free slot", refusal, usual, .tryAnother, .loadReport, .busy, .earlierFailure),
    .init("no slot for batch", refusal, .init(takesAnySlot: false), .tryAnother, .nobody, .busy, .earlierFailure),
    .init("no connection", refusal, .init(isOwnDelay: true), .tryAnother, .nobody, .busy, .earlierFailure),
    .init("own stall", node(.unreachable), .init(isOwnDelay: true), .retry, .nobody, .failed, .failure),
    .init("full queue", refusal, lastChoice, .tryAnother, .nobody, .rejected, .atCapacity),
    .init("may not queue", refusal, .init(wasLastChoice: true, mayWait: false), .end, .nobody, .rejected, .atCapacity),
    .init("queue timeout", node(.overloaded), lastChoice, .end, .nobody, nil, .failure),
    .init("timeout of a request with a slot", node(.overloaded), .init(hasWaited: true), .end, .nobody, nil, .failure),
    .init("server's queue is full", server(503, "full"), lastChoice, .tryAnother, .nobody, .rejected, .failure),
    .init("server's rate limit", server(429, "slower"), usual, .tryAnother, .nobody, .rejected, .failure),
    .init("model just stopped", .failed(.stale("why")), usual, .tryAnother, .loadReport, .rejected, .earlierFailure),

    .init("user's mistake", server(400, "bad logit_bias"), usual, .end, .nobody, nil, .failure),
    .init("user's mistake as 500", server(500, "Failed to parse tools"), usual, .end, .nobody, nil, .failure),
    .init("too long", server(400, "maximum context length"), usual, .tryAnother, .nobody, .tooShort, .failure),
    .init("no such model", server(404, "The model `m` does not exist."), usual, .tryAnother, .nobody, .rejected, .failure),
    .init(
        "no tool parser", server(400, #"tool_choice="required" requires --tool-call-parser to be set"#), usual, .tryAnother,
        .nobody, .rejected, .failure),
    .init("site's policy", node(.forbidden), usual, .tryAnother, .nobody, .rejected, .failure),
    .init("site's quota", node(.quotaSpent), usual, .tryAnother, .nobody, .rejected, .failure),
    .init("user blocked there", node(.userBlocked), usual, .tryAnother, .nobody, .rejected, .failure),
    .init("site cannot", node(.unsupported), usual, .tryAnother, .nobody, .rejected, .failure),

    .init("crash", server(500, "EngineDeadError"), usual, .retry, .candidate, .failed, .failure),
    .init("connection lost", node(.unreachable), usual, .retry, .candidate, .failed, .failure),
    .init("unreached", node(.unreachable, isUnreached: true), usual, .tryAnother, .candidate, .unreached, .failure),
    .init("our own block", node(.peerBlocked), blocked, .tryAnother, .nobody, .rejected, .failure),
    .init("short deadline", node(.unreachable), .init(isPastDeadline: true), .end, .nobody, nil, .deadline),
    .init(
        "long silence", node(.unreachable), .init(isPastDeadline: true, wasSilent: true), .end, .candidate, nil, .deadline),

    .init("crash in a stream", .interrupted(streamBreak("upstream_error")), usual, .end, .candidate, nil, .interruption),
    .init("mistake in a stream", .interrupted(streamBreak("upstream_refused")), usual, .end, .nobody, nil, .interruption),
    .init("deadline in a stream", .interrupted(streamBreak("deadline_exceeded")), usual, .end, .nobody, nil, .interruption),
    .init("block in a stream", .interrupted(streamBreak("peer_blocked")), blocked, .end, .nobody, nil, .interruption),
    .init("resumable crash", .broken(streamBreak("upstream_lost")), usual, .resume, .candidate, nil, .interruption),
    .init("resumable mistake", .broken(streamBreak("upstream_refused")), usual, .end, .nobody, nil, .interruption),
    .init("resumable block", .broken(streamBreak("peer_blocked")), blocked, .resume, .nobody, nil, .interruption),

    .init("last crash", server(500, "EngineDeadError"), lastAttempt, .end, .candidate, .failed, .failure),
    .init("last break", .broken(streamBreak("upstream_lost")), lastAttempt, .end, .candidate, nil, .interruption),
    .init("refusal costs nothing", refusal, lastAttempt, .tryAnother, .loadReport, .busy, .earlierFailure),
    .init("fatal request", node(.crashedServers), usual, .end, .nobody, nil, .failure),
    .init("fatal stream", .broken(streamBreak("request_crashed_servers")), usual, .end, .nobody, nil, .interruption),
]

@Test(arguments: [true, false])
func onlyATaskThatFoundNoServerIsAnOutage(isEndpointFault: Bool) {
    let error = ServerError(status: 502, body: [], isEndpointFault: isEndpointFault)
    #expect(RoutingFailure(error, error.cause, site: "b").isOutage == isEndpointFault)
}

@Test(arguments: cases)
func eachEndOfAnAttemptHasOneVerdict(_ example: VerdictCase) {
    #expect(Verdict.of(example.attempt, example.circumstances) == example.verdict)
}
