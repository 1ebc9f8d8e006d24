import Base
import Synchronization
import Transport

/// The requests that wait until others have ended, because those hold what is left of a quota.
///
/// One user's requests for one model form a line, and only the first of a line tries. Lines that wait for the same limit take turns.
final class QuotaQueue: Sendable {
    typealias Ticket = Int

    private struct Entry {
        let line: QuotaRequest
        var previous: Ticket?
        var next: Ticket?
        var waiter: OneShotWaiter?
        /// The `QuotaMeter.identity` that it waits for.
        var meter: ObjectIdentifier?
    }

    private struct State {
        var entries: [Ticket: Entry] = [:]
        var lastOfLine: [QuotaRequest: Ticket] = [:]
        /// The requests that wait for each meter, in turn.
        var blocked: [ObjectIdentifier: [Ticket]] = [:]
        var lastTicket = 0

        /// - Returns: the wait of the request whose turn it is now.
        mutating func unblock(_ ticket: Ticket) -> OneShotWaiter? {
            guard let meter = entries[ticket]?.meter.take() else { return nil }
            blocked[meter]?.removeAll { $0 == ticket }
            if blocked[meter]?.isEmpty == true { blocked[meter] = nil }
            return firstWaiter(at: meter)
        }

        func firstWaiter(at meter: ObjectIdentifier) -> OneShotWaiter? {
            blocked[meter]?.first.flatMap { entries[$0]?.waiter }
        }
    }

    private let state = Locked(State())
    /// The number of entries, without the lock.
    private let count = Atomic<Int>(0)

    private var isEmpty: Bool { count.load(ordering: .sequentiallyConsistent) == 0 }

    func hasLine(for request: QuotaRequest) -> Bool { !isEmpty && state.withLock { $0.lastOfLine[request] != nil } }

    /// Each ticket must be returned with `leave`.
    func join(_ line: QuotaRequest) -> Ticket {
        count.add(1, ordering: .sequentiallyConsistent)
        return state.withLock { state in
            state.lastTicket += 1
            let ticket = state.lastTicket
            let previous = state.lastOfLine.updateValue(ticket, forKey: line)
            if let previous { state.entries[previous]?.next = ticket }
            state.entries[ticket] = Entry(line: line, previous: previous)
            return ticket
        }
    }

    /// Sets the wait that ends when the request should look again.
    ///
    /// - Returns: whether it is the first of its line.
    func watch(_ ticket: Ticket, with waiter: OneShotWaiter) -> Bool {
        state.withLock { state in
            state.entries[ticket]?.waiter = waiter
            return state.entries[ticket]?.previous == nil
        }
    }

    /// Sets the limit that a request waits for, or nil once it has its reservation.
    ///
    /// - Returns: false if that has not changed. Otherwise room may have become free unnoticed.
    @discardableResult
    func block(_ ticket: Ticket, at meter: QuotaMeter?) -> Bool {
        let (hasChanged, woken) = state.withLock { state -> (Bool, OneShotWaiter?) in
            guard state.entries[ticket]?.meter != meter?.identity else { return (false, nil) }
            let woken = state.unblock(ticket)
            state.entries[ticket]?.meter = meter?.identity
            if let meter { state.blocked[meter.identity, default: []].append(ticket) }
            // Two requests that are short of each other's limits must not wake each other for good.
            return (true, meter == nil ? woken : nil)
        }
        woken?.grant()
        return hasChanged
    }

    func wakeFirst(at meter: QuotaMeter) {
        guard !isEmpty else { return }
        state.withLock { $0.firstWaiter(at: meter.identity) }?.grant()
    }

    func leave(_ ticket: Ticket) {
        let woken = state.withLock { state -> [OneShotWaiter?] in
            let nextInTurn = state.unblock(ticket)
            guard let entry = state.entries.removeValue(forKey: ticket) else { return [] }
            if let previous = entry.previous { state.entries[previous]?.next = entry.next }
            guard let next = entry.next else {
                state.lastOfLine[entry.line] = entry.previous
                return [nextInTurn]
            }
            state.entries[next]?.previous = entry.previous
            return [nextInTurn, entry.previous == nil ? state.entries[next]?.waiter : nil]
        }
        count.subtract(1, ordering: .sequentiallyConsistent)
        for waiter in woken { waiter?.grant() }
    }
}
