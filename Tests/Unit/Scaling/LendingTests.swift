import Gossip
import Testing

@testable import Scaling

/// New in each run. A failure names its seed.
private let seeds = (0..<4).map { _ in UInt64.random(in: 0 ... .max) }
private let everywhere = ["a", "b", "c"]

private func member(_ site: String, servers: Int = 0, startSeconds: Double = 300, startsFor: [String] = ["*"])
    -> FederationPlan.Member
{
    var member = FederationPlan.Member(site: site, tiebreak: UInt64(site.utf8.first ?? 0))
    (member.offer, member.isReporting) = (StartOffer(sites: startsFor, seconds: startSeconds), true)
    (member.servers.slots, member.servers.serving, member.servers.planned) = (10, servers, servers)
    (member.servers.room, member.servers.hasBudget) = (servers == 0 ? 1 : 0, true)
    return member
}

private func demand(_ mean: Double, from origin: String = "a", at sites: [String] = everywhere)
    -> (origin: String, demand: ModelDemand)
{
    var demand = ModelDemand(id: "m", sites: sites)
    demand.mean = mean
    return (origin, demand)
}

private func adders(_ members: [FederationPlan.Member], _ demands: (origin: String, demand: ModelDemand)...) -> [String] {
    zip(members, FederationPlan(members, demands: demands, now: 0).additions()).filter { $1 > 0 }.map(\.0.site)
}

struct FederationPlanTests {
    private let full = member("a", servers: 1)

    @Test func theSoonestSiteAddsOneServerInWhateverOrderTheMembersAreKnown() {
        let members = [full, member("b", startSeconds: 900), member("c")]
        #expect(adders(members, demand(9)).isEmpty)
        #expect(adders(members, demand(15)) == ["c"] && adders(members.reversed(), demand(15)) == ["c"])
        #expect(adders(members, demand(50)) == ["b", "c"])
        let tied = [full, member("b", startSeconds: 310), member("c")]
        #expect(adders(tied, demand(15)) == ["b"] && adders(tied.reversed(), demand(15)) == ["b"])
    }

    @Test func rulesBudgetsAndDataDecideWhoMayAdd() {
        let slow = member("c", startSeconds: 900)
        var (broke, unfunded) = (member("b"), demand(15))
        (broke.servers.hasBudget, unfunded.demand.unfunded) = (false, ["b"])
        #expect(adders([full, member("b", startsFor: ["c"]), slow], demand(15)) == ["c"])
        #expect(adders([full, broke, slow], demand(15)) == ["c"])
        #expect(adders([full, broke, slow], demand(15, from: "b")) == ["b"])
        #expect(adders([full, member("b"), slow], unfunded) == ["c"])
        #expect(adders([full, member("b"), slow], demand(15, at: ["a", "c"])) == ["c"])
        let plan = FederationPlan([full, broke, slow], demands: [demand(15, at: ["a", "b"])], now: 0)
        #expect(
            plan.explanation.hasSuffix(
                "a can start no more; b has spent its node-hours for other sites; c may not run these requests"))
    }

    @Test func overlappingRulesAreShortTogether() {
        var members = everywhere.map { member($0, servers: 1) }
        members[1].servers.room = 1
        #expect(adders(members, demand(14, at: ["a", "b"]), demand(14, at: ["b", "c"])).isEmpty)
        #expect(adders(members, demand(17, at: ["a", "b"]), demand(17, at: ["b", "c"])) == ["b"])
    }

    @Test func lostServersAreReplacedAtOnce() {
        var (site, stranded) = (member("a"), demand(35))
        site.servers.room = 8
        #expect(FederationPlan([site], demands: [stranded], now: 0).additions() == [0])
        stranded.demand.meanBeforeLoss = 35
        #expect(FederationPlan([site], demands: [stranded], now: 0).additions() == [4])
        // A queue does not drive it further than twice that.
        stranded.demand.mean = 500
        #expect(FederationPlan([site], demands: [stranded], now: 0).additions() == [7])
    }

    @Test func aBacklogCountsByWhatItNeeds() {
        var (small, large) = (demand(0), demand(0))
        (small.demand.backlog, large.demand.backlog) = (5, 12)
        #expect(adders([full, member("b")], small).isEmpty && adders([full, member("b")], large) == ["b"])
    }

    @Test func maintenanceIsPreparedOnlyWhenItIsNear() {
        var leaving = full
        leaving.leavesAt = 5000
        #expect(adders([leaving, member("b")]).isEmpty)
        leaving.leavesAt = 600
        #expect(adders([leaving, member("b")]) == ["b"])
        #expect(adders([leaving, member("b")], demand(1, at: ["a"])).isEmpty)
    }

    @Test func aSiteThatDoesNotActIsPassedOver() {
        var watch = ShortageWatch()
        let chosen = [0.0, 20, 120, 121].map { now in
            let plan = FederationPlan([full, member("b"), member("c", startSeconds: 900)], demands: [demand(15)], now: now)
            return watch.additions(in: plan, delaySeconds: 10).firstIndex(of: 1)
        }
        #expect(chosen == [nil, 1, 1, 2])
    }

    @Test func theLargestNumbersThatAPeerCanSendOverflowNothing() {
        var (hostile, invented) = (member("b", servers: Bounds.count(.max)), demand(Bounds.seconds(.infinity)))
        (hostile.servers.slots, hostile.servers.room) = (Bounds.count(.max), Bounds.count(.max))
        (invented.demand.variance, invented.demand.backlog) = (invented.demand.mean, invented.demand.mean)
        invented.demand.meanBeforeLoss = invented.demand.mean
        let plan = FederationPlan([full, hostile], demands: [invented], now: 0)
        #expect(plan.additions() == [0, 0] && plan.releasers.count == 2 && !plan.explanation.isEmpty)
    }
}

/// Three planners, each of which hears of the others late.
private struct VirtualFederation {
    var sites: [VirtualCluster]
    var demands: [(origin: String, demand: ModelDemand)] = []
    /// Whether a site's reports no longer reach the others.
    var isMute = [false, false, false]
    private var heard = everywhere.map { _ in everywhere.map { member($0) } }
    private var random: SeededGenerator

    init(seed: UInt64, _ change: (inout Planner.Settings) -> Void = { _ in }) {
        sites = everywhere.map { _ in VirtualCluster(max: 1, change) }
        random = SeededGenerator(seed: seed)
    }

    var serving: [Int] { sites.map(\.serving) }

    mutating func warmAll() {
        for index in sites.indices {
            sites[index].requests = 1
            sites[index].run(200)
            sites[index].requests = 0
        }
    }

    mutating func run(_ seconds: Int, each: (Self) -> Void = { _ in }) {
        for _ in 0..<seconds {
            for index in sites.indices {
                for other in sites.indices where !isMute[other] && random.unit() < 0.1 {
                    heard[index][other].servers = sites[other].planner.report(now: sites[other].now)
                }
                var state = FederationState()
                (state.members, state.demands, state.me) = (heard[index], demands, index)
                sites[index].federation = state
                sites[index].step()
            }
            each(self)
        }
    }
}

struct LendingTests {
    @Test(arguments: seeds) func threeQuarterUsedServersBecomeOneAndNeverNone(seed: UInt64) {
        var federation = VirtualFederation(seed: seed)
        federation.warmAll()
        federation.demands = everywhere.map { demand(2.5, from: $0) }
        var fewest = 3
        federation.run(1500) { fewest = min(fewest, $0.serving.reduce(0, +)) }
        #expect(fewest == 1 && federation.serving.reduce(0, +) == 1)
        #expect(federation.sites.allSatisfy { $0.entries.count == 1 })
    }

    @Test(arguments: seeds) func nothingIsReleasedWithoutAPromise(seed: UInt64) {
        var federation = VirtualFederation(seed: seed)
        federation.warmAll()
        federation.demands = [demand(25)]
        federation.run(200)
        (federation.demands, federation.isMute) = ([demand(2)], [true, true, true])
        federation.run(1500)
        #expect(federation.serving == [1, 1, 1])
    }

    @Test(arguments: seeds) func aMinimumAndAServerOfBoundUsersStay(seed: UInt64) {
        var federation = VirtualFederation(seed: seed)
        federation.sites[0].planner.settings.servers.min = 1
        federation.warmAll()
        federation.demands = [demand(1), demand(0.1, from: "b", at: ["b"])]
        federation.run(1500)
        #expect(federation.serving == [1, 1, 0])
    }

    @Test(arguments: seeds) func inventedDemandSpendsNoMoreThanWasGranted(seed: UInt64) {
        var federation = VirtualFederation(seed: seed) { $0.guestBudget.nodeHours = 0.25 }
        federation.sites[0].planner.settings.servers.min = 1
        federation.demands = [demand(1e9)]
        federation.run(4000)
        for site in federation.sites.dropFirst() {
            #expect((0.2...0.25).contains(site.planner.memory.jobs.reduce(0) { $0 + $1.hours.nodes }) && site.live.isEmpty)
        }
    }

    @Test func demandFromASiteWithoutConsentKeepsNoServer() {
        var cluster = VirtualCluster { $0.idleSeconds = 1200 }
        cluster.requests = 30
        cluster.run(600)
        var (state, hostile) = (FederationState(), member("b", servers: 1))
        (state.demands, state.me, cluster.requests) = ([demand(1e9, from: "b")], 0, 0)
        #expect(cluster.serving == 3)
        for remaining in [1, 0] {
            for _ in 0..<70 {
                hostile.servers.asksUntil = cluster.now + 600
                state.members = [member("a", startsFor: ["c"]), hostile]
                cluster.federation = state
                cluster.run(10)
            }
            #expect(cluster.live.count == remaining)
        }
    }

    @Test(arguments: [true, false]) func aSiteThatIsCutOffStillAddsServersBeforeRequestsQueue(isCutOff: Bool) {
        var (cluster, state) = (VirtualCluster(), FederationState())
        (state.members, state.demands, state.me) = ([member("a")], [demand(9)], 0)
        (state.demands[0].demand.variance, state.hasAbsentMembers) = (9, isCutOff)
        (cluster.federation, cluster.requests) = (state, 9)
        cluster.run(900)
        #expect(cluster.serving == (isCutOff ? 2 : 1))
    }

    @Test func aPromiseSurvivesARestart() {
        var federation = VirtualFederation(seed: 1)
        federation.warmAll()
        federation.demands = [demand(2)]
        for _ in 0..<1000 where federation.sites.allSatisfy({ $0.planner.memory.promise == nil }) { federation.run(1) }
        for index in federation.sites.indices { federation.sites[index].restart() }
        #expect(federation.sites.contains { $0.planner.report(now: $0.now).kept == 1 })
    }
}
