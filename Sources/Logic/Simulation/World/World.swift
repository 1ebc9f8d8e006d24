import Gossip

/// A federation of real gossip machines with a virtual clock and network. The scenario and the seed determine everything that happens.
///
/// Never copied, but not `~Copyable`: with so many nested fields, the compiler would take a minute to check that.
struct World {
    let scenario: Scenario
    let seed: UInt64
    let registry: Registry
    /// The steps in time order, including those added by chaos.
    let steps: [Step]
    let groups: [String: [Int]]

    var now: UInt64 = 0
    var queue = EventQueue()
    var random: SeededGenerator
    var nodes: [SimulatedNode]
    var network: NetworkModel
    var connectivity: Connectivity
    /// When connectivity last changed.
    var connectivityChangedAt: UInt64 = 0
    var links = Links()
    var flights = Flights()
    var observations: ObservationTable
    var tracker: ExpectationTracker
    var sendLimits: SendLimitChecker
    var storms: [Storm] = []
    /// Events handled.
    var handled = 0
    /// The last step that was performed.
    var lastStep: Int?
    var failure: Failure?
    var measures: [Measure] = []
    /// A hash of all events so far.
    var fingerprint = Fingerprint()
    /// Whether messages are encoded and decoded in transit.
    let encodes: Bool
    let trace: ((borrowing TraceLine) -> Void)?

    /// The largest mesh in which every message is encoded and decoded. Larger meshes only count its length.
    static let maxEncodedNodes = 64
    /// Number of events at one instant, plus an allowance per node, after which the simulation counts as stalled.
    static let maxEventsPerInstant = 200_000
    static let maxEventsPerInstantPerNode = 20

    init(_ scenario: Scenario, seed: UInt64, trace: ((borrowing TraceLine) -> Void)? = nil) {
        let names = (0..<scenario.nodes).map { scenario.nodeID($0) }
        let resolved = scenario.resolved(seed: seed)
        self.scenario = resolved.scenario
        self.seed = seed
        self.trace = trace
        self.steps = resolved.scenario.steps
        self.groups = resolved.groups
        self.random = SeededGenerator(seed: mix64(seed ^ 0x776f_726c_64))
        self.network = scenario.network
        self.connectivity = Connectivity(nodes: scenario.nodes)
        self.observations = ObservationTable(nodes: scenario.nodes)
        self.encodes = scenario.nodes <= World.maxEncodedNodes
        let replays = resolved.scenario.steps.contains { if case .misbehave(_, .replay) = $0.action { true } else { false } }
        self.registry = Registry(seed: seed, names: names, storesForReplay: replays)
        let notAfter = WallClock.startSeconds + UInt64(scenario.records.certificateSeconds)
        self.nodes = names.enumerated().map { index, id in
            let certificate = Certificate(node: UInt32(index), key: 1, root: .old, notAfter: notAfter)
            return SimulatedNode(id: id, index: index, certificate: certificate)
        }
        self.tracker = ExpectationTracker(resolved.scenario, groups: resolved.groups)
        self.sendLimits = SendLimitChecker(scenario.settings, nodes: scenario.nodes)
        for index in steps.indices {
            queue.push(Event(.step, at: VirtualTime.nanoseconds(steps[index].at), subject: index))
        }
        let spread = VirtualTime.nanoseconds(scenario.startWithinSeconds)
        for index in nodes.indices {
            let at = scenario.nodes > 1 ? UInt64(Double(spread) * Double(index) / Double(scenario.nodes)) : 0
            queue.push(Event(.boot, at: at, subject: index))
        }
        queue.push(Event(.audit, at: SendLimitChecker.auditNanoseconds, subject: 0))
    }

    /// Runs to the end, or to the first violated invariant.
    mutating func run(progress: ((Double) -> Void)?) {
        mark(nil)
        let end = VirtualTime.nanoseconds(scenario.runSeconds)
        var eventsAtInstant = 0
        while failure == nil, let event = queue.pop(until: end) {
            eventsAtInstant = event.at > now ? 0 : eventsAtInstant + 1
            if eventsAtInstant > World.maxEventsPerInstant + World.maxEventsPerInstantPerNode * nodes.count {
                fail(.stalled, "time stands still: \(event.kind) of \(event.subject) keeps repeating")
            }
            now = max(now, event.at)
            handled += 1
            if handled & 0xffff == 0, let progress { progress(VirtualTime.seconds(now) / scenario.runSeconds) }
            handle(event)
        }
        if failure == nil { now = end }
        finish()
    }

    private mutating func handle(_ event: Event) {
        fingerprint.add(event)
        let subject = Int(event.subject)
        switch event.kind {
        case .tick: tick(event)
        case .request:
            serveNext(after: event)
            handleRequest(event)
        case .reply:
            serveNext(after: event)
            handleReply(event)
        case .reset, .timeout: handleFailure(event)
        case .step: perform(subject)
        case .boot: boot(subject)
        case .exit: exit(event)
        case .renewal: renewIfDue(event)
        case .load: changeLoad(event)
        case .storm: storm(event)
        case .mischief: performAttack(event)
        case .audit: audit()
        }
    }

    mutating func fail(_ kind: Failure.Kind, _ text: String) {
        guard failure == nil else { return }
        failure = Failure(kind: kind, text: text, step: lastStep, seconds: VirtualTime.seconds(now))
    }

    /// Reschedules an event.
    mutating func postpone(_ event: Event, to moment: UInt64, isProcessed: Bool? = nil) {
        var event = event
        event.at = moment
        event.isProcessed = isProcessed ?? event.isProcessed
        queue.push(event)
    }
}

/// A running hash of all events in order.
struct Fingerprint {
    private(set) var value: UInt64 = 0x6d65_7368

    mutating func add(_ event: Event) {
        value = mix64(
            value ^ event.at &* 31 ^ UInt64(event.kind.rawValue) << 56 ^ UInt64(UInt32(bitPattern: event.subject)) << 24)
    }
}

// Calls the machines and executes their directives.

/// The time and authority passed to a machine with each event.
struct EventContext {
    let now: Instant
    let wallSeconds: UInt64
    let authority: SimulatedAuthority
}

extension World {
    func context(of node: Int) -> EventContext {
        let wall = nodes[node].clock.seconds(at: now)
        return EventContext(
            now: Instant(nanoseconds: now), wallSeconds: wall,
            authority: SimulatedAuthority(
                registry: registry, certificate: nodes[node].certificate, trust: nodes[node].trust,
                sizes: scenario.records, wallSeconds: wall))
    }

    /// Runs a handler of a node's machine and carries out its directives.
    mutating func act(_ node: Int, _ handler: (inout GossipMachine, EventContext) -> [Directive]) {
        let context = context(of: node)
        guard let process = nodes[node].process else { return }
        let directives = process.handle { handler(&$0, context) }
        var hasChanged = false
        for directive in directives {
            switch directive {
            case .exchange(let id, let contact, let message, let timeoutSeconds):
                send(message, from: node, exchange: id, to: contact, timeoutSeconds: timeoutSeconds)
            case .changed(let change):
                hasChanged = true
                recordChange(change, at: node)
            case .persistGeneration(let generation): nodes[node].disk.store(generation: generation)
            case .log(let notice): if let trace { trace(TraceLine(at: now, .notice(nodes[node].id, notice))) }
            }
        }
        if hasChanged {
            checkMemoryLimits(node)
            tracker.settle(node, at: now)
        }
        scheduleTick(node)
    }

    private mutating func scheduleTick(_ node: Int) {
        guard let next = nodes[node].process?.nextTick, next < nodes[node].tickAt else { return }
        nodes[node].tickAt = next
        queue.push(Event(.tick, at: max(next, now), subject: node, tag: nodes[node].epoch))
    }

    mutating func tick(_ event: Event) {
        let node = Int(event.subject)
        guard nodes[node].isRunning, nodes[node].epoch == event.tag, event.isProcessed || nodes[node].tickAt <= event.at
        else {
            return
        }
        if nodes[node].isPaused { return nodes[node].inbox.append(event) }
        if nodes[node].busyUntil > now, !event.isProcessed {
            return postpone(event, to: nodes[node].busyUntil, isProcessed: true)
        }
        nodes[node].tickAt = VirtualTime.never
        guard let next = nodes[node].process?.nextTick, next <= now else { return scheduleTick(node) }
        let rounds = nodes[node].process?.rounds
        act(node) { machine, context in
            machine.onTick(now: context.now, wallSeconds: context.wallSeconds, authority: context.authority)
        }
        if nodes[node].process?.rounds != rounds { sendLimits.endRound(node) }
    }

    /// Records a change in a node's view and checks the invariants.
    private mutating func recordChange(_ change: Change, at observer: Int) {
        if let trace { trace(TraceLine(at: now, .change(nodes[observer].id, change))) }
        let id =
            switch change {
            case .nodeState(let id, _, _), .record(let id, _), .forgotten(let id): id
            }
        guard let origin = scenario.index(of: id) else {
            return fail(.forged, "\(nodes[observer].id) shows \(id), which does not exist")
        }
        let old = observations[observer, origin]
        let snapshot = nodes[observer].process?.nodeSnapshot(of: id)
        observations[observer, origin].take(snapshot, at: UInt32(truncatingIfNeeded: now / 100_000_000))
        let new = observations[observer, origin]
        if let violation = checkObservation(observer, origin, old, new) { fail(violation.kind, violation.text) }
        if case .record(_, let kind) = change, let held = nodes[observer].process?.heldRecord(kind, of: id),
            let text = checkRecord(held, of: origin, at: observer)
        {
            fail(.forged, text)
        }
        if case .nodeState(_, let from, let to) = change { checkVerdict(observer, origin, from: from, to: to, old) }
        tracker.recordChange(observer, origin, old, new)
    }

}

// The scenario's steps.

extension World {
    mutating func perform(_ index: Int) {
        let step = steps[index]
        let before =
            lastStep.map { VirtualTime.nanoseconds(steps[$0].at) } ?? VirtualTime.nanoseconds(scenario.startWithinSeconds)
        lastStep = index
        if let trace { trace(TraceLine(at: now, .step(index, step.action))) }
        switch step.action {
        case .start(let group, let disk): for node in members(group) { start(node, disk) }
        case .crash(let group, let isSilent): for node in members(group) { stop(node, isSilent: isSilent) }
        case .leave(let group): for node in members(group) { leave(node) }
        case .pause(let group): for node in members(group) { pause(node) }
        case .resume(let group): for node in members(group) { resume(node) }
        case .slow(let group, let seconds): for node in members(group) { slow(node, seconds) }
        case .clock(let group, let offset, let drift):
            for node in members(group) {
                nodes[node].clock = WallClock(offsetSeconds: offset, driftPartsPerMillion: drift, setAt: now)
            }
        case .publish(let group, let publication, let mark):
            if let mark { self.mark(mark, since: before) }
            publish(publication, by: members(group), mark: mark)
            tracker.checkExpectations(at: now)
        case .storm(let group, let every, let duration): beginStorm(members(group), every, duration)
        case .partition(let groups):
            connectivity.split(groups.map { members($0) })
            connectivityChangedAt = now
        case .cut(let from, let to):
            connectivity.cut(from: members(from), to: members(to))
            connectivityChangedAt = now
        case .clog(let group, let isOn):
            connectivity.clog(members(group), isOn)
            connectivityChangedAt = now
        case .heal:
            connectivity.heal()
            connectivityChangedAt = now
        case .network(let model): network = model
        case .diskFull(let group, let isFull): for node in members(group) { nodes[node].disk.isFull = isFull }
        case .damageDisk(let group): for node in members(group) { nodes[node].disk.contents = Disk.Contents() }
        case .renew(let group, let underNewRoot):
            for node in members(group) { renew(node, underNewRoot ? .new : .old) }
        case .trust(let group, let old, let new):
            for node in members(group) { nodes[node].trust = RootTrust(old: old, new: new) }
            connectivityChangedAt = now
        case .misbehave(let group, let misbehaviour): for node in members(group) { misbehave(node, misbehaviour) }
        case .mark(let name): mark(name, since: before)
        }
    }

    func members(_ group: String) -> [Int] { groups[group] ?? [] }

    mutating func mark(_ name: String?, since lastStep: UInt64 = 0) {
        tracker.mark(name, at: now, since: lastStep, sent: nodes.map(\.sent))
    }

    // MARK: - Storms

    private mutating func beginStorm(_ group: [Int], _ every: Double, _ duration: Double) {
        guard every > 0 else { return }
        storms.append(Storm(nodes: group, everySeconds: every, endsAt: now + VirtualTime.nanoseconds(duration)))
        queue.push(Event(.storm, at: now, subject: storms.count - 1))
    }

    mutating func storm(_ event: Event) {
        let storm = storms[Int(event.subject)]
        guard now <= storm.endsAt else { return }
        publish(.catalog, by: storm.nodes, mark: nil)
        postpone(event, to: now + VirtualTime.nanoseconds(storm.everySeconds))
    }
}

/// A period of repeated catalog changes.
struct Storm {
    let nodes: [Int]
    let everySeconds: Double
    let endsAt: UInt64
}
