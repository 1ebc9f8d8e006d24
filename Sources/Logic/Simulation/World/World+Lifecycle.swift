import Gossip

// Node lifecycle: starting, stopping and pausing.

extension World {
    /// The first start of a node, unless a step has started or held it before.
    mutating func boot(_ node: Int) {
        if nodes[node].epoch == 0, !nodes[node].waitsForStep { start(node, .kept) }
        tracker.unstartedCount -= 1
        tracker.checkExpectations(at: now)
    }

    /// Starts a node that is stopped or has left. Has no effect on a running node.
    mutating func start(_ node: Int, _ disk: Step.Disk) {
        guard !nodes[node].isRunning || nodes[node].hasLeft else { return }
        if nodes[node].isRunning { stop(node, isSilent: false) }
        // 1. Read the stored state.
        let stored = nodes[node].disk.open(disk)
        let generation = max(stored.generation + 1, nodes[node].clock.seconds(at: now))
        nodes[node].disk.store(generation: generation)
        // 2. Create a new machine.
        nodes[node].epoch += 1
        nodes[node].isRunning = true
        nodes[node].isSilent = false
        nodes[node].busyUntil = now
        nodes[node].tickAt = VirtualTime.never
        nodes[node].pending = 0
        nodes[node].reachableSince = now
        sendLimits.begin(node, at: now)
        observations.clear(node)
        tracker.clear(node, at: now)
        if let trace { trace(TraceLine(at: now, .start(nodes[node].id, generation: generation))) }
        let seeds = scenario.seeds.filter { $0 != node && nodes.indices.contains($0) }
        let machine = GossipMachine(
            federation: World.federation, me: nodes[node].id, generation: generation, settings: scenario.settings,
            seeds: seeds.map(SimulatedNode.address), remembered: stored.remembered,
            random: mix64(seed ^ UInt64(node) << 32 ^ UInt64(nodes[node].epoch)),
            now: Instant(nanoseconds: now), wallSeconds: nodes[node].clock.seconds(at: now))
        nodes[node].process = NodeProcess(machine)
        observeSelf(node)
        updatePresence(node)
        // 3. Publish its records.
        renewIfExpired(node)
        publishIdentity(node)
        publishCatalog(node)
        publishLoad(node)
        scheduleRenewal(node)
        scheduleLoad(node)
        if nodes[node].misbehaviour != nil { scheduleAttack(node) }
    }

    static let federation = "simulated"

    /// Records a node's view of itself, which the machine creates without reporting a change.
    private mutating func observeSelf(_ node: Int) {
        let old = observations[node, node]
        let snapshot = nodes[node].process?.nodeSnapshot(of: nodes[node].id)
        observations[node, node].take(snapshot, at: UInt32(truncatingIfNeeded: now / 100_000_000))
        tracker.recordChange(node, node, old, observations[node, node])
        tracker.settle(node, at: now)
    }

    /// Updates whether a node should appear alive and whether its view is compared. A hostile member's view is ignored.
    mutating func updatePresence(_ node: Int) {
        let isPresent = nodes[node].isActive
        tracker.set(node, isCompared: isPresent && nodes[node].misbehaviour == nil, isPresent: isPresent, at: now)
    }

    /// kill -9. A node that was not started yet waits for a step to start it.
    mutating func stop(_ node: Int, isSilent: Bool) {
        nodes[node].waitsForStep = true
        guard nodes[node].isRunning else { return }
        if let counters = nodes[node].process?.machine.counters {
            for cause in RecordRefusal.allCases {
                if let count = counters.refusals[cause] { nodes[node].pastRefusals[cause, default: 0] += count }
            }
        }
        rememberMesh(node)
        nodes[node].process = nil
        nodes[node].isRunning = false
        nodes[node].isSilent = isSilent
        nodes[node].hasLeft = false
        updatePresence(node)
        // Messages that the kernel had buffered are refused or lost.
        nodes[node].isPaused = false
        let buffered = nodes[node].inbox + nodes[node].waiting
        nodes[node].inbox = []
        nodes[node].waiting = []
        for event in buffered { postpone(event, to: now, isProcessed: false) }
    }

    mutating func leave(_ node: Int) {
        guard nodes[node].isRunning, !nodes[node].hasLeft else { return }
        resume(node)
        act(node) { machine, context in
            machine.leave(now: context.now, wallSeconds: context.wallSeconds, authority: context.authority)
        }
        nodes[node].hasLeft = true
        updatePresence(node)
        queue.push(
            Event(.exit, at: now + VirtualTime.nanoseconds(World.leaveGraceSeconds), subject: node, tag: nodes[node].epoch))
    }

    /// Seconds for which a leaving node keeps responding.
    static let leaveGraceSeconds = 2.0

    mutating func exit(_ event: Event) {
        let node = Int(event.subject)
        if nodes[node].epoch == event.tag, nodes[node].hasLeft { stop(node, isSilent: false) }
    }

    mutating func pause(_ node: Int) {
        guard nodes[node].isRunning, !nodes[node].isPaused else { return }
        nodes[node].isPaused = true
        updatePresence(node)
    }

    mutating func resume(_ node: Int) {
        guard nodes[node].isPaused else { return }
        nodes[node].isPaused = false
        nodes[node].reachableSince = now
        updatePresence(node)
        let buffered = nodes[node].inbox
        nodes[node].inbox = []
        for event in buffered { postpone(event, to: now) }
    }

    /// Stores the addresses of the currently alive peers for the next start.
    private mutating func rememberMesh(_ node: Int) {
        guard !nodes[node].disk.isFull else { return }
        var remembered: [String] = []
        for other in nodes.indices where other != node && observations[node, other].isAlive {
            remembered.append(nodes[other].address)
            if remembered.count == Disk.maxRemembered { break }
        }
        if !remembered.isEmpty { nodes[node].disk.contents.remembered = remembered }
    }
}

// When and what nodes publish about themselves.

extension World {
    mutating func publishIdentity(_ node: Int) {
        let identity = Identity(
            api: "", mesh: nodes[node].address, certificate: nodes[node].certificate.text,
            certificateExpires: nodes[node].certificate.notAfter, software: "simulated", draining: nodes[node].isDraining)
        publish(.identity(identity), by: node)
    }

    mutating func publishCatalog(_ node: Int) {
        publish(.catalog(Catalog(models: [.simulated("m\(nodes[node].catalogNumber)")])), by: node)
    }

    mutating func publishLoad(_ node: Int) {
        let load = ModelLoad(id: "m", slots: 8, running: nodes[node].loadNumber % 9, waiting: 0)
        publish(.load(Load(models: [load])), by: node)
    }

    private mutating func publish(_ body: RecordBody, by node: Int) {
        act(node) { machine, context in
            machine.publish(body, now: context.now, wallSeconds: context.wallSeconds, authority: context.authority)
        }
    }

    /// Publishes for a step and records the resulting versions under its mark.
    mutating func publish(_ publication: Step.Publication, by group: [Int], mark: String?) {
        var items: [(origin: Int, kind: RecordKind, version: Version)] = []
        for node in group where nodes[node].isRunning && !nodes[node].isPaused {
            let kind: RecordKind
            switch publication {
            case .catalog:
                nodes[node].catalogNumber += 1
                publishCatalog(node)
                kind = .catalog
            case .drain:
                nodes[node].isDraining.toggle()
                publishIdentity(node)
                kind = .identity
            case .load:
                nodes[node].loadNumber += 4
                publishLoad(node)
                kind = .load
            }
            if let own = nodes[node].process?.machine.ownRecord(kind) { items.append((node, kind, own.record.version)) }
        }
        if let mark { tracker.publish(items, mark: mark) }
    }

    // MARK: - Scheduled changes

    mutating func scheduleLoad(_ node: Int) {
        guard let every = scenario.records.loadEverySeconds else { return }
        // Add jitter so that nodes do not synchronize.
        let wait = every * (0.5 + random.unit())
        queue.push(
            Event(.load, at: now + VirtualTime.nanoseconds(wait), subject: node, tag: nodes[node].epoch))
    }

    mutating func changeLoad(_ event: Event) {
        let node = Int(event.subject)
        guard nodes[node].isRunning, nodes[node].epoch == event.tag, !nodes[node].hasLeft else { return }
        if !nodes[node].isPaused {
            nodes[node].loadNumber += 1
            publishLoad(node)
        }
        scheduleLoad(node)
    }

    mutating func scheduleRenewal(_ node: Int) {
        guard let fraction = scenario.records.renewedAfter else { return }
        // Count back from the expiry on the node's own clock, which may be wrong.
        let marginSeconds = scenario.records.certificateSeconds * (1 - fraction)
        let wall = Double(nodes[node].clock.seconds(at: now))
        let wait = max(1, Double(nodes[node].certificate.notAfter) - marginSeconds - wall)
        queue.push(Event(.renewal, at: now + VirtualTime.nanoseconds(wait), subject: node, tag: nodes[node].epoch))
    }

    mutating func renewIfDue(_ event: Event) {
        let node = Int(event.subject)
        guard nodes[node].isRunning, nodes[node].epoch == event.tag, !nodes[node].hasLeft else { return }
        if nodes[node].isPaused { return postpone(event, to: now + 1_000_000_000) }
        renew(node, nodes[node].certificate.root)
        scheduleRenewal(node)
    }

    /// Replaces a certificate that expired while the node was down, before it starts.
    mutating func renewIfExpired(_ node: Int) {
        guard scenario.records.renewedAfter != nil else { return }
        if nodes[node].certificate.notAfter <= WallClock.trueSeconds(at: now) {
            replaceCertificate(node, nodes[node].certificate.root)
        }
    }

    /// Issues a new key and certificate and publishes them.
    mutating func renew(_ node: Int, _ root: Root) {
        replaceCertificate(node, root)
        if nodes[node].isRunning { publishIdentity(node) }
    }

    /// The issuer's clock is correct, whatever the node's own clock says.
    private mutating func replaceCertificate(_ node: Int, _ root: Root) {
        let old = nodes[node].certificate
        nodes[node].certificate = Certificate(
            node: old.node, key: old.key + 1, root: root,
            notAfter: WallClock.trueSeconds(at: now) + UInt64(scenario.records.certificateSeconds))
    }
}

// Slow nodes handle messages one at a time, like an event loop that is busy with other work.

extension World {
    mutating func slow(_ node: Int, _ seconds: ClosedRange<Double>?) {
        nodes[node].handlingSeconds = seconds
        guard seconds == nil else { return }
        nodes[node].busyUntil = now
        let waiting = nodes[node].waiting
        nodes[node].waiting = []
        for event in waiting { postpone(event, to: now, isProcessed: true) }
    }

    /// Returns whether a message is handled now. A paused or busy node defers it.
    mutating func admitOrDefer(_ event: Event, _ node: Int) -> Bool {
        if nodes[node].isPaused {
            if event.kind == .request { armTimeout(Int(event.flight)) }
            nodes[node].inbox.append(event)
            return false
        }
        guard !event.isProcessed, nodes[node].handlingSeconds != nil else { return true }
        nodes[node].waiting.append(event)
        // The queueing delay is not known yet, so arm the sender's timeout. As in a real node, it also applies to a reply that waits.
        armTimeout(Int(event.flight))
        if nodes[node].busyUntil <= now { serveNext(node) }
        return false
    }

    /// Goes on to the next message when a slow node has finished one, even if that one's exchange has timed out meanwhile.
    mutating func serveNext(after event: Event) {
        let node = Int(event.subject)
        if event.isProcessed, !nodes[node].isPaused { serveNext(node) }
    }

    /// Starts processing the next message, skipping those of exchanges that have timed out.
    private mutating func serveNext(_ node: Int) {
        guard let range = nodes[node].handlingSeconds else { return }
        while let event = nodes[node].waiting.first {
            nodes[node].waiting.removeFirst()
            guard flights.holds(event) else { continue }
            let slot = Int(event.flight)
            if event.kind == .request, !flights[slot].isAwaited {
                flights[slot].isInTransit = false
                flights.settle(slot)
                continue
            }
            let seconds = random.within(range)
            nodes[node].busyUntil = now + VirtualTime.nanoseconds(seconds)
            return postpone(event, to: nodes[node].busyUntil, isProcessed: true)
        }
    }
}
