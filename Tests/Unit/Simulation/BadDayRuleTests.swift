import Gossip
import Testing

@testable import Scaling
@testable import Simulation

private let hour = 3600.0

/// A day without any users or faults but those that a test adds.
private struct Day {
    var script: DayScript
    /// What no script can say. It runs before each step, with and without the defect.
    var circumstance: (inout SimulatedSite) -> Void = { _ in }

    init(isShared: Bool = false) {
        var days = BadDays(name: "test", scheduler: .slurm)
        days.faults = 0
        days.isShared = isShared
        script = DayScript(days, seed: 1)
        script.nodeCount = 1
        script.sessions = []
        script.settings.servers = ServerCount()
        script.settings.servers.max = 1
        script.settings.guestBudget = GuestBudget()
        script.settings.walltimeSeconds = 6 * Int(hour)
        script.settings.idleSeconds = 2 * hour
        for model in script.tenants.indices {
            script.tenants[model].servers.min = 0
            script.tenants[model].expectedSeconds = DayScript.loadSeconds.upperBound
        }
    }

    mutating func ask(for model: Int = 0, by requester: Requester = .own, during time: Range<Double> = 0..<24 * hour) {
        script.sessions.append(DayScript.Session(requester: requester, time: time, requests: 1, model: model))
    }

    /// Faults must be added in the order of their beginnings.
    mutating func add(_ fault: DayScript.Fault, during time: ClosedRange<Double>, model: Int = 0) {
        script.incidents.append(
            DayScript.Incident(fault: fault, begins: time.lowerBound, ends: time.upperBound, model: model))
    }

    /// The rules must accept the day, and report it once the node has a defect.
    ///
    /// - Parameter defect: changes the node's state before each step.
    func expect(
        _ words: String, withinHours hours: Double, sourceLocation: SourceLocation = #_sourceLocation,
        defect: (inout SimulatedSite) -> Void
    ) {
        #expect(violation(withinHours: hours) { _ in } == nil, sourceLocation: sourceLocation)
        let found = violation(withinHours: hours, defect) ?? "no violation"
        #expect(found.contains(words), "\(found)", sourceLocation: sourceLocation)
    }

    private func violation(withinHours hours: Double, _ defect: (inout SimulatedSite) -> Void) -> String? {
        var site = SimulatedSite(script, isTraced: false)
        while site.now < hours * hour, site.outcome.violation == nil {
            circumstance(&site)
            defect(&site)
            site.advance()
        }
        return site.outcome.violation
    }
}

extension SimulatedSite {
    fileprivate mutating func changePlanners(after seconds: Double = 0, _ change: (inout Planner) -> Void) {
        guard now >= seconds else { return }
        for node in nodes.indices {
            guard var planner = nodes[node].planner else { continue }
            change(&planner)
            nodes[node].planner = planner
        }
    }

    fileprivate mutating func changePlanner(of model: Int, _ change: (inout Planner) -> Void) {
        guard var planner = nodes[0].tenants?.planners[model] else { return }
        change(&planner)
        nodes[0].tenants?.planners[model] = planner
    }
}

private func pauseForEver(_ planner: inout Planner) {
    if planner.memory.backoff.failure != nil { planner.memory.backoff.until = .infinity }
}

private func replaceJobs(_ planner: inout Planner) {
    for index in planner.memory.jobs.indices { planner.memory.jobs[index].run?.needsSuccessor = true }
}

/// Each test plants a defect where an excuse has held before.
struct BadDayExcuseTests {
    @Test(arguments: [(true, "model 1 is not served"), (false, "a server is needed, and no job is on its way")])
    func thePauseAfterAHungLoadNeverEnds(isJobKept: Bool, words: String) {
        var day = Day(isShared: true)
        day.ask(for: 1)
        if isJobKept { day.ask(for: 0) }
        day.add(.hungLoads, during: 0...1800, model: 1)
        day.expect(words, withinHours: 2.5) { $0.changePlanner(of: 1, pauseForEver) }
    }

    @Test func thePauseAfterAGuestsStartOnAFaultyGPUNeverEnds() {
        var day = Day(isShared: true)
        day.ask(for: 5)
        day.ask(for: 3, by: .guest, during: 900..<1800)
        day.ask(for: 3, during: 1800..<3 * hour)
        // The large model has the first three GPUs.
        day.circumstance = { site in site.sharedFaults.gpus = site.scheduler.jobs.map { ($0.host, 3, 1800) } }
        day.expect("model 3 is not served", withinHours: 2.5) { $0.changePlanner(of: 3, pauseForEver) }
    }

    @Test func aHungLoadIsNeverGivenUp() {
        var day = Day(isShared: true)
        day.ask(for: 1)
        day.add(.hungLoads, during: 0...600, model: 1)
        day.expect("the hung load of server", withinHours: 1) {
            $0.changePlanner(of: 1) { $0.settings.setupSeconds = 24 * hour }
        }
    }

    @Test func aHungJobIsNeverGivenUp() {
        var day = Day()
        day.ask()
        day.add(.hang, during: 900...900)
        day.expect("job 1 hangs, and is not given up", withinHours: 0.5) {
            $0.changePlanners { $0.settings.silenceSeconds = 24 * hour }
        }
    }

    @Test func aJobIsDoubledLongAfterAFailedLoad() {
        var day = Day(isShared: true)
        day.ask(for: 1)
        day.add(.hungLoads, during: 0...600, model: 1)
        day.expect("a job is submitted beside [1]", withinHours: 2) { $0.changePlanners(after: 1.5 * hour, replaceJobs) }
    }

    @Test func aJobIsDoubledAfterAMissedStart() {
        var day = Day()
        day.ask()
        day.add(.schedulerDown, during: 90...120)
        day.expect("a job is submitted beside [1]", withinHours: 0.5) { $0.changePlanners(after: 900, replaceJobs) }
    }

    @Test func theEstimateRisesAfterAMissedStart() {
        var day = Day()
        day.ask()
        day.add(.schedulerDown, during: 90...120)
        day.expect("a start is expected to take", withinHours: 0.5) {
            $0.changePlanners(after: 900) { $0.memory.queueSeconds.add(hour) }
        }
    }

    @Test func everyStartFailsLongAfterTheLastFault() {
        var day = Day()
        day.ask(during: DayScript.calmAt..<DayScript.seconds)
        day.expect("no recent fault explains it", withinHours: 22) {
            $0.changePlanners { $0.settings.expectedSeconds = 1 }
        }
    }

    @Test func theBudgetOfGuestsIsNotRenewedAtMidnight() {
        var day = Day()
        day.script.settings.guestBudget.nodeHours = 0.5
        day.ask(by: .guest, during: 11 * hour..<13 * hour)
        let tomorrow = Int(DayScript.epoch / 86_400) + 1
        day.expect("a server is needed, and no job is on its way", withinHours: 12.5) {
            $0.changePlanners { $0.memory.day = tomorrow }
        }
    }

    @Test func aNeededServerIsReleasedAtASiteWithTwoNodes() {
        var day = Day()
        day.script.nodeCount = 2
        day.script.settings.servers.max = 2
        day.script.settings.servers.min = 2
        day.expect("is released", withinHours: 0.5) { $0.changePlanners(after: 900) { $0.settings.servers.min = 1 } }
    }

    @Test func theHoursOfARunAreLostInAnOutageLongAfterItsRequeue() {
        var day = Day()
        day.ask(during: 0..<600)
        day.add(.reservation, during: 900...2 * hour)
        day.circumstance = { site in
            guard site.now >= 1200, site.scheduler.jobs.first?.isServing == true else { return }
            site.scheduler.jobs[0].process = .none
            site.scheduler.end(0, nil, now: site.now)
        }
        day.add(.schedulerDown, during: 2400...2460)
        day.add(.cancellation, during: 3300...3300)
        day.expect("and 0 s are counted", withinHours: 1) {
            $0.changePlanners(after: 2400) { $0.memory.jobs[0].hours = Hours() }
        }
    }
}

struct BadDayFindingTests {
    @Test(arguments: [false, true]) func theLogLosesAWait(isShared: Bool) {
        var day = Day(isShared: isShared)
        day.ask()
        day.add(.reservation, during: 0...hour)
        day.expect("the users of model 0 are refused without a finding", withinHours: 1) { $0.waitLog.end(of: "m0") }
    }

    @Test func aFailureLeavesNoFinding() {
        var day = Day()
        day.ask()
        day.add(.rejections, during: 0...hour)
        day.expect("model 0 has failed, and no finding says why", withinHours: 0.5) {
            $0.changePlanners { $0.memory.backoff.failure = nil }
        }
    }
}
