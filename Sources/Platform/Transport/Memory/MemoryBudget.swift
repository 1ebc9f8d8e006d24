import Base
import Synchronization

/// The memory that a node gives to requests: their bodies, all that is made from them, and responses that are held.
///
/// A user may hold as much as then remains free: half of it alone, a third beside an equal. So there is always room for the next user. A user's
/// oldest request is exempt from that, so that one of several always finishes.
public final class MemoryBudget: Sendable {
    /// Lowering the limit does not affect memory that is already reserved.
    public let limit: Limit

    private struct Share {
        var bytes = 0
        /// By the serial number of the request's account.
        var requests: [Int: Int] = [:]
    }

    private struct State {
        var bytes = 0
        var shares: [String: Share] = [:]
        var refusals = 0
        var cachedBytes = 0
        var shrinkCache: (@Sendable () -> Void)?
    }

    private let state = Locked(State())
    private let serial = Atomic<Int>(0)

    public init(bytes: Int) { limit = Limit(bytes) }

    public var inUse: Int { state.withLock { $0.bytes } }
    /// How many reservations were refused.
    public var refusals: Int { state.withLock { $0.refusals } }

    /// What a cache may hold: a quarter of the limit, as far as requests leave it free.
    public var roomForCache: Int { max(min(limit.value / 4, limit.value - inUse), 0) }

    /// Records what the cache holds. No request is refused for it.
    public func setCached(_ bytes: Int) { state.withLock { $0.cachedBytes = bytes } }

    /// - Parameter shrink: called when a request has taken memory that the cache holds.
    public func onCacheOverflow(_ shrink: @escaping @Sendable () -> Void) { state.withLock { $0.shrinkCache = shrink } }

    /// Opens the account of one request.
    public func account(of user: String) -> MemoryAccount {
        MemoryAccount(budget: self, user: user, serial: serial.add(1, ordering: .relaxed).newValue)
    }

    /// - Parameter added: negative to release memory, which never fails.
    fileprivate func change(_ account: MemoryAccount, by added: Int) -> MemoryShortage? {
        let limit = limit.value
        var shrinkCache: (@Sendable () -> Void)?
        defer { shrinkCache?() }
        return state.withLock { state in
            var share = state.shares.removeValue(forKey: account.user) ?? Share()
            defer { if share.bytes > 0 { state.shares[account.user] = share } }
            let own = share.requests[account.serial, default: 0] + added
            let free = limit - state.bytes - added
            var shortage: MemoryShortage?
            if added > 0, free < 0 {
                shortage = own > limit ? .request(needed: own, limit: limit) : .node
            } else if added > 0, share.bytes + added > free, share.requests.keys.contains(where: { $0 < account.serial }) {
                shortage = .user
            }
            guard shortage == nil else {
                state.refusals += 1
                return shortage
            }
            share.requests[account.serial] = own > 0 ? own : nil
            share.bytes += added
            state.bytes += added
            if added > 0, state.cachedBytes > free { shrinkCache = state.shrinkCache }
            return nil
        }
    }
}

/// One request's claim on a `MemoryBudget`.
public final class MemoryAccount: Sendable {
    /// Anything up to this size is not counted. The limit on connections bounds it.
    public static let freeBytes = 65_536

    let budget: MemoryBudget
    fileprivate let user: String
    fileprivate let serial: Int

    fileprivate init(budget: MemoryBudget, user: String, serial: Int) {
        self.budget = budget
        self.user = user
        self.serial = serial
    }

    public func reserve(_ bytes: Int) throws(MemoryShortage) -> Reservation {
        let reservation = Reservation(self)
        try reservation.resize(to: bytes)
        return reservation
    }

    /// Reserves what it takes to parse JSON and to write something like it. This reads all of it.
    public func reserve(forParsing json: UnsafeRawBufferPointer) throws(MemoryShortage) -> Reservation {
        try reserve(json.count > Self.freeBytes ? WireJSON.workingMemory(for: json) : 0)
    }
}

/// Memory that counts against a budget for as long as this object lives. One thread at a time may resize it.
public final class Reservation: Sendable {
    public let account: MemoryAccount
    private let bytes = Atomic<Int>(0)

    /// Creates an empty reservation.
    public init(_ account: MemoryAccount) { self.account = account }

    deinit {
        let held = bytes.load(ordering: .relaxed)
        if held > 0 { _ = account.budget.change(account, by: -held) }
    }

    public func resize(to wanted: Int) throws(MemoryShortage) {
        let size = wanted > MemoryAccount.freeBytes ? wanted : 0
        let added = size - bytes.load(ordering: .relaxed)
        guard added != 0 else { return }
        if let shortage = account.budget.change(account, by: added) { throw shortage }
        bytes.store(size, ordering: .relaxed)
    }
}

/// Why memory was refused.
public enum MemoryShortage: Error, Equatable, Sendable {
    /// Other requests hold it.
    case node
    /// The user's other requests hold the user's share.
    case user
    /// The request would not fit even alone.
    case request(needed: Int, limit: Int)

    /// The HTTP status: 503 if a retry may succeed, otherwise 413.
    public var status: Int { if case .request = self { 413 } else { 503 } }

    public var message: String {
        switch self {
        case .node: "the node's memory for large requests is in use (limits.heldBodiesBytes); try again soon"
        case .user:
            "your other large requests use your share of the node's memory (limits.heldBodiesBytes); send fewer at once"
        case .request(let needed, let limit):
            "the request needs \(needed) bytes of the node's memory, and limits.heldBodiesBytes is \(limit); send less"
        }
    }
}

extension TransportError {
    public init(_ shortage: MemoryShortage) { self.init(.memoryShortage, shortage.message) }
}
