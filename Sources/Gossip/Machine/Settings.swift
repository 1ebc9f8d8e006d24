/// The protocol's tunables. A node's file can set those that are `Limited`. The defaults suit a few to a few hundred sites on a wide-area network.
public struct Settings: Equatable, Sendable {
    public init() {}

    // Rounds

    /// Seconds between rounds (chitchat and foca: 1 s).
    @Limited(0.05...60) public var periodSeconds = 1.0
    /// Random variation of each round, as a fraction of the period, so that nodes do not synchronize.
    public let periodJitter = 0.2
    /// Node count above which 64 bucket hashes are compared before a digest is sent.
    public let bucketNodes = 64
    /// Probability per round of also probing a seed that is not a live peer, while other peers are alive (chitchat: one in N).
    public let seedProbability = 0.1
    /// Seeds tried at once while no peer is alive.
    public let seedFanout = 3
    /// Minimum probability per round of probing an unreachable or dead node. It rises to 1 with their share (chitchat).
    public let downProbability = 0.1

    /// Number of live peers above which a node uses an active view instead of exchanging with all. At 50 nodes that cuts the cost to a quarter,
    /// mostly by saving new connections.
    @Limited(4...4096) public var activeViewAbove = 24
    /// Peers in the active view: three neighbours on the ring of names and others at random (HyParView has 5; 8–16 here).
    @Limited(4...64) public var activePeers = 12
    /// Seconds after which the oldest random peer in the active view is replaced.
    @Limited(1...86_400) public var rotationSeconds = 60.0

    // Budget: hard limits that the machine enforces itself

    /// Average send rate in bytes per second, including headers. See `burstBytes`.
    @Limited(4096...16_777_216) public var bytesPerSecond = 131_072.0
    /// Burst size in bytes: in any t seconds, at most this plus t x `bytesPerSecond` is sent.
    @Limited(65_536...67_108_864) public var burstBytes = 1_048_576.0
    /// Maximum conversations begun per period.
    @Limited(4...256) public var peersPerTick = 48
    /// Requests per second allowed from one peer, with a burst of eight times that. Excess requests get no reply.
    @Limited(1...1000) public var requestsPerPeer = 32.0
    /// Maximum bytes of signed records stored per origin. Each of the three kinds gets a third.
    @Limited(4096...196_608) public var bytesPerOrigin = 196_608
    /// Maximum bytes of all stored signed records.
    @Limited(65_536...1_073_741_824) public var memoryBytes = 134_217_728
    /// HTTP header overhead of a request and of a response, in bytes, as measured on a real node.
    public let requestOverheadBytes = 50
    public let answerOverheadBytes = 38
    /// Total bytes of an acknowledgement without claims, which consists of headers only.
    public let acknowledgementBytes = 17

    // Announcements

    /// Number of peers that a state change is announced to. With three, 99 % of 1000 nodes know it within 1.3 s
    /// (`topology/scenarios/state-change-1000.json5`).
    public let announceFanout = 3
    /// Number of live peers above which the fanout grows by one. In a large mesh the propagation tail is longer and the extra cost relatively
    /// small.
    public let widerAbove = 64
    /// Minimum seconds between announcements. Changes in between are batched.
    public let announceIntervalSeconds = 0.1
    /// Seconds after which an announced version that has not come is fetched from a second peer.
    public let fetchPatienceSeconds = 0.4
    /// Number of peers that receive the final record of a leaving node.
    public let leaveFanout = 8

    // Load

    /// Minimum seconds between published load records, unless the load changed by `loadChange`.
    @Limited(0.1...3600) public var loadIntervalSeconds = 10.0
    /// The change in running plus waiting requests, as a fraction of the slots, that triggers early publication.
    public let loadChange = 0.25
    /// Minimum seconds between gossiped load records, however much the load changes.
    public let loadMinimumSeconds = 1.0

    // Failure detection (SWIM 2002; Lifeguard, arXiv 1707.00788)

    /// Timeout of a small exchange in seconds, scaled by the local health. memberlist: 0.5 s in a LAN, 3 s in a WAN.
    @Limited(0.05...60) public var probeTimeoutSeconds = 1.5
    /// The fraction of the probe timeout after which a round's first message triggers indirect probes. This is not a verdict.
    public let hasteShare = 0.5
    /// Timeout of a record transfer in seconds. Its failure is not evidence that the node is down.
    public let transferTimeoutSeconds = 15.0
    /// Number of peers asked for an indirect probe.
    public let indirectProbes = 3
    /// Suspicion lasts at least this x max(1, log10 nodes) x period. memberlist: 4; lower here, since `unreachable` is mild:
    /// it is undone by one exchange.
    public let suspicionMultiplier = 0.75
    /// Without confirmations suspicion lasts this many times longer (memberlist: 6).
    public let suspicionMaximumMultiplier = 6.0
    /// Number of independent confirmations that shorten a suspicion to its minimum (Lifeguard: K = 3).
    public let suspicionConfirmations = 3
    /// The worst local health score (Lifeguard: 8), at which timeouts are five times and rounds three times as long.
    public let maximumHealthPenalty = 8
    /// Seconds for which rounds also carry a new suspicion or verdict, and for which an unconfirmed suspicion lasts.
    public let troubleSeconds = 30.0
    /// Maximum suspicions and verdicts attached to a round, newest first.
    public let troubleClaims = 16
    /// Minimum seconds between refutations of suspicions against us.
    public let refutationSeconds = 2.0
    /// Bits of evidence required to mark a node unreachable. Each failed probe counts log2(1/loss), where loss is the failure rate of probes to
    /// live peers. A confirmation counts as one probe.
    public let evidenceBits = 17.0
    /// Bits of evidence required when a failure is worth less than two bits. Only our own probes count then, and there are many more chances for
    /// error.
    public let lossyEvidenceBits = 30.0
    /// Interval between probes of suspected nodes, as a fraction of the period. Halved on a lossy network.
    public let suspectTryPeriods = 0.5
    /// Bits of our own evidence required when another node has already reached a verdict.
    public let ownEvidenceBits = 4.0
    /// Maximum multiplier of all waits for a node that was falsely suspected. Each false suspicion adds one, and each false verdict four.
    public let mostPatience = 8.0
    /// Seconds after which one false suspicion is forgotten.
    public let patienceSeconds = 60.0
    /// Failure rate of small exchanges above which the network counts as lossy.
    public let lossyShare = 0.2
    /// Rate at which the whole mesh probes a node after hearing a verdict on it. Every node checks for itself, but not all at once.
    public let triesPerSecond = 100.0
    /// Number of false first-hand accusations after which a peer's claims are ignored until the count decays.
    public let falseClaims = 6.0
    /// Maximum suspected nodes probed at once.
    public let suspectTries = 12
    /// Penalty score at which a peer is greylisted and its messages are ignored. A forged record scores 5.
    public let greylistScore = 20.0
    /// Seconds for one penalty point to decay.
    public let forgivenessSeconds = 30.0
    /// Seconds of being unreachable after which a node is dead: it then needs a new generation to return.
    @Limited(1...604_800) public var deadAfterSeconds = 1800.0
    /// Seconds that dead and left nodes stay in the view.
    @Limited(1...604_800) public var forgetAfterSeconds = 3600.0
    /// Seconds that a dead node stays in the view if its catalog offers its endpoints for direct submission.
    var offerKeptSeconds = 86_400.0
    /// Minimum number of peers for this node to suspect a local fault when more than half look dead.
    public let doubtPeers = 5
    /// Maximum seconds for which a suspected local fault suspends verdicts.
    public let doubtSeconds = 60.0
    /// A tick that is later than this many seconds means that the process was paused.
    public let pauseSeconds = 5.0

    // Limits

    /// Seconds by which a record's time of issue may be ahead of this node's clock; a later one is rejected.
    public let futureLeewaySeconds = 300
    /// Maximum bytes of one signed record.
    public let maximumRecordBytes = 65_536
    /// Maximum bytes of records in one message. A single larger record is sent alone.
    @Limited(1024...524_288) public var deltaBytes = 65_536
    /// Maximum records in one message, and therefore in one exchange.
    @Limited(1...256) public var deltaRecords = 256
    /// Maximum back-to-back rounds, with any peer, for catching up.
    public let catchUpRounds = 16
    /// Maximum nodes in the view.
    @Limited(2...4096) public var maximumNodes = 4096
    /// Maximum tombstones. Each lasts until the node's certificate expires, after which its records are rejected anyway.
    @Limited(16...65_536) public var maximumTombstones = 4096
    /// Maximum outgoing exchanges in flight.
    package var maximumPendingExchanges = 256
}

extension Settings {
    /// Maximum bytes of one record of another node.
    public var storedRecordBytes: Int { min(maximumRecordBytes, bytesPerOrigin / RecordKind.allCases.count) }

    /// Bytes of TLS payload that a request takes.
    public func requestBytes(_ message: Message) -> Int { message.encodedByteCount + requestOverheadBytes }

    /// Bytes of TLS payload that a reply takes.
    public func replyBytes(_ message: Message) -> Int {
        message.isBareAcknowledgement ? acknowledgementBytes : message.encodedByteCount + answerOverheadBytes
    }
}

/// A setting clamped to a range. NaN becomes the lower bound. `$setting` is the range, which a configuration reader uses for validation and error
/// messages.
@propertyWrapper
public struct Limited<Value: Comparable & Sendable>: Equatable, Sendable {
    private var value: Value
    private let allowed: ClosedRange<Value>

    public init(wrappedValue: Value, _ allowed: ClosedRange<Value>) {
        self.allowed = allowed
        self.value = allowed.contains(wrappedValue) ? wrappedValue : allowed.lowerBound
    }

    public var wrappedValue: Value {
        get { value }
        set {
            value =
                allowed.contains(newValue)
                ? newValue : newValue > allowed.upperBound ? allowed.upperBound : allowed.lowerBound
        }
    }

    public var projectedValue: ClosedRange<Value> { allowed }
}
