import Gossip
import Testing

@testable import Selection

@Suite struct WorkChoiceTests {
    private typealias Case = ChoiceCase

    private let index = PrefixIndex(capacity: 1 << 14, secret: 0x243f_6a88_85a3_08d3)
    private let home = Case.site("home", local: true)
    private let near = Case.site("near", roundTrip: 0.01)
    private let far = Case.site("far", roundTrip: 0.1)

    private func pick(
        _ letters: String, among sites: [Candidate]? = nil, seed: UInt64 = 1, _ edit: (inout RequestNeeds) -> Void = { _ in }
    ) -> Choice.Picked? {
        let sites = sites ?? [home, near, far]
        var needs = Case.needs(edit)
        needs.answerTokens = 200
        var loads = sites.loads
        var random = SplitMix64(seed: seed)
        Choice().estimateWork(of: index.prompt(letters), at: sites, pool: nil, for: &needs, &loads, now: Case.at(1000))
        return Choice().pick(sites, loads.span, for: needs, now: Case.at(1000), random: &random)
    }

    /// Leaves a prompt of so many thousand tokens waiting there.
    private func burden(_ site: Candidate, thousands: Int) {
        _ = site.load.work.begin(index.prompt(String(repeating: "z", count: thousands)), isStream: true, now: Case.at(1000))
    }

    @Test func aQuietHomeKeepsItsRequestsHoweverSlowItIs() {
        // An older sample would be doubted.
        home.load.work.serve(index.prompt("x"), firstTokenSeconds: 5, at: 993)
        near.load.work.serve(index.prompt("y"), firstTokenSeconds: 0.01)
        #expect(pick("abcdefgh")?.reason == .home)
        #expect(pick("abcdefgh") { $0.policy = .latency }?.index == 1)
    }

    @Test func aRequestLeavesAFreeSlotOnlyForAClearGain() {
        burden(home, thousands: 1)
        #expect(pick("a")?.reason == .home)
        burden(home, thousands: 20)
        #expect(pick("a") == Choice.Picked(index: 1, reason: .spill, hasRoom: true))
        #expect(pick("a") { $0.policy = .home }?.index == 0)
        #expect(pick("a") { $0.sites = ["home", "far"] }?.index == 2)
        burden(near, thousands: 20)
        #expect(pick("a")?.index == 2)
    }

    @Test func aConversationStaysUnlessItsSiteIsFarBehind() {
        far.load.work.serve(index.prompt("abcdefgh"))
        burden(far, thousands: 10)
        #expect(pick("abcdefgh|i") == Choice.Picked(index: 2, reason: .affinity, hasRoom: true))
        burden(far, thousands: 200)
        #expect(pick("abcdefgh|i")?.reason == .home)
    }

    @Test func aLongConversationQueuesAtItsCacheButNotInALongQueue() {
        home.load.work.serve(index.prompt("abcdefgh"))
        home.load.set(slots: 10, running: 10, waiting: 0)
        #expect(pick("abcdefgh|i") == Choice.Picked(index: 0, reason: .home, hasRoom: false))
        #expect(pick("other")?.index == 1)
        home.load.set(slots: 10, running: 10, waiting: 50)
        #expect(pick("abcdefgh|i")?.index == 1)
    }

    @Test func aLinkIsCrossedOnlyWithoutRoom() {
        let linked = Candidate(
            node: NodeID(federation: "others", site: "near", node: "n1"), isLocal: false, nodeState: .alive,
            isDraining: false,
            variant: near.variant, load: near.load)
        linked.load.work.serve(index.prompt("abcdefgh"))
        burden(home, thousands: 100)
        #expect(pick("abcdefgh|i", among: [home, linked]) { $0.affinity = 5 }?.index == 0)
        home.load.set(slots: 10, running: 10, waiting: 0)
        #expect(pick("abcdefgh|i", among: [home, linked])?.index == 1)
    }

    @Test func aBusyNodeThatReportsNoWorkIsNotTakenForIdle() {
        burden(home, thousands: 20)
        #expect(pick("a", among: [home, Case.site("older", running: 3)])?.index == 0)
        #expect(pick("a", among: [home, Case.site("older")])?.index == 1)
    }

    @Test func linesFollowTheirDocumentButNotABeginningThatAllHave() {
        func places(followsCaches: Bool = true) -> Set<Int?> {
            Set(
                (0..<50).map { seed in
                    pick("abcdefgh?", seed: seed) {
                        $0.policy = .spread
                        $0.followsCaches = followsCaches
                    }?.index
                })
        }
        near.load.work.serve(index.prompt("abcdefgh"))
        #expect(places() == [1])
        #expect(places(followsCaches: false) == [0, 1, 2])
        for _ in 0..<100 { near.load.work.serve(index.prompt("abcdefgh")) }
        #expect(places() == [0, 1, 2])
    }

    @Test func nobodyQueuesBehindAnswersThatHaveRunForMinutes() {
        home.load.work.serve(index.prompt("abcdefgh"), at: 800)
        home.load.work.begin(index.prompt("z"), isStream: true, now: Case.at(810)).answerBegan(now: Case.at(811))
        home.load.set(slots: 10, running: 10, waiting: 0)
        #expect(pick("abcdefgh|i")?.index == 1)
    }

    private func beginSlowStart(at site: Candidate) {
        for second in [990.0, 995] { site.load.failed(now: Case.at(second)) }
        site.load.succeeded(now: Case.at(1000))
    }

    @Test func slowStartLimitsASitesShareButNeverOutweighsALongWait() {
        beginSlowStart(at: near)
        burden(home, thousands: 20)
        #expect(pick("a")?.index == 1)
        burden(near, thousands: 1)
        #expect(pick("a")?.index == 2)
        burden(home, thousands: 100)
        #expect(pick("a", among: [home, near])?.index == 1)
    }

    @Test func rejectionsOfRequestsThatWereSentTogetherAreOneFailure() {
        for _ in 0..<20 { near.load.refused(now: Case.at(1001), startedAt: Case.at(1000)) }
        #expect(near.load.sample().failures == 1)
    }

    @Test func aSiteThatHasGrownIsNotTakenForBusy() {
        near.load.update(slots: 500, running: 0, waiting: 0, now: Case.at(1001))
        #expect(near.load.sample().meanFree == 500 && near.load.sample().freeVariance == 0)
    }
}
