import Gossip
import Testing

@testable import Selection

@Suite struct CostTests {
    private typealias Case = ChoiceCase

    private let index = PrefixIndex(capacity: 1 << 14, secret: 0x243f_6a88_85a3_08d3)
    private let home = Case.site("home", slots: 256, local: true)
    private let near = Case.site("near", slots: 256, roundTrip: 0.01)
    private let far = Case.site("far", slots: 256, roundTrip: 0.1)

    private func pick(
        _ letters: String, among sites: [Candidate]? = nil, seed: UInt64 = 1, _ edit: (inout RequestNeeds) -> Void = { _ in }
    ) -> Choice.Picked? {
        let sites = sites ?? [home, near, far]
        var needs = Case.needs(edit)
        var loads = sites.loads
        var random = SplitMix64(seed: seed)
        Choice().addOutlooks(of: index.prompt(letters), at: sites, home: nil, for: &needs, &loads, now: Case.at(1000))
        return Choice().pick(sites, loads.span, for: needs, now: Case.at(1000), random: &random)
    }

    private func report(_ site: Candidate, unread: Double = 0, speed: Double? = nil, at seconds: Double = 1000) {
        site.load.update(
            WorkReport(servers: 1, leastTokens: unread, otherTokens: 0, readingSpeed: speed), now: Case.at(seconds))
    }

    @Test func aQuietHomeKeepsItsRequestsHoweverSlowItIs() {
        report(home, speed: 200)
        report(near, speed: 100_000)
        home.load.set(slots: 256, running: 3, waiting: 0)
        #expect(pick("abcdefghijklmnop")?.reason == .home)
        #expect(pick("abcdefghijklmnop") { $0.policy = .latency }?.index == 1)
    }

    @Test func aRequestLeavesAFreeSlotOnlyForAClearGain() {
        report(home, unread: 400)
        #expect(pick("a")?.reason == .home)
        report(home, unread: 20_000)
        #expect(pick("a") == Choice.Picked(index: 1, reason: .spill, hasRoom: true))
        #expect(pick("a") { $0.policy = .home }?.index == 0)
        #expect(pick("a") { $0.sites = ["home", "far"] }?.index == 2)
        report(near, unread: 20_000)
        #expect(pick("a")?.index == 2)
    }

    @Test func longAnswersSpreadAlthoughNoPromptWaits() {
        home.load.set(slots: 256, running: 60, waiting: 0)
        near.load.update(slots: 256, running: 55, waiting: 0, now: Case.at(1000))
        #expect(pick("", among: [home, near])?.index == 0)
        near.load.update(slots: 256, running: 40, waiting: 0, now: Case.at(1000))
        #expect(pick("", among: [home, near])?.index == 1)
    }

    @Test func anOlderReportDoesNotDriveAConversationFromItsCache() {
        far.load.cache.serve(index.prompt("abcdefgh"))
        report(far, unread: 0)
        report(far, unread: 100_000, at: 999.9)
        #expect(pick("abcdefgh|i")?.reason == .affinity)
    }

    @Test func aConversationStaysUnlessItsSiteIsFarBehind() {
        far.load.cache.serve(index.prompt("abcdefgh"))
        report(far, unread: 3000)
        #expect(pick("abcdefgh|i") == Choice.Picked(index: 2, reason: .affinity, hasRoom: true))
        report(far, unread: 200_000)
        #expect(pick("abcdefgh|i")?.reason == .home)
    }

    @Test(arguments: [(0, 1), (1, 0)]) func onlyAnIdleSiteReadsABeginningAgainForLittleGain(running: Int, expected: Int) {
        near.load.cache.serve(index.prompt("abcdefgh"))
        report(near, unread: 4000)
        far.load.update(slots: 256, running: running, waiting: 0, now: Case.at(1000))
        #expect(pick("abcdefghi", among: [near, far])?.index == expected)
    }

    @Test func aDocumentStaysAtItsQuietSiteThoughHomeIsIdleAndFast() {
        report(home, speed: 100_000)
        far.load.cache.serve(index.prompt("abcd"))
        #expect(pick("abcde")?.reason == .affinity)
    }

    @Test func aLongConversationQueuesAtItsCacheButNotInALongQueue() {
        home.load.cache.serve(index.prompt("abcdefghijkl"))
        home.load.set(slots: 10, running: 10, waiting: 0)
        #expect(pick("abcdefghijkl|m") == Choice.Picked(index: 0, reason: .home, hasRoom: false))
        #expect(pick("other")?.index == 1)
        home.load.set(slots: 10, running: 10, waiting: 50)
        #expect(pick("abcdefghijkl|m")?.index == 1)
    }

    @Test func aLinkIsCrossedOnlyWithoutRoom() {
        let linked = Candidate(
            node: NodeID(federation: "others", site: "near", node: "n1"), isLocal: false, nodeState: .alive,
            isDraining: false, variant: near.variant, load: near.load)
        linked.load.cache.serve(index.prompt("abcdefgh"))
        report(home, unread: 100_000)
        #expect(pick("abcdefgh|i", among: [home, linked]) { $0.affinity = 5 }?.index == 0)
        home.load.set(slots: 10, running: 10, waiting: 0)
        #expect(pick("abcdefgh|i", among: [home, linked])?.index == 1)
    }

    @Test func aWrongSpeedKeepsNoSiteIdle() {
        report(near, speed: 1)
        report(far, speed: 1e9)
        #expect(pick("abcd", among: [near, far])?.index == 1)
        report(far, unread: 5000, speed: 1e9)
        #expect(pick("abcd", among: [near, far])?.index == 0)
    }

    @Test func aSiteThatReportsNoLoadStillHasThisNodesRequests() {
        for _ in 0..<20 { near.load.recordStart() }
        near.load.update(slots: 256, running: 0, waiting: 0, now: Case.at(1000))
        #expect(pick("a", among: [near, far])?.index == 1)
    }

    @Test(arguments: [(999.0, 1), (990, 0)]) func reportedPromptsAreReadInTime(reportedAt: Double, expected: Int) {
        report(near, unread: 40_000, at: reportedAt)
        #expect(pick("a", among: [near, far])?.index == expected)
    }

    @Test func promptsSentSinceAReportCountUntilTheirRequestsEnd() {
        near.load.recordStart()
        near.load.addPrompt(newTokens: 5000)
        #expect(pick("a", among: [near, far])?.index == 1)
        near.load.ended(reported: false)
        #expect(pick("a", among: [near, far])?.index == 0)
    }

    @Test func linesFollowTheirDocumentUntilItsSiteIsCrowded() {
        func places(followsCaches: Bool = true) -> Set<Int?> {
            Set(
                (0..<50).map { seed in
                    pick("abcdefgh?", seed: seed) {
                        $0.policy = .spread
                        $0.followsCaches = followsCaches
                    }?.index
                })
        }
        near.load.cache.serve(index.prompt("abcdefgh"))
        #expect(places() == [1])
        #expect(places(followsCaches: false) == [0, 1, 2])
        near.load.update(slots: 256, running: 100, waiting: 0, now: Case.at(1000))
        #expect(places() == [0, 1, 2])
    }

    @Test func rejectionsOfRequestsThatWereSentTogetherAreOneFailure() {
        for _ in 0..<20 { near.load.refused(now: Case.at(1001), startedAt: Case.at(1000)) }
        #expect(near.load.sample().failures == 1)
    }

    @Test(arguments: [Double.nan, .infinity, -.infinity, -1, 0, 1e-300, 1e300]) func anyReportGivesASoundCost(number: Double)
    {
        near.load.update(WorkReport(servers: .min, leastTokens: number, otherTokens: number, readingSpeed: number), now: 1)
        let outlook = near.load.outlook(for: index.prompt("a"), at: near.load.sample(), now: 1)
        #expect(outlook.isInRange && outlook.seconds(isHeavy: true).isFinite)
    }
}
