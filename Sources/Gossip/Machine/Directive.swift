/// The peer of an exchange.
public struct Contact: Hashable, Sendable {
    /// The expected node; nil for an unknown seed, which TLS will identify.
    public var node: NodeID?
    /// `host:port` of the mesh port.
    public var address: String

    public init(node: NodeID?, address: String) {
        self.node = node
        self.address = address
    }
}

/// Identifies one exchange from its directive to its reply or failure. A machine never reuses an id.
public struct ExchangeID: Hashable, Comparable, Sendable {
    public let value: UInt64
    public init(value: UInt64) { self.value = value }
    public static func < (a: ExchangeID, b: ExchangeID) -> Bool { a.value < b.value }
}

/// An action for the I/O shell. Directives must be performed in order.
public enum Directive: Sendable, Equatable {
    /// Send `message` and pass the reply to `onReply`, or call `onExchangeFailed` on a timeout or any error.
    case exchange(id: ExchangeID, with: Contact, message: Message, timeoutSeconds: Double)
    /// The view has changed.
    case changed(Change)
    /// Persist the generation before sending anything further. The next start must use a higher one.
    case persistGeneration(UInt64)
    case log(Notice)
}

/// A change in the view.
public enum Change: Sendable, Equatable {
    /// `from` is nil for a newly discovered node.
    case nodeState(NodeID, from: NodeState?, to: NodeState)
    case record(NodeID, RecordKind)
    /// The node was removed from the view, usually long after it died or left.
    case forgotten(NodeID)
}

/// Something an operator may want to know.
public enum Notice: Sendable, Equatable {
    /// A record was rejected. `origin` is nil if it could not be determined.
    case refused(RecordRefusal, from: NodeID, origin: NodeID?)
    /// The seed address is this node's own, and is not tried again.
    case seedIsSelf(address: String)
    /// A different node than expected responded at the address.
    case wrongNode(expected: NodeID, found: NodeID)
    /// A peer held a newer generation of this node (restored state, a clock set back, or a second node with the same name).
    case generationRaised(from: UInt64, to: UInt64)
    /// A valid record in this node's name is not of this run. That happens once after a restore, and again and again beside a copy.
    case signedElsewhere
    /// Our own record could not be published.
    case notPublished(RecordKind, reason: String)
    /// More than half of the peers look dead. Verdicts are suspended until that ends or `doubtSeconds` pass.
    case doubting(Bool)
    /// The peer sent data that no honest node sends, and is ignored for a while.
    case greylisted(NodeID, score: Int)
    /// A node signed two different records with the same version. The first one is kept.
    case equivocated(NodeID, RecordKind)
    /// This process was paused, so timeouts during the pause are not evidence of failure.
    case paused(seconds: Double)
    /// The latest replies of several peers all took at least this long. The node sends less until they are quicker.
    case lagging(seconds: Double)
}

/// Totals since the machine was created.
public struct Counters: Sendable, Equatable {
    public var ticks: UInt64 = 0
    public var exchangesStarted: UInt64 = 0
    public var exchangesFailed: UInt64 = 0
    public var exchangesAnswered: UInt64 = 0
    public var recordsAccepted: UInt64 = 0
    /// Tokens identical to one already held, which are not verified again.
    public var recordsKnown: UInt64 = 0
    /// Tokens passed to the authority for verification.
    public var recordsVerified: UInt64 = 0
    public var recordsSent: UInt64 = 0
    /// Bytes of all requests and replies, including their HTTP headers.
    public var bytesSent: UInt64 = 0
    public var bytesReceived: UInt64 = 0
    /// Exchanges not started because the budget or the per-tick limit was exhausted, or because this node lags.
    public var exchangesDeferred: UInt64 = 0
    /// Replies reduced to an acknowledgement, or dropped, because the budget was exhausted.
    public var repliesTruncated: UInt64 = 0
    /// Deltas truncated before all requested records were included.
    public var deltasTruncated: UInt64 = 0
    /// Requests rejected because the peer exceeded its rate limit or sent an invalid message.
    public var requestsRefused: UInt64 = 0
    public var peersGreylisted: UInt64 = 0
    /// Deltas verified only in part because the sender exceeded its verification rate limit.
    public var verificationsDeferred: UInt64 = 0
    public var refusals: [RecordRefusal: UInt64] = [:]

    public init() {}
}
