import Gossip
import Scaling

/// Days of one model or one shared job at one site, whose scheduler, jobs and nodes do what a seed draws.
///
/// The real planner reads the scheduler's text with the real parsers. The scheduler, the jobs' processes and gossip are stand-ins:
/// docs/internals/scaling.md.
package struct BadDays: Sendable, Equatable {
    package enum Scheduler: String, CaseIterable, Sendable {
        case slurm, pbs
    }

    package struct Outcome: Sendable {
        package let seed: UInt64
        package var faults = 0
        package var jobs = 0
        /// The first invariant that did not hold.
        package var violation: String?
        package var trace: [String] = []
    }

    package let name: String
    package let scheduler: Scheduler
    /// The number of faults in one day. A shared job gets a third more, of its own kinds.
    package var faults = 30
    /// Whether several models share the jobs.
    package var isShared = false

    package init(name: String, scheduler: Scheduler) {
        self.name = name
        self.scheduler = scheduler
    }

    package func run(seed: UInt64, isTraced: Bool) -> Outcome {
        var site = SimulatedSite(DayScript(self, seed: seed), isTraced: isTraced)
        return site.run()
    }
}

/// Everything about one day that is drawn before it begins. Times are seconds since its beginning.
struct DayScript {
    enum Fault: CaseIterable {
        // Listings.
        case schedulerDown, emptyWithError, emptyListing, lateListing, doubledListing
        // Submissions and the queue.
        case rejections, lostAnswers, lostSubmissions, submitLimit, runLimit, reservation
        // One job.
        case hold, launchFailure, unrunnable, suspension, requeue, cancellation, crash, hang
        // Hosts and nodes.
        case brokenHost, nodeCrash, reload, clockStep, partition
        // Shared jobs.
        case faultyGPU, hungLoads, frozenDrain, fullPartition, changedModel, removedModel

        static let ofSharedJobs: [Fault] = [
            .faultyGPU, .hungLoads, .frozenDrain, .fullPartition, .changedModel, .removedModel,
        ]
        static let ofAllJobs = allCases.filter { !ofSharedJobs.contains($0) }

        /// How long it lasts, in seconds.
        var duration: ClosedRange<Double> {
            switch self {
            case .emptyListing: 10...150
            case .nodeCrash: 2...120
            case .lateListing, .doubledListing, .lostAnswers, .lostSubmissions: 30...900
            case .submitLimit, .runLimit, .faultyGPU, .frozenDrain, .fullPartition: 3600...14_400
            case .launchFailure, .requeue, .cancellation, .crash, .hang, .reload, .clockStep, .changedModel: 0...0
            default: 20...3600
            }
        }
    }

    struct Incident {
        let fault: Fault
        let begins: Double
        let ends: Double
        /// The index of the model that it strikes, if it strikes one.
        var model = 0
    }

    /// Users who keep a number of requests in flight.
    struct Session {
        let requester: Requester
        let time: Range<Double>
        let requests: Int
        /// The index of their model, if the jobs are shared.
        var model = 0
    }

    static let seconds = 86_400.0
    /// No fault lasts beyond this time, so that the site can recover.
    static let calmAt = 72_000.0
    /// The calendar when the day begins: a noon, so that the guests' budget starts anew in its course.
    static let epoch = 86_400.0 * 20_000 + 43_200
    static let slots = 8
    static let sharedGPUs = 4
    /// The GPUs of each model that shares the jobs.
    static let sizes = [0.5, 0.25, 0.5, 1, 2, 3]
    static let queueSeconds = 5.0...240.0
    static let setupSeconds = 2.0...30.0
    static let loadSeconds = 60.0...150.0

    let seed: UInt64
    let scheduler: BadDays.Scheduler
    var random: SeededGenerator
    var settings = Planner.Settings()
    /// The settings of the models that share the jobs; empty if the jobs are one model's.
    var tenants: [Planner.Settings] = []
    var nodeCount: Int
    let nodesPerJob: Int
    /// Whether the scheduler lists jobs that have ended.
    let keepsHistory: Bool
    /// Sorted by their beginning.
    var incidents: [Incident] = []
    var sessions: [Session] = []

    init(_ days: BadDays, seed: UInt64) {
        self.seed = seed
        scheduler = days.scheduler
        random = SeededGenerator(seed: seed)
        nodeCount = random.unit() < 0.3 ? 2 : 1
        nodesPerJob = Int.random(in: 1...2, using: &random)
        keepsHistory = random.unit() < 0.7 || days.scheduler == .slurm
        drawSettings()
        for _ in 0..<days.faults { drawIncident() }
        incidents.sort { $0.begins < $1.begins }
        for requester in [Requester.own, .guest] {
            for _ in 0..<Int.random(in: 0...5, using: &random) { drawSession(of: requester) }
        }
        guard days.isShared else { return }
        drawTenants()
        for _ in 0..<days.faults / 3 { drawIncidentOfSharedJob() }
        incidents.sort { $0.begins < $1.begins }
    }

    /// The first model may be pinned. Every other fits beside it, and one takes all the rest.
    private mutating func drawTenants() {
        settings.servers.min = 0
        settings.servers.schedule = []
        settings.guestBudget = GuestBudget()
        tenants = Self.sizes.map { SimulatedTenants.settings(gpus: $0, loadSeconds: Self.loadSeconds.upperBound) }
        for index in tenants.indices { tenants[index].idleSeconds = settings.idleSeconds }
        tenants[0].servers.min = Int.random(in: 0...1, using: &random)
        for _ in tenants.indices { drawSession(of: .own) }
        for index in sessions.indices { sessions[index].model = Int.random(in: tenants.indices, using: &random) }
        for index in tenants.indices where random.unit() < 0.5 { tenants[index].expectedSeconds = nil }
    }

    /// It strikes while there are users. Some faults bring their own, who make them show.
    private mutating func drawIncidentOfSharedJob() {
        guard let fault = Fault.ofSharedJobs.randomElement(using: &random),
            let session = sessions.randomElement(using: &random)
        else { return }
        let begins = min(random.within(session.time.lowerBound...session.time.upperBound), Self.calmAt)
        let ends = min(begins + random.within(fault.duration), Self.calmAt)
        let other = Int.random(in: tenants.indices, using: &random)
        // The largest model does the most harm when it hangs.
        let model =
            fault == .hungLoads && random.unit() < 0.5 ? tenants.count - 1 : Int.random(in: tenants.indices, using: &random)
        incidents.append(Incident(fault: fault, begins: begins, ends: ends, model: model))
        switch fault {
        case .hungLoads:
            drawVisit(to: model, at: begins, seconds: 10...60)
            drawVisit(to: other, at: begins + 60, seconds: 1800...3600)
        case .changedModel, .faultyGPU: drawVisit(to: model, at: begins, seconds: 300...7200)
        default: break
        }
    }

    private mutating func drawVisit(to model: Int, at begins: Double, seconds: ClosedRange<Double>) {
        sessions.append(Session(requester: .own, time: begins..<begins + random.within(seconds), requests: 1, model: model))
    }

    private mutating func drawSettings() {
        settings.recipe = "0"
        settings.expectedSeconds = Self.loadSeconds.upperBound
        settings.walltimeSeconds = Int.random(in: 1...6, using: &random) * 3600
        settings.idleSeconds = random.within(120...3600)
        settings.servers.max = Int.random(in: 1...3, using: &random)
        switch Int.random(in: 0..<4, using: &random) {
        case 0: settings.servers.min = Int.random(in: 1...settings.servers.max, using: &random)
        case 1:
            var period = ServerCount.Period()
            period.from = Int.random(in: 0..<1440, using: &random)
            period.to = (period.from + Int.random(in: 60...600, using: &random)) % 1440
            settings.servers.schedule = [period]
        case 2: settings.guestBudget.nodeHours = random.within(0.3...4)
        default: break
        }
    }

    private mutating func drawIncident() {
        guard let fault = Fault.ofAllJobs.randomElement(using: &random) else { return }
        // Half of the faults come soon after another, because faults together find more than each alone.
        let other = random.unit() < 0.5 ? incidents.randomElement(using: &random) : nil
        let begins = min(other.map { $0.begins + random.within(0...200) } ?? random.within(0...Self.calmAt), Self.calmAt)
        let ends = min(begins + random.within(fault.duration), Self.calmAt)
        // Lies that go on for longer than this are beyond what the planner promises to see through.
        let isLie = fault == .emptyListing || fault == .lateListing
        let followsLie = incidents.contains {
            ($0.fault == .emptyListing || $0.fault == .lateListing) && begins < $0.ends + 60 && $0.begins < ends + 60
        }
        if !(isLie && followsLie) { incidents.append(Incident(fault: fault, begins: begins, ends: ends)) }
    }

    private mutating func drawSession(of requester: Requester) {
        let begins = random.within(0...Self.seconds)
        let time = begins..<begins + random.within(300...21_600)
        sessions.append(
            Session(requester: requester, time: time, requests: Int.random(in: 1...2 * Self.slots, using: &random)))
    }
}
