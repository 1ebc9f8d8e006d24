import Base
import Selection

extension Pacer {
    func roomTokens(for priority: Priority, now: UInt64) -> Double {
        pace.withLock { $0.roomTokens(forRow: priority == .batch, now: now) }
    }
}

/// One request at a server whose pace learns from it.
package struct PacedRequest {
    private let pacer: Pacer
    private let ticket: ServerPace.Ticket
    private var hasText = false

    /// The caller must `end` it.
    package init(_ request: ServerPace.Request, at pacer: Pacer, now: UInt64) {
        self.pacer = pacer
        ticket = pacer.pace.withLock { $0.begin(request, now: now) }
    }

    package mutating func didReceiveText(now: UInt64) {
        guard !hasText else { return }
        hasText = true
        pacer.pace.withLock { [ticket] in $0.onFirstToken(of: ticket, now: now) }
    }

    package func end(now: UInt64) { pacer.pace.withLock { $0.end(ticket, now: now) } }
}

/// Whether any of a gate's servers can begin another request.
struct GatePace {
    /// A request that takes longer than this from the gate to its server, such as a slow upload, holds nobody up any more.
    private static let promiseNanoseconds: UInt64 = 250_000_000

    /// Those of the servers that take requests. Without any, only slots limit the requests.
    var pacers: [Pacer] = []
    /// The prompt tokens that have passed the gate and reached no server yet, and since when there have been some.
    private var promised = (tokens: 0, since: UInt64(0))

    var isMemoryFull: Bool { pacers.allSatisfy { $0.pace.withLock { $0.isMemoryFull } } }

    var maxWaitingRows: Int { pacers.reduce(0) { $0 + $1.pace.withLock { $0.maxWaitingRows } } }

    mutating func canBegin(_ priority: Priority, now: UInt64) -> Bool {
        if now > promised.since &+ Self.promiseNanoseconds { promised.tokens = 0 }
        var room = 0.0
        for pacer in pacers {
            room += pacer.roomTokens(for: priority, now: now)
            if room > Double(promised.tokens) { return true }
        }
        return pacers.isEmpty
    }

    mutating func promise(tokens: Int, now: UInt64) {
        if promised.tokens == 0 { promised.since = now }
        promised.tokens += tokens
    }

    mutating func didSend(tokens: Int) { promised.tokens = max(promised.tokens - tokens, 0) }

    /// Lets the choice of a site count the requests that wait at the gate.
    func publish(queuedRequests: Int, seconds: Double) {
        for pacer in pacers {
            pacer.work.setQueue(requests: Double(queuedRequests) / Double(pacers.count), seconds: seconds)
        }
    }
}
