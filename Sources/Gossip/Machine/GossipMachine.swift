/// One node's view of the mesh, kept current by exchanging signed records with peers. It is a value with no clock, entropy, network or keys of
/// its own. Each handler takes an event and the time, and returns an ordered list of directives. The same seed and events give the same
/// directives (docs/internals/gossip.md).
public struct GossipMachine: Sendable {
    public let federation: String
    public let me: NodeID
    public let settings: Settings
    /// This node's generation. It increases when a peer holds a higher one for us.
    public internal(set) var generation: UInt64
    public internal(set) var counters = Counters()
    /// True after `leave`: the machine still replies but starts no exchanges.
    public internal(set) var hasLeft = false

    /// The hash that identifies `me` in digests.
    let myHash: UInt64
    var now: Instant
    var wallSeconds: UInt64
    var random: SeededGenerator
    var seeds: [Seed]
    var seedIndex = 0
    /// The addresses of nodes that are no longer members. No seed among them is tried.
    public var formerMemberAddresses: Set<String> = []

    var nodes: NodeTable
    var active = ActiveView()
    /// Tombstones by name hash.
    var tombstones: [UInt64: Tombstone] = [:]
    /// When the next node state expires or the tombstones are next swept.
    var retireAt: Instant
    var own = OwnRecords()
    /// The reputation of each peer that has contacted us.
    var reputations: [UInt64: PeerReputation] = [:]
    /// Recently rejected tokens by sender, so that they are not verified again.
    var refused = RefusedTokens()

    var pending: [ExchangeID: PendingExchange] = [:]
    var lastExchangeID: UInt64 = 0
    var catchUpsLeft = 0
    /// Conversations begun since the round began.
    var startedInRound = 0
    /// Conversations begun in this round in response to other nodes' requests or claims.
    var startedForOthers = 0
    var hasAnnouncedInRound = false
    var budget: Budget
    var nextRoundAt: Instant
    /// When a change to announce was last received or created.
    var lastUpdateAt: Instant?
    private var hasDeferredRound = false

    var probeOrder: [UInt64] = []
    /// Nodes to probe because of other nodes' claims.
    var unconfirmedSuspicions: [UInt64: UnconfirmedSuspicion] = [:]
    var urgentProbes: [UInt64] = []
    var indirect: [UInt64: IndirectProbe] = [:]
    /// When suspected nodes are next evaluated and probed.
    var verifyAt: Instant
    /// Whether the current event added evidence to a suspicion, so that a verdict may be due before `verifyAt`.
    var hasNewEvidence = false
    /// When accused nodes are next probed.
    var urgentProbeAt: Instant
    private static let urgentProbeIntervalSeconds = 0.1
    /// Lifeguard's local health multiplier. 0 is healthy; higher values lengthen timeouts and rounds.
    var healthPenalty = 0
    var losses = LossEstimator()
    var lag = LagEstimator()
    var verdictsSuspendedSince: Instant?
    /// When any peer last replied to us or contacted us.
    var anyContactAt: Instant?
    /// Nodes that recently became suspect or unreachable, newest last.
    var recentFailures: [UInt64] = []

    var pendingUpdates: [PendingAnnouncement] = []
    var pendingClaims: [Claim] = []
    /// Number of other nodes' verdicts forwarded in this round.
    var rumorsInRound = 0
    /// Nodes first introduced by the current message.
    var newlyAdmitted: [UInt64] = []
    var announcedAt: Instant?
    var fetches: [UInt64: Fetch] = [:]
    /// When the next overdue fetch is retried with its fallback peer.
    var fetchDueAt: Instant?

    var directives: [Directive] = []

    /// - Parameters:
    ///   - federation: the federation's name. Records of other federations are rejected.
    ///   - me: this node.
    ///   - generation: max(stored + 1, seconds since 1970). The caller must persist it first.
    ///   - seeds: `host:port` of mesh ports to join through; may include our own.
    ///   - remembered: addresses from the last known mesh. They are only hints, tried while no peer is alive.
    ///   - seed: the random seed.
    ///   - now: the caller's monotonic clock.
    ///   - wallSeconds: seconds since 1970.
    public init(
        federation: String, me: NodeID, generation: UInt64, settings: Settings = Settings(), seeds: [String],
        remembered: [String] = [], random seed: UInt64, now: Instant, wallSeconds: UInt64
    ) {
        self.federation = federation
        self.me = me
        self.myHash = me.digestHash
        self.generation = min(max(generation, 1), DigestEntry.maximumGeneration)
        self.settings = settings
        self.seeds = []
        for address in seeds where !self.seeds.contains(where: { $0.address == address }) {
            self.seeds.append(Seed(address: address))
        }
        for address in remembered.prefix(GossipMachine.maxRememberedAddresses)
        where !self.seeds.contains(where: { $0.address == address }) {
            self.seeds.append(Seed(address: address, isRemembered: true))
        }
        self.random = SeededGenerator(seed: seed)
        self.now = now
        self.wallSeconds = wallSeconds
        self.nextRoundAt = now
        self.verifyAt = now
        self.urgentProbeAt = now
        self.retireAt = now
        self.budget = Budget(settings, now: now)
        self.nodes = NodeTable(me: myHash)
        nodes.insert(NodeEntry(id: me, hash: myHash, generation: self.generation, now: now))
    }

    /// Maximum number of addresses used from the last known mesh.
    public static let maxRememberedAddresses = 256

    /// This node's view of the federation. Rebuilt on every access.
    public var view: MeshView { MeshView(at: now, nodes: nodes.byName.map { nodes.entries[$0].view }) }

    /// This node's view of one node.
    public func node(_ id: NodeID) -> NodeView? { nodes[id]?.view }

    /// Our latest signed record of a kind, for attaching to responses.
    public func ownRecord(_ kind: RecordKind) -> SignedRecord? { nodes[myHash]?[kind] }

    /// Bytes of all signed records held.
    public var recordBytes: Int { nodes.recordBytes }

    public var tombstoneCount: Int { tombstones.count }

    public var nodeCount: Int { nodes.count }

    /// Whether the peer's messages are being ignored.
    public func isGreylisted(_ peer: NodeID) -> Bool { reputations[peer.digestHash]?.isGreylisted ?? false }

    /// The latest time at which `onTick` must be called.
    public var nextTick: Instant {
        guard !hasLeft else { return max(nextRoundAt, now) }
        var next = nextRoundAt
        for (_, probe) in indirect { next = min(next, probe.deadline) }
        if needsEarlyProbe { next = min(next, verifyAt) }
        if !urgentProbes.isEmpty { next = min(next, urgentProbeAt) }
        if let due = loadDueAt { next = min(next, due) }
        if let due = fetchDueAt { next = min(next, due) }
        if !pendingUpdates.isEmpty || !pendingClaims.isEmpty { next = min(next, announceDueAt) }
        return max(next, now)
    }

    /// Performs the work that is due. Call it at `nextTick`; additional calls are harmless.
    public mutating func onTick(now: Instant, wallSeconds: UInt64, authority: some RecordAuthority) -> [Directive] {
        begin(now, wallSeconds)
        guard !hasLeft else {
            nextRoundAt = self.now.adding(seconds: settings.periodSeconds)
            return finish()
        }
        // 1. Handle timeouts and overdue work.
        expireExchanges()
        expireIndirectProbes()
        retryOverdueFetches()
        publishDueLoad(authority)
        // 2. Start a round if one is due.
        if self.now >= nextRoundAt, !deferRoundIfNeeded() {
            counters.ticks += 1
            startedInRound = 0
            startedForOthers = 0
            rumorsInRound = 0
            hasAnnouncedInRound = false
            retireOldStates()
            forgetOldFetches()
            beginRound()
            let jitter = 1 + settings.periodJitter * (2 * random.unit() - 1)
            nextRoundAt = self.now.adding(seconds: settings.periodSeconds * jitter * roundStretch)
        }
        // 3. Probe accused and suspected nodes.
        if self.now >= urgentProbeAt {
            urgentProbeAt = self.now.adding(seconds: GossipMachine.urgentProbeIntervalSeconds)
            probeAccusedNodes()
        }
        if self.now >= verifyAt {
            advanceSuspicions()
            probeSuspects()
            verifyAt = self.now.adding(seconds: suspectProbeIntervalSeconds)
        }
        return finish()
    }

    /// Defers a round once, by half a period, after a recent change. The change is still propagating, so a round would only find that peers lack
    /// it.
    private mutating func deferRoundIfNeeded() -> Bool {
        guard let lastUpdateAt, now.seconds(since: lastUpdateAt) < settings.periodSeconds / 2, !hasDeferredRound else {
            hasDeferredRound = false
            return false
        }
        hasDeferredRound = true
        nextRoundAt = now.adding(seconds: settings.periodSeconds / 2)
        return true
    }

    // MARK: - Common to all handlers

    /// Advances the clock and detects process pauses. Timeouts during a pause are not evidence of failure.
    mutating func begin(_ now: Instant, _ wallSeconds: UInt64) {
        let delaySeconds = now.seconds(since: nextTick)
        self.now = max(self.now, now)
        self.wallSeconds = wallSeconds
        newlyAdmitted.removeAll(keepingCapacity: true)
        budget.fill(settings, now: self.now)
        guard delaySeconds > settings.pauseSeconds, !hasLeft else { return }
        directives.append(.log(.paused(seconds: delaySeconds)))
        for id in pending.keys { pending[id]?.spansPause = true }
        indirect.removeAll()
        unconfirmedSuspicions.removeAll()
        urgentProbes.removeAll()
        for hash in nodes.suspected {
            nodes.touch(hash) {
                $0.suspicion?.startedAt = self.now
                $0.suspicion?.failures = 0
            }
        }
        nextRoundAt = self.now
    }

    /// Completes the current event and returns its directives.
    mutating func finish() -> [Directive] {
        if hasNewEvidence, !hasLeft { advanceSuspicions() }
        hasNewEvidence = false
        announceIfDue()
        defer { directives = [] }
        return directives
    }

    mutating func remove(_ hash: UInt64) {
        nodes.remove(hash)
        probeOrder.removeAll { $0 == hash }
        urgentProbes.removeAll { $0 == hash }
        recentFailures.removeAll { $0 == hash }
        indirect[hash] = nil
        unconfirmedSuspicions[hash] = nil
    }

    /// Whether the mesh is large enough for this node to use an active view.
    var usesActiveView: Bool { nodes.live.count > settings.activeViewAbove }

    /// The peers eligible for rounds and announcements.
    func partners() -> [UInt64] {
        usesActiveView && !active.isEmpty ? active.members : nodes.live.map { nodes.entries[$0].hash }
    }
}

/// A seed address and the node that last responded there, if any.
struct Seed: Sendable {
    let address: String
    var node: NodeID?
    /// Whether the address is from the last known mesh. Such seeds are tried only while no peer is alive.
    var isRemembered = false
    /// Whether it was learned while the node runs.
    var isAdded = false
}

/// An outgoing exchange that is in flight.
struct PendingExchange: Sendable {
    enum Purpose: Sendable, Equatable {
        /// A routine probe, such as the first message of a round. Its failure suggests that the node is down.
        case probe
        /// An announcement. Its failure also suggests that the node is down.
        case announce
        /// The first probe of a node that others have accused.
        case probeAccused
        /// A probe of a suspected node, which yields evidence for or against it.
        case probeSuspect
        /// A transfer of records, which can be slow for many reasons.
        case transfer
        /// A request to a helper to probe `target`.
        case requestProbe(target: NodeID)
        /// A probe of `target` on behalf of `requester`.
        case relay(target: NodeID, requester: NodeID)
        /// A report of a probe's result to its requester.
        case report
        /// A notification to a node of the claims against it.
        case warn

        /// Whether other nodes triggered the exchange. Those have a separate limit, so that they cannot starve our own.
        var isForOthers: Bool {
            switch self {
            case .relay, .report, .warn: true
            case .probe, .announce, .probeAccused, .probeSuspect, .transfer, .requestProbe: false
            }
        }
    }

    let contact: Contact
    let purpose: Purpose
    let sentAt: Instant
    /// When the exchange counts as failed if the shell has reported nothing.
    let overdueAt: Instant
    /// Messages exchanged before it in the same conversation.
    let depth: Int
    /// Whether this process was paused during the exchange, so that a failure is not evidence.
    var spansPause = false
}

/// A probe that other peers perform on our behalf.
struct IndirectProbe: Sendable {
    var helpers: [NodeID]
    let helperCount: Int
    /// Number of our own probes that have failed meanwhile.
    var failures = 1
    let deadline: Instant
}

// Constant-time accessors for the simulator's invariant checks, which run after every event.

/// One machine's state and digest for one node.
package struct NodeSnapshot: Sendable {
    package var state: NodeState
    package var digest: DigestEntry

    package init(state: NodeState, digest: DigestEntry) {
        self.state = state
        self.digest = digest
    }
}

extension GossipMachine {
    /// The machine's state and digest for a node; nil if the node is unknown.
    package func nodeSnapshot(of id: NodeID) -> NodeSnapshot? {
        guard let slot = nodes.slot(of: id.digestHash), nodes.entries[slot].id == id else { return nil }
        var digest = nodes.digests[slot]
        digest.generation = nodes.entries[slot].generation
        return NodeSnapshot(state: nodes.entries[slot].state, digest: digest)
    }

    /// A record as received, with its signature.
    package func heldRecord(_ kind: RecordKind, of id: NodeID) -> SignedRecord? { nodes[id]?[kind] }

    /// Bytes of the records held of one node.
    package func recordBytes(of id: NodeID) -> Int { nodes[id]?.recordBytes ?? 0 }
}
