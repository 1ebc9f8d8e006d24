import Gossip

/// The outcome of sending one message.
enum DeliveryOutcome: Equatable {
    case arrives(afterNanoseconds: UInt64)
    /// The connection breaks this long after the message was sent.
    case breaks(afterNanoseconds: UInt64)
    case vanishes
}

extension NetworkModel {
    /// Payload bytes per packet at a typical MTU.
    static let packetBytes = 1400
    /// Maximum packets per message whose loss is simulated individually. The rest share their outcome.
    static let packetsDrawn = 32
    /// Maximum retransmissions of one packet, by which time the application has long given up.
    static let retransmissions = 7
    /// The delay of a lost SYN (RFC 6298, section 2.1).
    static let connectRetransmitSeconds = 1.0

    /// The one-way delay between two nodes in seconds. Constant for a given seed.
    func pathSeconds(_ a: Int, _ b: Int, seed: UInt64) -> Double {
        let pair = pairKey(min(a, b), max(a, b))
        let unit = Double(mix64(seed ^ mix64(pair)) >> 11) * 0x1p-53
        return delaySeconds.lowerBound + (delaySeconds.upperBound - delaySeconds.lowerBound) * unit
    }

    /// Samples the delivery outcome of one message.
    func delivery(bytes: Int, pathSeconds: Double, _ random: inout SeededGenerator) -> DeliveryOutcome {
        var seconds = pathSeconds
        if jitterSeconds > 0 { seconds += jitterSeconds * random.unit() }
        if reorder > 0, random.unit() < reorder { seconds += 3 * pathSeconds * random.unit() }
        guard loss > 0 else { return .arrives(afterNanoseconds: VirtualTime.nanoseconds(seconds)) }
        var latest = 0.0
        for _ in 0..<min(1 + bytes / NetworkModel.packetBytes, NetworkModel.packetsDrawn) {
            switch packetDelay(first: retransmitSeconds, &random) {
            case .late(let delay): latest = max(latest, delay)
            case .lost: return .vanishes
            case .broken(let delay): return .breaks(afterNanoseconds: VirtualTime.nanoseconds(seconds + delay))
            }
        }
        return .arrives(afterNanoseconds: VirtualTime.nanoseconds(seconds + latest))
    }

    /// Samples the setup time of a new connection: one round trip for TCP and one for TLS 1.3.
    func handshake(pathSeconds: Double, _ random: inout SeededGenerator) -> DeliveryOutcome {
        var seconds = 4 * pathSeconds
        guard loss > 0 else { return .arrives(afterNanoseconds: VirtualTime.nanoseconds(seconds)) }
        for packet in 0..<4 {
            let first = packet < 2 ? NetworkModel.connectRetransmitSeconds : retransmitSeconds
            switch packetDelay(first: first, &random) {
            case .late(let delay): seconds += delay
            case .lost: return .vanishes
            case .broken(let delay): return .breaks(afterNanoseconds: VirtualTime.nanoseconds(seconds + delay))
            }
        }
        return .arrives(afterNanoseconds: VirtualTime.nanoseconds(seconds))
    }

    private enum Packet {
        case late(Double)
        case lost
        case broken(Double)
    }

    private func packetDelay(first: Double, _ random: inout SeededGenerator) -> Packet {
        var delay = 0.0
        var wait = first
        var losses = 0
        while random.unit() < loss {
            if datagrams { return .lost }
            losses += 1
            delay += wait
            wait *= 2
            if losses > NetworkModel.retransmissions || random.unit() < resetPerLoss { return .broken(delay) }
        }
        return .late(delay)
    }
}

/// Packs an ordered pair of node indices into one integer.
private func pairKey(_ from: Int, _ to: Int) -> UInt64 { UInt64(from) << 32 | UInt64(to) }

/// Persistent connections. Each is used only in the direction in which it was dialed.
struct Links {
    private struct Link {
        var usedAt: UInt64
        var dialer: UInt32
        var listener: UInt32
    }

    private var open: [UInt64: Link] = [:]

    /// Uses the connection between two nodes in the given epochs, opening it if needed.
    ///
    /// - Returns: whether it was already open.
    mutating func use(
        _ from: Int, _ to: Int, dialer: UInt32, listener: UInt32, now: UInt64, keptFor idle: UInt64
    ) -> Bool {
        let key = pairKey(from, to)
        let link = open[key]
        open[key] = Link(usedAt: now, dialer: dialer, listener: listener)
        guard let link, link.dialer == dialer, link.listener == listener else { return false }
        return link.usedAt + idle >= now
    }

    mutating func close(_ from: Int, _ to: Int) { open[pairKey(from, to)] = nil }

}

/// Which paths between nodes are currently blocked.
struct Connectivity {
    /// Each node's partition; -1 if it is in none and can reach all.
    private var parts: [Int32]
    /// The blocked directed pairs, each packed into one integer.
    private var cuts: Set<UInt64> = []
    private var isClogged: [Bool]
    private var clogged = 0
    private var isSplit = false

    init(nodes: Int) {
        parts = Array(repeating: -1, count: nodes)
        isClogged = Array(repeating: false, count: nodes)
    }

    /// A later split replaces an earlier one.
    mutating func split(_ groups: [[Int]]) {
        for node in parts.indices { parts[node] = -1 }
        for (part, group) in groups.enumerated() { for node in group { parts[node] = Int32(part) } }
        isSplit = true
    }

    mutating func cut(from: [Int], to: [Int]) {
        for a in from { for b in to where a != b { cuts.insert(pairKey(a, b)) } }
    }

    mutating func clog(_ group: [Int], _ isOn: Bool) {
        for node in group where isClogged[node] != isOn {
            isClogged[node] = isOn
            clogged += isOn ? 1 : -1
        }
    }

    mutating func heal() { self = Connectivity(nodes: parts.count) }

    /// Whether a request or reply can pass between two nodes.
    func isOpen(_ from: Int, _ to: Int) -> Bool {
        if clogged > 0, isClogged[from] || isClogged[to] { return false }
        return !isSplit || parts[from] < 0 || parts[to] < 0 || parts[from] == parts[to]
    }

    /// Whether `from` can complete a request to `to`.
    func canRequest(_ from: Int, _ to: Int) -> Bool {
        isOpen(from, to) && (cuts.isEmpty || !cuts.contains(pairKey(from, to)))
    }

}

/// The total that one node has sent, across restarts.
struct Traffic {
    /// TLS payload: messages with their HTTP headers.
    var payload: UInt64 = 0
    /// Its half of the handshakes of new connections.
    var handshakes: UInt64 = 0
    /// Estimated bytes on the wire, including TLS, TCP and IP overhead and acknowledgements.
    var wire: UInt64 = 0
    /// Exchanges begun.
    var exchanges: UInt64 = 0

    /// The bytes that count against a traffic target: payload plus handshakes.
    var counted: UInt64 { payload + handshakes }

    static func - (a: Traffic, b: Traffic) -> Traffic {
        Traffic(
            payload: a.payload - b.payload, handshakes: a.handshakes - b.handshakes, wire: a.wire - b.wire,
            exchanges: a.exchanges - b.exchanges)
    }

    static func += (a: inout Traffic, b: Traffic) {
        a.payload += b.payload
        a.handshakes += b.handshakes
        a.wire += b.wire
        a.exchanges += b.exchanges
    }
}
