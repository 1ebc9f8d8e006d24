import Gossip
import Scaling

/// One bad day: a site's nodes, their planners, their scheduler and their users.
struct SimulatedSite {
    struct Node {
        /// Nil while the node is down.
        var planner: Planner?
        /// What `jobs.json` holds, and when that was written.
        var stored: Planner.Memory
        var storedAt = 0.0
        /// The models that share its jobs, while it is up, and what is stored of them.
        var tenants: SimulatedTenants?
        var storedTenants: [Planner.Memory]?
        /// When the node starts, or last started.
        var startsAt = 0.0
        /// The planner's time, less the day's.
        var clockBase = DayScript.epoch
        /// When it last saved before its latest crash.
        var remembersUntil = 0.0
        var ownership = Ownership()
        /// The model's state as the other node sees it; nil unless this one offers to start it.
        var claim: Ownership.Offer?
        /// Answers to submissions, which arrive with the next step.
        var answers: [(name: String, result: Result<String, LaunchError>)] = []
        /// The jobs that have reported in this step.
        var reporting: Set<String> = []

        func job(named name: String) -> Job? { planner?.memory.jobs.last { $0.name == name } }
    }

    var script: DayScript
    var scheduler: SimulatedScheduler
    var nodes: [Node]
    var version = SiteVersion()
    var sharedFaults = SharedFaults()
    /// That of the node at which the users come in.
    let waitLog = WaitLog()
    /// The users who are there now.
    private(set) var sessions: [DayScript.Session] = []
    private(set) var now = 0.0
    /// How far the machines' clocks have been set ahead.
    private(set) var clockStep = 0.0
    private var invariants: Invariants
    private(set) var outcome: BadDays.Outcome
    private let isTraced: Bool
    private var nextIncident = 0
    /// Until when steps are short, because something is happening.
    private var eventfulUntil = 0.0

    private static let shortStepSeconds = 4.0
    static let longStepSeconds = 60.0
    private static let eventfulSeconds = 40.0
    /// As in a real node.
    private static let saveSeconds = 30.0
    private static let orphanSeconds = 600.0
    private static let startupSeconds = 3.0

    init(_ script: DayScript, isTraced: Bool) {
        self.script = script
        self.isTraced = isTraced
        scheduler = SimulatedScheduler(script)
        nodes = (0..<script.nodeCount).map { Node(stored: Planner.Memory(prefix: "n\($0)-")) }
        invariants = Invariants(nodes: script.nodeCount)
        outcome = BadDays.Outcome(seed: script.seed)
        for model in script.tenants.indices { changeCommand(of: model) }
    }

    var calendarTime: Double { DayScript.epoch + now + clockStep }
    var day: Int { Int(calendarTime / 86_400) }
    func time(at node: Int) -> Double { nodes[node].clockBase + now }

    /// Whether listings are honest, and all nodes are up and in touch.
    var isCalm: Bool {
        scheduler.isHonest(now: now) && nodes.allSatisfy { $0.planner != nil } && !scheduler.has(.partition, now: now)
    }

    mutating func run() -> BadDays.Outcome {
        if isTraced { trace("\(script.nodeCount) nodes, \(script.settings), \(script.sessions)") }
        while now < DayScript.seconds, outcome.violation == nil { advance() }
        outcome.jobs = scheduler.submissions
        return outcome
    }

    /// Simulates one step, and checks the rules.
    mutating func advance() {
        let seconds = stepSeconds
        now += seconds
        let before = scheduler.jobs.map(\.state)
        scheduler.advance(seconds: seconds, now: now)
        beginIncidents()
        sessions = script.sessions.filter { $0.time.contains(now) && !isRemoved(model: $0.model) }
        restoreModels()
        for index in nodes.indices { nodes[index].reporting = [] }
        for index in scheduler.jobs.indices { runProcess(index, seconds: seconds) }
        if before != scheduler.jobs.map(\.state) { noteEvent(isTraced ? scheduler.summary : "") }
        if script.tenants.isEmpty { sendRequests() } else { sendRequestsToTenants() }
        for index in nodes.indices { step(node: index) }
        logWaits()
        check { invariants, site in invariants.afterStep(of: seconds, in: site) }
    }

    /// Most of a day is calm, and passes in long steps.
    private var stepSeconds: Double {
        let isUnsettled = scheduler.jobs.contains {
            $0.process == .hung || $0.process == .attaching && $0.orphanedSeconds < 30
                || $0.isServing && $0.servers.servers.contains(where: \.isFrozen)
        }
        let isBudgetLow = nodes.contains { node in
            guard let budget = script.settings.guestBudget.nodeHours, let memory = node.planner?.memory else { return false }
            let nodeSeconds = Double(script.nodesPerJob * memory.jobs.count { $0.isForGuests && $0.run != nil })
            return (budget - memory.guestHours.nodes) * 3600 < nodeSeconds * 2 * Self.longStepSeconds && nodeSeconds > 0
        }
        let isLying = scheduler.has(.lateListing, now: now) || scheduler.has(.emptyListing, now: now)
        if now < eventfulUntil || isUnsettled || isBudgetLow || isLying { return Self.shortStepSeconds }
        let isMissed = nodes.contains { $0.planner?.memory.jobs.contains { $0.isUnlisted && !$0.hasEnded } == true }
        // A real node lists again within seconds of an outage's end.
        let hasFailedListing = nodes.contains { $0.planner?.schedulerError != nil }
        if isMissed || hasFailedListing, scheduler.isHonest(now: now) { return Self.shortStepSeconds }
        let nextFault = script.incidents.dropFirst(nextIncident).first?.begins ?? .infinity
        return min(Self.longStepSeconds, max(nextFault - now, Self.shortStepSeconds))
    }

    mutating func noteEvent(_ text: String) {
        eventfulUntil = now + Self.eventfulSeconds
        trace(text)
    }

    private mutating func trace(_ text: String) {
        if isTraced { outcome.trace.append("\(SchedulerText.clock(Int(now))) \(text)") }
    }

    mutating func check(_ rule: (inout Invariants, SimulatedSite) -> String?) {
        var invariants = invariants
        let violation = rule(&invariants, self)
        self.invariants = invariants
        if let violation, outcome.violation == nil {
            outcome.violation = "at \(SchedulerText.clock(Int(now))), \(violation)"
        }
    }

    // MARK: Faults

    private mutating func beginIncidents() {
        while nextIncident < script.incidents.count, script.incidents[nextIncident].begins <= now {
            let incident = script.incidents[nextIncident]
            nextIncident += 1
            outcome.faults += 1
            noteEvent("fault: \(incident.fault) for \(Int(incident.ends - incident.begins)) s")
            begin(incident)
        }
    }

    private mutating func begin(_ incident: DayScript.Incident) {
        let queued = scheduler.jobs.indices.filter { scheduler.jobs[$0].state == .queued }.randomElement(
            using: &script.random)
        let running = scheduler.jobs.indices.filter { scheduler.jobs[$0].isHealthy }.randomElement(using: &script.random)
        switch (incident.fault, queued, running) {
        case (.hold, let index?, _): block(index, .held, until: incident.ends)
        case (.unrunnable, let index?, _): block(index, .unrunnable, until: .infinity)
        case (.launchFailure, let index?, _): block(index, .launchFailed, until: .infinity)
        case (.suspension, _, let index?): scheduler.jobs[index].state = .suspended(until: incident.ends)
        case (.requeue, _, let index?): scheduler.end(index, nil, now: now)
        case (.cancellation, _, _): if let index = running ?? queued { scheduler.end(index, .cancelled, now: now) }
        case (.crash, _, let index?): if !crashServer(in: index) { crash(index) }
        case (.hang, _, let index?): if scheduler.jobs[index].isServing { scheduler.jobs[index].process = .hung }
        case (.nodeCrash, _, _): crashNode(Int.random(in: nodes.indices, using: &script.random), until: incident.ends)
        case (.reload, _, _):
            version.base = nextIncident
            reload()
        case (.faultyGPU, _, let index?): breakGPU(on: scheduler.jobs[index].host, until: incident.ends)
        case (.hungLoads, _, _): sharedFaults.hangsUntil[SimulatedTenants.name(of: incident.model)] = incident.ends
        case (.changedModel, _, _): if !isRemoved(model: incident.model) { changeCommand(of: incident.model) }
        case (.removedModel, _, _): remove(model: incident.model, until: incident.ends)
        case (.clockStep, _, _): clockStep += script.random.within(-10_800...10_800).rounded()
        default: scheduler.faultEnds[incident.fault] = max(scheduler.faultEnds[incident.fault] ?? 0, incident.ends)
        }
    }

    private mutating func block(_ index: Int, _ cause: JobReport.WaitCause, until: Double) {
        scheduler.jobs[index].cause = cause
        scheduler.jobs[index].blockedUntil = until
    }

    private mutating func crash(_ index: Int, errorLine: String? = nil) {
        let job = scheduler.jobs[index]
        scheduler.end(index, .exited("1"), now: now)
        scheduler.jobs[index].process = .none
        guard job.isReporting, job.process != .attaching else { return }
        let time = time(at: job.node)
        let directives = nodes[job.node].planner?.onServerFault(job.name, cause: "ended (exit code 1)", now: time) ?? []
        if let errorLine { nodes[job.node].planner?.onErrorLine(errorLine, of: job.name, now: time) }
        carryOut(directives, at: job.node)
    }

    private mutating func crashNode(_ index: Int, until: Double) {
        nodes[index].planner = nil
        nodes[index].tenants = nil
        nodes[index].claim = nil
        nodes[index].answers = []
        nodes[index].remembersUntil = nodes[index].storedAt
        nodes[index].startsAt = max(until, now + 1)
    }

    mutating func reload() {
        script.settings.recipe = "\(version.base)"
        if !script.tenants.isEmpty { reloadTenants() }
        for index in nodes.indices { nodes[index].planner?.onSettings(script.settings) }
    }

    // MARK: Jobs' processes

    private mutating func runProcess(_ index: Int, seconds: Double) {
        let job = scheduler.jobs[index]
        if case .setup(let left) = job.process, job.state == .running {
            scheduler.jobs[index].process = left > seconds ? .setup(left - seconds) : .attaching
            if left <= seconds { noteEvent("job \(job.id) dials") }
        }
        guard scheduler.jobs[index].isReporting else { return }
        switch admission(of: job) {
        case .refused: return exit(index)
        case .undecided:
            scheduler.jobs[index].orphanedSeconds += seconds
            if job.isEnding || scheduler.jobs[index].orphanedSeconds > Self.orphanSeconds { exit(index) }
            return
        case .accepted:
            scheduler.jobs[index].orphanedSeconds = 0
            nodes[job.node].reporting.insert(job.name)
        }
        if job.isEnding {
            let time = time(at: job.node)
            nodes[job.node].planner?.onWarning(job.name, now: time)
        }
        let isBusy = nodes[job.node].tenants?.placement.demand.held[job.name] != nil
        if job.isEnding || nodes[job.node].job(named: job.name)?.release != nil && !isBusy { return exit(index) }
        load(index, seconds: seconds)
        if scheduler.jobs[index].isServing { followOrders(index) }
    }

    private mutating func load(_ index: Int, seconds: Double) {
        let job = scheduler.jobs[index]
        switch job.process {
        case .attaching: scheduler.jobs[index].process = .loading(script.random.within(DayScript.loadSeconds))
        case .loading(let left) where left > seconds: scheduler.jobs[index].process = .loading(left - seconds)
        case .loading where job.host == SimulatedScheduler.brokenHost && scheduler.has(.brokenHost, now: now):
            crash(index, errorLine: "RuntimeError: CUDA error: uncorrectable ECC error encountered")
        case .loading:
            scheduler.jobs[index].process = .serving
            scheduler.jobs[index].hasServed = true
            nodes[job.node].planner?.onAttached(job.name)
            save(job.node)
            noteEvent("job \(job.id) serves")
        default: break
        }
    }

    private enum Admission {
        case accepted, undecided, refused
    }

    /// As a real node decides: a job's token works while its run is on record.
    private func admission(of job: SimulatedJob) -> Admission {
        guard let planner = nodes[job.node].planner else { return .undecided }
        guard let record = nodes[job.node].job(named: job.name), !record.hasEnded else { return .refused }
        let run = script.scheduler == .slurm ? UInt64(DayScript.epoch + job.startedAt) : UInt64(job.runs)
        if job.process == .attaching, record.release != nil { return .refused }
        if job.process == .attaching, planner.schedulerError != nil { return .undecided }
        return record.run?.number == run ? .accepted : .undecided
    }

    private mutating func exit(_ index: Int) {
        scheduler.end(index, .exited("1"), now: now)
        scheduler.jobs[index].process = .none
    }

    // MARK: Nodes

    private func answering(at node: Int) -> [String] {
        scheduler.jobs.filter { $0.process == .serving && nodes[node].reporting.contains($0.name) }.map(\.name)
    }

    /// The jobs to which a node sends requests.
    func openServers(at node: Int) -> [String] {
        answering(at: node).filter { nodes[node].job(named: $0)?.acceptsRequests == true }
    }

    /// At its first step, a node has had no request of a session that began while it was down.
    func knows(_ session: DayScript.Session, at node: Int) -> Bool {
        now > nodes[node].startsAt || session.time.lowerBound <= nodes[node].remembersUntil
    }

    /// A request that finds no server asks a node that offers a start, unless the model has failed there.
    private mutating func sendRequests() {
        guard nodes.indices.allSatisfy({ openServers(at: $0).isEmpty }) else { return }
        for session in sessions {
            for index in nodes.indices where [.stopped, .queued, .starting].contains(nodes[index].claim?.state) {
                let time = time(at: index)
                _ = nodes[index].planner?.onRequest(by: session.requester, now: time)
            }
        }
    }

    private mutating func step(node index: Int) {
        if nodes[index].planner == nil {
            guard now >= nodes[index].startsAt else { return }
            nodes[index].startsAt = now
            nodes[index].clockBase = DayScript.epoch + clockStep
            nodes[index].planner = Planner(script.settings, nodes[index].stored, now: time(at: index))
            nodes[index].ownership = Ownership()
            if !script.tenants.isEmpty {
                nodes[index].tenants = SimulatedTenants(
                    script.tenants, gpus: DayScript.sharedGPUs, memories: nodes[index].storedTenants, now: time(at: index))
            }
            noteEvent("node \(index) starts")
        }
        deliverAnswers(at: index)
        listIfDue(at: index)
        let time = time(at: index)
        var situation = situation(at: index)
        stepTenants(at: index, &situation)
        let directives = nodes[index].planner?.onTick(situation, now: time) ?? []
        carryOut(directives, at: index)
        nodes[index].claim = situation.withdrawalReason == nil ? offer(at: index) : nil
        if now - nodes[index].storedAt >= Self.saveSeconds { save(index) }
    }

    private mutating func deliverAnswers(at index: Int) {
        let time = time(at: index)
        let answers = nodes[index].answers
        nodes[index].answers = []
        for (name, result) in answers {
            if case .success = result, let job = scheduler.jobs.firstIndex(where: { $0.name == name }) {
                scheduler.jobs[job].isUnconfirmed = false
            }
            let directives = nodes[index].planner?.onSubmitted(name, result, now: time) ?? []
            carryOut(directives, at: index)
        }
    }

    private mutating func listIfDue(at index: Int) {
        let time = time(at: index)
        guard nodes[index].planner?.nextListingAt ?? .infinity <= time else { return }
        do throws(LaunchError) {
            let reports = try scheduler.list(now: now)
            let directives = nodes[index].planner?.onListing(reports, beganAt: time, now: time) ?? []
            carryOut(directives, at: index)
        } catch { nodes[index].planner?.onListingFailed(error.message, beganAt: time, now: time) }
    }

    private func offer(at index: Int) -> Ownership.Offer {
        guard openServers(at: index).isEmpty else { return Ownership.Offer(state: .running, reason: nil) }
        let status = nodes[index].planner?.status(now: time(at: index))
        return Ownership.Offer(state: status?.state.published ?? .stopped, reason: status?.reason)
    }

    private mutating func situation(at index: Int) -> Planner.Situation {
        var situation = Planner.Situation()
        situation.calendarOffsetSeconds = calendarTime - time(at: index)
        situation.reporting = nodes[index].reporting
        situation.answering = Set(answering(at: index))
        situation.busy = Set(openServers(at: index))
        situation.load.slotsPerServer = DayScript.slots
        if !situation.busy.isEmpty {
            let sessions = sessions
            let requests = sessions.reduce(0) { $0 + $1.requests }
            situation.load.running = min(requests, situation.busy.count * DayScript.slots)
            situation.load.waiting = requests - situation.load.running
            for session in sessions { situation.load.arrivals.add(session.requester) }
        }
        guard now - nodes[index].startsAt >= Self.startupSeconds else {
            situation.delayReason = "its node has just started"
            return situation
        }
        let reachable = scheduler.has(.partition, now: now) ? [] : nodes.indices.filter { $0 != index }
        let others = reachable.compactMap { other in
            nodes[other].claim.map { Ownership.Claim(node: "n\(other)", offers: [$0]) }
        }
        let own = Ownership.Claim(node: "n\(index)", offers: [offer(at: index)])
        let time = time(at: index)
        situation.apply(nodes[index].ownership.decide(own: own, others: others, now: time))
        return situation
    }

    mutating func save(_ index: Int) {
        guard let memory = nodes[index].planner?.memory else { return }
        nodes[index].stored = memory.shifted(by: calendarTime - time(at: index))
        let offset = calendarTime - time(at: index)
        nodes[index].storedTenants = nodes[index].tenants?.planners.map { $0.memory.shifted(by: offset) }
        nodes[index].storedAt = now
    }

    private mutating func carryOut(_ directives: [Planner.Directive], at index: Int) {
        guard !directives.isEmpty else { return }
        save(index)
        for directive in directives {
            check { invariants, site in invariants.before(directive, at: index, in: site) }
            switch directive {
            case .submit(let job):
                let walltime = Double(script.settings.walltimeSeconds ?? 0)
                let result = scheduler.submit(job, version, from: index, walltime: walltime, now: now)
                nodes[index].answers.append((job.name, result))
                noteEvent("node \(index) submits job \((try? result.get()) ?? "in vain"): \(job.reason)")
            case .cancel(let job):
                let time = time(at: index)
                if scheduler.cancel(id: job.id, now: now) { nodes[index].planner?.onCancelled(job.name, now: time) }
                trace("node \(index) cancels job \(job.id ?? job.name)")
            case .report(let event, let job, let reason):
                noteEvent("node \(index): job \(job.id ?? job.name) \(event.rawValue): \(reason)")
            }
        }
    }
}
