import Gossip
import Testing

@testable import Routing
@testable import Selection

@Suite struct ColdWaitTests {
    private func node(_ site: String) -> NodeID { NodeID(site: site, node: "n") }

    private func candidates(_ sites: [String]) -> [Candidate] {
        sites.map {
            var variant = Variant(id: "m", state: .starting, backend: "openai")
            variant.etaSeconds = 5
            return Candidate(
                node: node($0), isLocal: false, nodeState: .alive, isDraining: false, variant: variant, load: LiveLoad())
        }
    }

    private func at(_ seconds: Double) -> UInt64 { UInt64(seconds * 1e9) }

    /// The site that a request waits for, if any.
    private func awaited(_ wait: ColdWait, among sites: [String]) -> String? {
        guard
            case .wait(let index, _) = wait.plan(
                candidates(sites), for: RequestNeeds(model: "m"), Choice(), site: "own")
        else { return nil }
        return sites[index]
    }

    /// A start is late once it overruns its first estimate by half.
    @Test func aLateStartIsUsedOnlyWithoutAnAlternative() {
        var wait = ColdWait(StartEstimates(), model: "m")
        #expect(wait.recordWait(for: node("a"), seconds: 20, now: at(100)) == 20)
        #expect(wait.recordWait(for: node("a"), seconds: 15, now: at(129)) == 15)
        #expect(awaited(wait, among: ["a", "b"]) == "a")
        #expect(wait.recordWait(for: node("a"), seconds: 1, now: at(131)) == 1)
        // Lateness is tracked by node, not by index.
        #expect(awaited(wait, among: ["a", "b"]) == "b" && awaited(wait, among: ["c", "a", "b"]) == "c")
        #expect(awaited(wait, among: ["a"]) == "a")
        // Another one has its own time.
        #expect(wait.recordWait(for: node("b"), seconds: 60, now: at(132)) == 60)
        #expect(wait.recordWait(for: node("b"), seconds: 0, now: at(221)) == 0)
        #expect(awaited(wait, among: ["a", "b"]) == "b")
        _ = wait.recordWait(for: node("b"), seconds: 0, now: at(223))
        #expect(awaited(wait, among: ["a", "b", "c"]) == "c" && awaited(wait, among: ["b", "a"]) == "b")
        wait.refused(node("b"), StartRefusal(reason: "it has given up"))
        #expect(awaited(wait, among: ["b", "a"]) == "a" && awaited(wait, among: ["b"]) == nil)
    }

    @Test func aMissingEstimateCountsDownFromTheDefault() {
        var wait = ColdWait(StartEstimates(), model: "m")
        #expect(wait.recordWait(for: node("a"), seconds: nil, now: at(100)) == 600)
        #expect(wait.recordWait(for: node("a"), seconds: nil, now: at(400)) == 300)
        #expect(wait.recordWait(for: node("a"), seconds: nil, now: at(900)) == 0)
        #expect(awaited(wait, among: ["a", "b"]) == "a")
        _ = wait.recordWait(for: node("a"), seconds: nil, now: at(1001))
        #expect(awaited(wait, among: ["a", "b"]) == "b")
    }

    @Test func refusalsAreAddedToTheFailure() {
        var wait = ColdWait(StartEstimates(), model: "m")
        let failure = RoutingFailure(.noneRunning, status: 503, "no site runs it")
        #expect(wait.addingRefusals(to: failure).message == "no site runs it")
        wait.refused(node("a"), StartRefusal(reason: "it is full"))
        for index in 0..<20 { wait.refused(node("b\(index)"), StartRefusal(reason: "no")) }
        #expect(awaited(wait, among: ["a", "b19", "c"]) == "c" && awaited(wait, among: ["a", "b19"]) == nil)
        #expect(
            wait.addingRefusals(to: failure).message.hasPrefix("no site runs it; asked to start it: a: it is full; b0: no; ")
        )
        #expect(!wait.addingRefusals(to: failure).message.contains("b7"))
    }

    @Test(arguments: [("the 2.0 node-hours per day allowed for other sites are spent", true), ("it is retired", false)])
    func aPeersSpentBudgetSetsTheTimeToRetry(message: String, isOverBudget: Bool) {
        let body = errorBody(message, type: "invalid_request_error", code: "not_started")
        var wait = ColdWait(StartEstimates(), model: "m")
        wait.refused(node("a"), StartRefusal(status: 409, body: Array(body.utf8)))
        let failure = wait.addingRefusals(to: RoutingFailure(.noneRunning, status: 503, "no site runs it"))
        #expect((failure.retryAfterSeconds != nil) == isOverBudget)
    }
}
