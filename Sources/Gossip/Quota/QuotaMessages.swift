/// A request to borrow from another node's shares. With no wants, it only asks that the sender be counted as a member.
public struct QuotaLoanRequest: Hashable, Codable, Sendable {
    public struct Want: Hashable, Codable, Sendable {
        public var key: QuotaKey
        /// The limit in the requester's configuration.
        public var limit: Int
        /// The window's number, counted from 1970.
        public var window: UInt64
        public var amount: Int
    }

    /// The request id. If the reply is lost, the request is resent with the same id and granted only once.
    public var number: UInt64
    /// Whether the sender has no shares yet. It will have none in the windows that the reply marks as used.
    public var isNew: Bool
    public var wants: [Want]

    /// Maximum wants in one request.
    static let maxWants = 64
}

/// The amounts lent. The lender deducts them from its own share before it replies.
public struct QuotaReply: Hashable, Codable, Sendable {
    public struct Lease: Hashable, Codable, Sendable {
        public var key: QuotaKey
        public var window: UInt64
        public var amount: Int
    }

    /// The id of the request.
    public var number: UInt64
    /// One for each want, in their order.
    public var leases: [Lease]
    /// The number of members known to the lender that may have used shares in the current windows, including itself and the requester.
    public var members: QuotaWindows
    /// The latest windows in which the lender used its shares before it knew of the requester. The requester has no share in those or the
    /// preceding ones.
    public var used: QuotaWindows

    /// Whether this reply matches the request and lends no more than was asked for.
    func matches(_ request: QuotaLoanRequest) -> Bool {
        number == request.number && leases.count == request.wants.count
            && zip(leases, request.wants).allSatisfy {
                $0.key == $1.key && $0.window == $1.window && (0...max(0, $1.amount)).contains($0.amount)
            }
    }
}

/// An action for the I/O shell.
public enum QuotaDirective: Sendable, Equatable {
    /// Send the request, then call exactly one of `onReply` with the reply and `onFailure` after any error.
    case ask(NodeID, QuotaLoanRequest)
    /// Deliver the result to the caller that waits with this ticket.
    case decide(ticket: UInt64, QuotaDecision)
}
