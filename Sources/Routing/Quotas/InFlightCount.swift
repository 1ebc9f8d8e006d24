import Base
import Synchronization

/// Asks a replica how many requests of one subject are ahead of a new one.
///
/// Requests that arrive at several replicas at once are put in order by their tickets. So the first ones are admitted, and no more.
public struct InFlightQuery: Codable, Sendable {
    let subject: QuotaRules.Subject
    let ticket: UInt64
}

/// Hands out tickets, each later than all that this replica has seen (Lamport 1978).
struct TicketClock {
    /// The low bits of a ticket are random, so that two replicas seldom make the same.
    private static let randomBits: UInt64 = 16

    private var time: UInt64 = 0

    mutating func next() -> UInt64 {
        time &+= 1
        return time << Self.randomBits | UInt64.random(in: 0..<1 << Self.randomBits)
    }

    mutating func observe(_ ticket: UInt64) { time = max(time, ticket >> Self.randomBits) }
}

/// The number of in-flight requests of one subject.
final class InFlightCount: Sendable {
    let subject: QuotaRules.Subject
    private let running = Atomic<Int>(0)
    /// The tickets of those that have begun, and still wait for the other replicas' counts.
    let undecided = Locked<Set<UInt64>>([])

    init(of subject: QuotaRules.Subject) { self.subject = subject }

    var value: Int { running.load(ordering: .relaxed) }

    /// Those that run, and those that are undecided and not later than a ticket.
    func count(upTo ticket: UInt64) -> Int { undecided.withLock { tickets in value - tickets.count { $0 > ticket } } }

    func begin(limit: Int) -> Bool {
        if running.add(1, ordering: .relaxed).newValue <= limit { return true }
        end()
        return false
    }

    func end() { running.subtract(1, ordering: .relaxed) }
}
