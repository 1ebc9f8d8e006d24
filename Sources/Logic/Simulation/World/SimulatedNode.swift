import Gossip

/// One simulated node: its machine while it runs, and the state that survives restarts.
struct SimulatedNode {
    let id: NodeID
    let address: String
    var process: NodeProcess?
    /// Incremented on each start.
    var epoch: UInt32 = 0
    var isRunning = false
    /// Whether the node waits for a step instead of starting automatically.
    var waitsForStep = false
    /// Whether the node has announced that it is leaving and will exit.
    var hasLeft = false
    /// Whether the node crashed silently, so that connections are not even refused.
    var isSilent = false
    var isPaused = false
    /// Events that arrived while the node was paused.
    var inbox: [Event] = []
    /// Processing time per message in seconds; nil if negligible.
    var handlingSeconds: ClosedRange<Double>?
    /// Messages queued behind the one being processed.
    var waiting: [Event] = []
    var busyUntil: UInt64 = 0
    /// When the machine's next tick is due. Queued ticks for other times are stale.
    var tickAt = VirtualTime.never
    /// Since when the node has been running and reachable by all nodes that were not themselves isolated.
    var reachableSince = VirtualTime.never

    var clock = WallClock()
    var disk = Disk()
    var certificate: Certificate
    var trust = RootTrust()
    var misbehaviour: Step.Misbehaviour?

    // The state that it publishes.
    var catalogNumber: UInt64 = 0
    var loadNumber = 0
    var isDraining = false

    var sent = Traffic()
    /// When the node's uplink is next free, if bandwidth is limited.
    var uplinkFreeAt: UInt64 = 0
    /// Number of exchanges begun since the last start whose outcome is still pending.
    var pending = 0
    /// Rejection counts from before the node's last restart.
    var pastRefusals: [RecordRefusal: UInt64] = [:]

    init(id: NodeID, index: Int, certificate: Certificate) {
        self.id = id
        self.address = SimulatedNode.address(of: index)
        self.certificate = certificate
    }

    var isActive: Bool { isRunning && !isPaused && !hasLeft }

    static func address(of index: Int) -> String { "n\(index):8200" }

    /// Parses the node index from a simulated address; nil for any other address.
    static func index(in address: String) -> Int? {
        var value = 0
        var digits = 0
        for (position, byte) in address.utf8.enumerated() {
            if position == 0 {
                guard byte == UInt8(ascii: "n") else { return nil }
            } else if (0x30...0x39).contains(byte), digits < 7 {
                value = value * 10 + Int(byte - 0x30)
                digits += 1
            } else {
                return byte == UInt8(ascii: ":") && digits > 0 ? value : nil
            }
        }
        return nil
    }
}

/// A clock that may be wrong.
struct WallClock {
    /// The time at which the simulation starts, in seconds since 1970.
    static let startSeconds: UInt64 = 1_760_000_000

    var offsetSeconds = 0.0
    var driftPartsPerMillion = 0.0
    /// When the offset and drift were set.
    var setAt: UInt64 = 0

    /// The correct time, in seconds since 1970.
    static func trueSeconds(at now: UInt64) -> UInt64 { startSeconds + now / 1_000_000_000 }

    func seconds(at now: UInt64) -> UInt64 {
        let drift = VirtualTime.seconds(now - setAt) * driftPartsPerMillion / 1e6
        let errorSeconds = (offsetSeconds + drift).rounded(.down)
        let correct = WallClock.trueSeconds(at: now)
        return errorSeconds < 0 ? correct - min(correct, UInt64(-errorSeconds)) : correct + UInt64(errorSeconds)
    }
}

/// A node's stored state and its backups.
struct Disk {
    struct Contents {
        var generation: UInt64 = 0
        /// Addresses of its last known mesh.
        var remembered: [String] = []
    }

    var contents = Contents()
    /// The contents at the last two starts.
    var copies: [Contents] = []
    var isFull = false

    /// Maximum number of stored addresses.
    static let maxRemembered = 64

    mutating func store(generation: UInt64) {
        if !isFull { contents.generation = generation }
    }

    /// Returns the contents that a starting node finds.
    mutating func open(_ disk: Step.Disk) -> Contents {
        switch disk {
        case .kept: break
        case .lost: contents = Contents()
        case .restored: contents = copies.first ?? Contents()
        }
        copies = Array((copies + [contents]).suffix(2))
        return contents
    }
}

/// One run of a node, from start to stop. It holds the machine, which is large and therefore accessed in place.
final class NodeProcess {
    /// For infrequent use only: each access copies the machine.
    private(set) var machine: GossipMachine
    /// When the machine's next tick is due.
    private(set) var nextTick: UInt64
    /// Number of rounds begun.
    private(set) var rounds: UInt64 = 0

    init(_ machine: GossipMachine) {
        self.machine = machine
        nextTick = machine.nextTick.nanoseconds
    }

    func handle(_ handler: (inout GossipMachine) -> [Directive]) -> [Directive] {
        let directives = NodeProcess.inPlace(&machine, handler)
        nextTick = NodeProcess.inPlace(&machine) { $0.nextTick.nanoseconds }
        rounds = NodeProcess.inPlace(&machine) { $0.counters.ticks }
        return directives
    }

    func nodeSnapshot(of id: NodeID) -> NodeSnapshot? { NodeProcess.inPlace(&machine) { $0.nodeSnapshot(of: id) } }

    func heldRecord(_ kind: RecordKind, of id: NodeID) -> SignedRecord? {
        NodeProcess.inPlace(&machine) { $0.heldRecord(kind, of: id) }
    }

    func recordBytes(of id: NodeID) -> Int { NodeProcess.inPlace(&machine) { $0.recordBytes(of: id) } }
    var recordBytes: Int { NodeProcess.inPlace(&machine) { $0.recordBytes } }
    var nodeCount: Int { NodeProcess.inPlace(&machine) { $0.nodeCount } }
    var tombstoneCount: Int { NodeProcess.inPlace(&machine) { $0.tombstoneCount } }
    var generation: UInt64 { NodeProcess.inPlace(&machine) { $0.generation } }

    private static func inPlace<Result>(
        _ machine: inout GossipMachine, _ body: (inout GossipMachine) -> Result
    ) -> Result { body(&machine) }
}
