import Gossip

/// A federation, what happens to it and what is expected of it: what `meshnode simulate` runs.
/// docs/reference/simulation-files.md is its reference.
public struct Scenario: Equatable, Sendable {
    public var name: String
    public var description: String
    /// The number of nodes. A site's nodes have consecutive indices: node `i` is `s<i / nodesPerSite>/n<i % nodesPerSite>`.
    public var nodes: Int
    public var nodesPerSite = 1
    /// Virtual seconds to run.
    public var runSeconds: Double
    /// Nodes start spread evenly over this time.
    public var startWithinSeconds = 0.0
    /// Indices of the nodes that all others have as seeds.
    public var seeds = [0]
    public var settings = Settings()
    public var network = NetworkModel()
    public var records = RecordModel()
    /// Sets of nodes that steps and expectations name; drawn from the seed, in this order.
    public var groups: [NodeGroup] = []
    public var steps: [Step] = []
    /// Random faults in addition to the steps, if any.
    public var chaos: ChaosModel?
    public var expectations: [Expectation] = []

    public init(name: String, description: String, nodes: Int, runSeconds: Double) {
        self.name = name
        self.description = description
        self.nodes = nodes
        self.runSeconds = runSeconds
    }
}

/// A named set of nodes. `all` always exists.
public struct NodeGroup: Sendable, Equatable {
    public var name: String
    public var members: Members

    public enum Members: Sendable, Equatable {
        /// Indices, in the order given.
        case nodes([Int])
        /// A random selection from the nodes in no earlier group. Includes seeds only if `mayBeSeeds`.
        case random(count: Int, mayBeSeeds: Bool)
        /// This fraction of all nodes, selected like `random`.
        case share(Double, mayBeSeeds: Bool)
        /// All nodes that are in no earlier group.
        case rest
    }

    public init(name: String, members: Members) {
        self.name = name
        self.members = members
    }
}

/// The sizes and timing of the records that nodes publish.
public struct RecordModel: Sendable, Equatable {
    /// Approximate bytes of a signed catalog.
    public var catalogBytes = 1024
    /// Approximate bytes of a signed identity.
    public var identityBytes = 1200
    /// Approximate bytes of a signed load.
    public var loadBytes = 400
    /// Seconds between two changed loads of a node; nil: loads do not change (an idle mesh).
    public var loadEverySeconds: Double?
    /// Certificate lifetime in seconds.
    public var certificateSeconds = 7.0 * 86_400
    /// The fraction of its lifetime after which a certificate is renewed; nil for never.
    public var renewedAfter: Double? = 0.5

    public init() {}
}

extension Scenario {
    /// The name of the node with this index.
    public func nodeID(_ index: Int) -> NodeID {
        let perSite = max(nodesPerSite, 1)
        return NodeID(site: "s\(index / perSite)", node: "n\(index % perSite)")
    }

    /// The index of a node; nil if it is not in the scenario.
    func index(of id: NodeID) -> Int? {
        let perSite = max(nodesPerSite, 1)
        guard let site = Scenario.number(in: id.site, after: UInt8(ascii: "s")),
            let node = Scenario.number(in: id.node, after: UInt8(ascii: "n")), node < perSite
        else { return nil }
        let index = site * perSite + node
        return index < nodes ? index : nil
    }

    private static func number(in label: String, after letter: UInt8) -> Int? {
        var value = 0
        var position = 0
        for byte in label.utf8 {
            if position == 0 {
                guard byte == letter else { return nil }
            } else {
                guard (0x30...0x39).contains(byte), position < 8 else { return nil }
                value = value * 10 + Int(byte - 0x30)
            }
            position += 1
        }
        return position > 1 ? value : nil
    }

    /// The scenario with all random choices resolved: groups as member lists, chaos as steps, and the steps sorted by time.
    func resolved(seed: UInt64) -> (scenario: Scenario, groups: [String: [Int]]) {
        var scenario = self
        var random = SeededGenerator(seed: mix64(seed ^ 0x6772_6f75_7073))
        var members: [String: [Int]] = ["all": Array(0..<nodes)]
        var taken = Array(repeating: false, count: nodes)
        for (index, group) in groups.enumerated() {
            let drawn = draw(group.members, taken, &random)
            for node in drawn { taken[node] = true }
            members[group.name] = drawn
            scenario.groups[index].members = .nodes(drawn)
        }
        if let chaos {
            scenario.add(chaos, seed: seed, members: &members)
            scenario.chaos = nil
        }
        // Sorting is stable, so that steps of one moment keep their order.
        let order = scenario.steps.indices.sorted {
            (scenario.steps[$0].at, $0) < (scenario.steps[$1].at, $1)
        }
        scenario.steps = order.map { scenario.steps[$0] }
        return (scenario, members)
    }

    private func draw(_ members: NodeGroup.Members, _ taken: [Bool], _ random: inout SeededGenerator) -> [Int] {
        func pick(_ count: Int, _ mayBeSeeds: Bool) -> [Int] {
            let available = (0..<nodes).filter { !taken[$0] && (mayBeSeeds || !seeds.contains($0)) }
            return random.pick(count, of: available).sorted()
        }
        switch members {
        case .nodes(let indices): return indices.filter { (0..<nodes).contains($0) }
        case .random(let count, let mayBeSeeds): return pick(count, mayBeSeeds)
        case .share(let share, let mayBeSeeds): return pick(Int((share * Double(nodes)).rounded()), mayBeSeeds)
        case .rest: return (0..<nodes).filter { !taken[$0] }
        }
    }
}

/// How messages travel between nodes. Links are persistent streams, as with TLS: packet loss only causes delay, until the link is reset.
public struct NetworkModel: Sendable, Equatable {
    /// One-way delay; each pair of nodes has its own, drawn once from this range, the same both ways.
    public var delaySeconds: ClosedRange<Double> = 0.01...0.04
    /// Maximum random delay added to each message, uniform from 0.
    public var jitterSeconds = 0.002
    /// Probability that a packet is lost. In a stream it arrives `retransmitSeconds` later, doubling with each repeated loss.
    public var loss = 0.0
    /// The first retransmission's delay. The minimum is 1 s in RFC 6298 and 0.2 s in Linux.
    public var retransmitSeconds = 0.2
    /// Chance that a loss resets the link: the exchange fails, and the next one on it pays for a new connection.
    public var resetPerLoss = 0.01
    /// Probability that an exchange gets no reply although the link is up, so that its sender times out.
    public var exchangeFailure = 0.0
    /// Probability that a request arrives twice, as a retry after a lost reply would.
    public var duplication = 0.0
    /// Probability that a message is overtaken, by arriving up to three path delays late.
    public var reorder = 0.0
    /// Bytes a second that each node can send; nil: no limit.
    public var bandwidthBytesPerSecond: Double?
    /// Uses datagrams, which are never retransmitted, instead of streams. For comparison with datagram protocols.
    public var datagrams = false
    /// Seconds that an unused link is kept.
    public var idleLinkSeconds = 60.0
    /// Bytes of a new connection's handshake, split equally between its ends (measured for mutual TLS 1.3 with two-level certificates).
    public var handshakeBytes = 4600
    /// Estimated wire overhead per message: TLS record, TCP and IP headers, and the acknowledgement.
    public var wireBytesPerMessage = 22 + 52 + 52

    public init() {}
}

/// An action at a point in virtual time.
public struct Step: Sendable, Equatable {
    /// Virtual seconds from the beginning.
    public var at: Double
    public var action: Action

    public init(at: Double, _ action: Action) {
        self.at = at
        self.action = action
    }

    /// Actions refer to groups by name: `all`, or any group of the scenario.
    public enum Action: Sendable, Equatable {
        /// Starts the nodes that are not running or have left.
        case start(String, disk: Disk)
        /// kill -9. Connections to the node are refused immediately, or with `isSilent` get no response, as if the host were gone. A node that
        /// has not started yet waits for a `start`.
        case crash(String, isSilent: Bool)
        case leave(String)
        /// SIGSTOP. The kernel buffers incoming messages until `resume`.
        case pause(String)
        case resume(String)
        /// Each message takes a random processing time from the range; nil restores normal speed.
        case slow(String, seconds: ClosedRange<Double>?)
        /// Sets the wall clock's offset and drift.
        case clock(String, offsetSeconds: Double, driftPartsPerMillion: Double)
        /// Publishes something new; `mark` names the moment for expectations.
        case publish(String, Publication, mark: String?)
        /// Changes the catalog repeatedly, at the given interval and for the given duration.
        case storm(String, everySeconds: Double, forSeconds: Double)
        /// Blocks all traffic between these groups. Nodes in none of them can reach all. Replaces an earlier partition.
        case partition([String])
        /// Blocks requests from the first group to the second. Exchanges begun by the second still succeed, replies included, which real TCP
        /// would not allow.
        case cut(from: String, to: String)
        /// Blocks or unblocks all traffic to and from each node of the group, even within it.
        case clog(String, Bool)
        /// Removes all partitions, cuts and clogs.
        case heal
        case network(NetworkModel)
        case diskFull(String, Bool)
        /// Corrupts the stored state, which the next start detects.
        case damageDisk(String)
        /// Renews the certificate, optionally under the federation's next root.
        case renew(String, underNewRoot: Bool)
        /// Sets the trusted roots.
        case trust(String, oldRoot: Bool, newRoot: Bool)
        /// Makes the nodes hostile; nil makes them honest again.
        case misbehave(String, Misbehaviour?)
        /// Names this point in time.
        case mark(String)
    }

    /// The stored state that a node finds when it starts.
    public enum Disk: String, Sendable, Equatable, CaseIterable {
        /// What it last stored.
        case kept
        /// Nothing: a new machine with its old name.
        case lost
        /// A restore from backup: the state as of its second-to-last start.
        case restored
    }

    public enum Publication: String, Sendable, Equatable, CaseIterable {
        /// Another catalog of the same size.
        case catalog
        /// Toggles draining.
        case drain
        case load
    }

    /// What a hostile member with a valid certificate does once a second, in addition to normal gossip.
    public enum Misbehaviour: String, Sendable, Equatable, CaseIterable {
        /// Sends forged records of other nodes.
        case forge
        /// Replays old records of other nodes, including those of dead generations.
        case replay
        /// Sends records of another federation.
        case foreign
        case oversized
        /// Signs its own records with a date far in the future.
        case future
        /// Signs two different records with one version and sends each to half of the nodes.
        case equivocate
        /// Claims that all other nodes are dead.
        case accuse
        /// Replies normally but omits the requested records.
        case withhold
        /// Sends as many requests as it can.
        case flood
    }
}
