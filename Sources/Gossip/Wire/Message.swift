/// One request or reply between two nodes. It does not name its sender, which the connection authenticates.
public struct Message: Hashable, Sendable {
    public var body: Body
    /// The sender's claims against other nodes, including the receiver, so that an accused node learns of it first.
    public var claims: [Claim]

    public init(_ body: Body, claims: [Claim] = []) {
        self.body = body
        self.claims = claims
    }

    /// Whether this is an acknowledgement without claims, which needs no body.
    public var isBareAcknowledgement: Bool { claims.isEmpty && body == .ack }

    public enum Body: Hashable, Sendable {
        /// Opens a round. Answered by `ack` if both hold the same, else by `digest` or `buckets`; by `announce` where the last changes
        /// explain the difference, and by `delta` to a newcomer.
        case summary(Summary)
        /// 64 hashes, one per bucket of origins. Answered by a `digest` of the buckets that differ.
        case buckets([UInt64])
        /// What the sender holds in the buckets of `mask` (bit n: bucket n). Answered by `delta`.
        case digest(mask: UInt64, [DigestEntry])
        /// Records that the receiver lacks, and the sender's versions of the records that it wants. Answered by `delta` or `ack`.
        case delta(Delta)
        /// New versions, without the records. Answered by `delta` with wants, or `ack`. Also sent in reply to `summary`.
        case announce([DigestEntry])
        /// A liveness check. Answered by `ack`.
        case ping
        /// Requests an indirect probe of a node. Answered by `probeResult`, or by `ack` with the `probeResult` following as a separate request.
        case probe(NodeID)
        case probeResult(NodeID, reachable: Bool)
        case ack
    }
}

/// Records being transferred, and requests for more.
public struct Delta: Hashable, Sendable {
    public var items: [DeltaItem]
    public var wants: [DigestEntry]
    /// Whether the items follow from an announcement, so that the receiver should announce the new ones in turn.
    public var isAnnounced: Bool
    /// Whether the byte budget truncated the items, so that the receiver should ask again.
    public var hasMore: Bool

    /// Maximum encoded size in bytes, excluding items and wants.
    static let headBytes = 16

    public init(items: [DeltaItem] = [], wants: [DigestEntry] = [], isAnnounced: Bool = false, hasMore: Bool = false) {
        self.items = items
        self.wants = wants
        self.isAnnounced = isAnnounced
        self.hasMore = hasMore
    }
}

/// A token with its unverified origin, kind and version, so that a record already held need not be verified.
public struct DeltaItem: Hashable, Sendable {
    public var origin: UInt64
    public var kind: RecordKind
    public var version: Version
    public var token: [UInt8]

    /// Maximum encoded size in bytes, excluding the token.
    static let headBytes = 24

    public init(origin: UInt64, kind: RecordKind, version: Version, token: [UInt8]) {
        self.origin = origin
        self.kind = kind
        self.version = version
        self.token = token
    }
}

/// "This node, as of this version of its identity, is in this state." A newer identity refutes it.
public struct Claim: Hashable, Sendable {
    public var node: NodeID
    public var version: Version
    public var state: NodeState
    /// Whether the claim was forwarded unverified.
    public var isRumor: Bool

    public init(node: NodeID, version: Version, state: NodeState, isRumor: Bool = false) {
        self.node = node
        self.version = version
        self.state = state
        self.isRumor = isRumor
    }
}

/// Hard limits of the wire format, enforced by sender and receiver.
public enum WireLimits {
    /// The wire version that is sent.
    public static let version: UInt8 = 2
    public static let messageBytes = 1 << 20
    public static let tokenBytes = 65_536
    public static let items = 256
    public static let entries = 4096
    public static let claims = 64
}

/// Why a message could not be decoded.
public enum CodecError: Error, Hashable, Sendable {
    case tooLarge
    case truncated
    case trailingBytes
    case unknownVersion(UInt8)
    case unknownKind(UInt8)
    case badValue
}

/// The record versions that a node holds for one origin. It takes 24 bytes on the wire: name hash 8, generation 5, and sequences 3 (identity), 4
/// (catalog) and 4 (load). All records of an origin share one generation. Sequence 0 means "not held".
public struct DigestEntry: Hashable, Sendable {
    /// Bytes of one entry on the wire.
    public static let byteCount = 24
    /// Largest generation: 40 bits of seconds last 34,000 years.
    public static let maximumGeneration: UInt64 = (1 << 40) - 1

    public var origin: UInt64
    public var generation: UInt64
    public var identity: UInt64
    public var catalog: UInt64
    public var load: UInt64

    public init(origin: UInt64, generation: UInt64 = 0, identity: UInt64 = 0, catalog: UInt64 = 0, load: UInt64 = 0) {
        self.origin = origin
        self.generation = generation
        self.identity = identity
        self.catalog = catalog
        self.load = load
    }

    package subscript(kind: RecordKind) -> UInt64 {
        get {
            switch kind {
            case .identity: identity
            case .catalog: catalog
            case .load: load
            }
        }
        set {
            switch kind {
            case .identity: identity = newValue
            case .catalog: catalog = newValue
            case .load: load = newValue
            }
        }
    }

    /// The largest sequence that fits a kind's wire field.
    static func maximumSequence(of kind: RecordKind) -> UInt64 {
        kind == .identity ? (1 << 24) - 1 : (1 << 32) - 1
    }

    /// Whether `other` (of the same origin) has anything that is newer than here.
    func isBehind(_ other: DigestEntry) -> Bool {
        if generation != other.generation { return generation < other.generation }
        return identity < other.identity || catalog < other.catalog || load < other.load
    }

    /// Whether a record of this kind and version is newer than what is held here.
    func lacks(_ kind: RecordKind, _ version: Version) -> Bool {
        generation == version.generation ? self[kind] < version.sequence : generation < version.generation
    }

    /// A hash of the whole entry. The XOR over all entries summarises a view.
    var fingerprint: UInt64 {
        var hash = mix64(origin ^ 0x6d65_7368_6e6f_6465)
        hash = mix64(hash ^ generation)
        hash = mix64(hash ^ (identity << 32 | catalog))
        return mix64(hash ^ load)
    }
}

extension UInt64 {
    /// Which of the 64 buckets an origin belongs to.
    var bucket: Int { Int(self >> 58) }
}

/// The hash and node count of a whole view.
public struct Summary: Hashable, Sendable {
    public var hash: UInt64
    public var nodes: UInt32

    public init(hash: UInt64, nodes: UInt32) {
        self.hash = hash
        self.nodes = nodes
    }
}

extension NodeID {
    /// A 64-bit hash of the name (FNV-1a, mixed). Two names that collide cannot both be members: the later one is rejected.
    package var digestHash: UInt64 {
        var hash: UInt64 = 0xcbf2_9ce4_8422_2325
        for byte in site.utf8 { hash = (hash ^ UInt64(byte)) &* 0x100_0000_01b3 }
        hash = (hash ^ 0x2f) &* 0x100_0000_01b3
        for byte in node.utf8 { hash = (hash ^ UInt64(byte)) &* 0x100_0000_01b3 }
        return mix64(hash)
    }

    /// Whether both parts match `[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?`.
    public var isValid: Bool { NodeID.isLabel(site.utf8) && NodeID.isLabel(node.utf8) }

    private static func isLabel(_ bytes: String.UTF8View) -> Bool {
        guard (1...63).contains(bytes.count), bytes.first != 0x2d, bytes.last != 0x2d else { return false }
        return bytes.allSatisfy { (0x61...0x7a).contains($0) || (0x30...0x39).contains($0) || $0 == 0x2d }
    }
}
