import Gossip

// Invariants that must hold after every event, checked wherever something changed.

extension World {
    /// The invariant violated by a change in an observer's view of a node, if any.
    func checkObservation(_ observer: Int, _ origin: Int, _ old: ObservedNode, _ new: ObservedNode) -> (
        kind: Failure.Kind, text: String
    )? {
        func describe(_ text: String) -> String {
            "\(nodes[observer].id) shows \(nodes[origin].id) \(text)"
        }
        // 1. A dead generation never returns.
        if new.isAlive || new.state == .unreachable, new.generation <= old.endedGeneration {
            return (
                .resurrected,
                describe("as \(new.state?.rawValue ?? "") in generation \(new.generation), which it had seen end")
            )
        }
        guard new.state != nil else { return nil }
        // 2. The origin signed every version.
        let held = new.digest
        if held.identity > 0 || held.catalog > 0 || held.load > 0, !registry.signed[origin].covers(held) {
            return (.forged, describe("in versions that it never signed: \(held)"))
        }
        // 3. Versions never decrease.
        guard old.state != nil else { return nil }
        if new.generation < old.generation {
            return (.versionDecreased, describe("in generation \(new.generation) after \(old.generation)"))
        }
        guard new.generation == old.generation else { return nil }
        for (name, before, after) in [
            ("identity", old.identity, new.identity), ("catalog", old.catalog, new.catalog), ("load", old.load, new.load),
        ] where after < before {
            return (.versionDecreased, describe("with \(name) \(after) after \(before)"))
        }
        return nil
    }

    /// Checks that a record in a view was signed by its origin.
    func checkRecord(_ held: SignedRecord, of origin: Int, at observer: Int) -> String? {
        do throws(RecordRefusal) {
            let opened = try registry.open(held.token)
            guard opened.token.certificate.node == UInt32(origin), opened.signed == held else {
                return "\(nodes[observer].id) holds a record of \(nodes[origin].id) that is not what was signed"
            }
            return nil
        } catch {
            return "\(nodes[observer].id) holds a record of \(nodes[origin].id) that is \(error)"
        }
    }

    /// Checks that a machine's stored data is within its limits.
    mutating func checkMemoryLimits(_ node: Int) {
        guard let process = nodes[node].process else { return }
        tracker.maxRecordBytes = max(tracker.maxRecordBytes, process.recordBytes)
        let settings = scenario.settings
        for (what, count, maximum) in [
            ("bytes of records", process.recordBytes, settings.memoryBytes),
            ("nodes", process.nodeCount, settings.maximumNodes),
            ("tombstones", process.tombstoneCount, settings.maximumTombstones),
        ] where count > maximum {
            fail(.limitExceeded, "\(nodes[node].id) holds \(count) \(what); \(maximum) allowed")
        }
    }

    /// Audits one node's whole view: it must match the reported changes and stay within its limits.
    mutating func audit() {
        tracker.sampleTraffic()
        let second = Int(now / SendLimitChecker.auditNanoseconds)
        queue.push(Event(.audit, at: now + SendLimitChecker.auditNanoseconds, subject: 0))
        // Audit less often in a large mesh, where it is expensive.
        guard nodes.count <= World.maxEncodedNodes || second % 10 == 0 else { return }
        let index = second / (nodes.count <= World.maxEncodedNodes ? 1 : 10) % nodes.count
        guard let process = nodes[index].process else { return }
        var knownCount = 0
        for origin in nodes.indices {
            let snapshot = process.nodeSnapshot(of: nodes[origin].id)
            let known = observations[index, origin]
            knownCount += snapshot == nil ? 0 : 1
            let bytes = process.recordBytes(of: nodes[origin].id)
            if bytes > scenario.settings.bytesPerOrigin {
                fail(.limitExceeded, "\(nodes[index].id) holds \(bytes) B of \(nodes[origin].id)")
            }
            guard snapshot?.state == known.state else {
                return fail(
                    .unreportedChange,
                    "\(nodes[index].id) shows \(nodes[origin].id) as \(snapshot?.state.rawValue ?? "unknown") but reported \(known.state?.rawValue ?? "unknown")"
                )
            }
            if let digest = snapshot?.digest,
                digest.generation != known.generation || digest.identity != UInt64(known.identity)
                    || digest.catalog != UInt64(known.catalog) || digest.load != UInt64(known.load)
            {
                return fail(
                    .unreportedChange, "\(nodes[index].id) shows \(nodes[origin].id) in versions that it did not report")
            }
        }
        if knownCount != process.nodeCount { fail(.forged, "\(nodes[index].id) holds nodes that do not exist") }
    }
}

/// One observer's view of one node, and the generations that it must never show again. Compact, since there is one per pair of nodes.
struct ObservedNode {
    var generation: UInt64 = 0
    /// The highest generation that the observer has seen as dead or left.
    var endedGeneration: UInt64 = 0
    var identity: UInt32 = 0
    var catalog: UInt32 = 0
    var load: UInt32 = 0
    /// When it became suspect, in tenths of a second.
    var suspectAt: UInt32 = 0
    /// The node's state; nil if it is not in the view.
    var state: NodeState?

    var digest: DigestEntry {
        DigestEntry(
            origin: 0, generation: generation, identity: UInt64(identity), catalog: UInt64(catalog), load: UInt64(load))
    }

    /// Whether the node is dead, left or unknown, which are equivalent when looking for nodes.
    var isGone: Bool { state == nil || state == .dead || state == .left }

    /// Whether the node is considered usable. A suspicion is not a verdict.
    var isAlive: Bool { state == .alive || state == .suspect }

    /// A hash for comparing views: whether the node is present, whether it is alive, and its record versions.
    func fingerprint(of origin: Int, withLoad: Bool) -> UInt64 {
        guard !isGone else { return 0 }
        var hash = mix64(UInt64(origin) << 1 | (isAlive ? 1 : 0))
        hash = mix64(hash ^ generation)
        hash = mix64(hash ^ UInt64(identity) << 32 ^ UInt64(catalog))
        return withLoad ? mix64(hash ^ UInt64(load)) : hash
    }

    mutating func take(_ snapshot: NodeSnapshot?, at deciseconds: UInt32) {
        guard let snapshot else {
            generation = 0
            identity = 0
            catalog = 0
            load = 0
            state = nil
            return
        }
        if snapshot.state == .suspect, state != .suspect { suspectAt = deciseconds }
        state = snapshot.state
        generation = snapshot.digest.generation
        identity = UInt32(truncatingIfNeeded: snapshot.digest.identity)
        catalog = UInt32(truncatingIfNeeded: snapshot.digest.catalog)
        load = UInt32(truncatingIfNeeded: snapshot.digest.load)
        if state == .dead || state == .left { endedGeneration = max(endedGeneration, generation) }
    }
}

/// Every node's view of every other node.
struct ObservationTable {
    let count: Int
    private var all: [ObservedNode]

    init(nodes: Int) {
        count = nodes
        all = Array(repeating: ObservedNode(), count: nodes * nodes)
    }

    subscript(observer: Int, origin: Int) -> ObservedNode {
        _read { yield all[observer * count + origin] }
        _modify { yield &all[observer * count + origin] }
    }

    /// Resets the view of a restarted node, which has no entries or tombstones.
    mutating func clear(_ observer: Int) {
        for origin in 0..<count { all[observer * count + origin] = ObservedNode() }
    }
}

/// Independently checks the send limits that each machine must enforce itself.
struct SendLimitChecker {
    private struct Sender {
        /// The bytes that the node may send now, tracked independently of its own budget.
        var level: Double
        var filledAt: UInt64
        /// Conversations begun since the last round.
        var conversations = 0
    }

    private let settings: Settings
    private var senders: [Sender]

    /// The interval between full audits of one node's view.
    static let auditNanoseconds: UInt64 = 1_000_000_000

    init(_ settings: Settings, nodes: Int) {
        self.settings = settings
        senders = Array(repeating: Sender(level: settings.burstBytes, filledAt: 0), count: nodes)
    }

    /// Resets the limits for a node that starts.
    mutating func begin(_ node: Int, at now: UInt64) {
        senders[node] = Sender(level: settings.burstBytes, filledAt: now)
    }

    mutating func endRound(_ node: Int) { senders[node].conversations = 0 }

    /// - Parameter bytes: the message's size including its headers.
    /// - Returns: a description of the limit that the message exceeds; nil if none.
    mutating func sent(
        _ message: Message, bytes: Int, by node: Int, isRequest: Bool, pending: Int, now: UInt64
    ) -> String? {
        if pending > settings.maximumPendingExchanges {
            return "has \(pending) exchanges in flight; \(settings.maximumPendingExchanges) allowed"
        }
        if let text = spend(bytes, by: node, now: now) { return text }
        if isRequest, message.body.opensConversation {
            senders[node].conversations += 1
            // Allow twice the limit, because some conversations in a round's first tick belong to the previous round.
            if senders[node].conversations > 2 * settings.peersPerTick {
                return
                    "begins \(senders[node].conversations) conversations in one period; \(2 * settings.peersPerTick) allowed"
            }
        }
        if message.claims.count > WireLimits.claims { return "sends \(message.claims.count) claims" }
        guard case .delta(let delta) = message.body, delta.items.count > 1 else { return nil }
        if delta.items.count > settings.deltaRecords {
            return "sends \(delta.items.count) records; \(settings.deltaRecords) allowed"
        }
        let recordBytes = delta.items.reduce(0) { $0 + $1.token.count }
        return recordBytes > settings.deltaBytes
            ? "sends \(recordBytes) bytes of records; \(settings.deltaBytes) allowed" : nil
    }

    private mutating func spend(_ bytes: Int, by node: Int, now: UInt64) -> String? {
        let seconds = VirtualTime.seconds(now - senders[node].filledAt)
        let level = min(settings.burstBytes, senders[node].level + seconds * settings.bytesPerSecond) - Double(bytes)
        senders[node].level = level
        senders[node].filledAt = now
        // Allow for floating-point rounding.
        return level < -1 ? "sends \(Int(-level)) bytes more than its budget" : nil
    }
}

extension Message.Body {
    /// Whether the message starts a conversation rather than continuing one.
    fileprivate var opensConversation: Bool {
        switch self {
        case .announce, .ping, .probe, .probeResult: true
        case .summary, .buckets, .digest, .delta, .ack: false
        }
    }
}
