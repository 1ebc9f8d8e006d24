import CLinux
import Selection
import Transport

/// What one request holds of its quotas, from its arrival to its end. Confined to its worker.
///
/// It holds tokens and a place among the concurrent requests only while it does not wait. The exception is the first of a line of the
/// `QuotaQueue`: it keeps them in a model's queue, or it might lose each race for them. The others stay behind it until a server has it.
public final class QuotaClaim {
    /// Nobody reports a request's end at another replica, a new minute or a reload, so the first of a line looks this often. In nanoseconds.
    private static let pollInterval: UInt64 = 250_000_000

    private let rules: QuotaRules
    private let request: QuotaRequest
    private let size: RequestSize
    private let lengths: (table: ResponseLengthTable, key: UInt64)
    private let leavesHeadroom: Bool
    /// What it has taken on arrival, and later.
    private var first: QuotaReservation?
    private var later: QuotaReservation?
    private var ticket: QuotaQueue.Ticket?
    /// Whether it may start.
    private(set) var isReserved = false
    /// Set if a quota has ended the request after its arrival.
    public private(set) var refusal: QuotaRefusal?
    /// The time in the `QuotaQueue`.
    private(set) var waitedNanoseconds: UInt64 = 0

    /// - Parameter lengths: where the node learns how long the user's answers are, also while this request waits.
    init(
        _ request: QuotaRequest, of size: RequestSize, lengths: (table: ResponseLengthTable, key: UInt64),
        under rules: QuotaRules,
        leavesHeadroom: Bool
    ) {
        self.rules = rules
        self.request = request
        self.leavesHeadroom = leavesHeadroom
        self.size = size
        self.lengths = lengths
    }

    /// Nil if no quota applies.
    public var appliedQuotas: AppliedQuotas? { refusal?.appliedQuotas ?? (later ?? first)?.appliedQuotas }

    /// Counts the request, and reserves its tokens if they are free. Unless this throws, `settle` must follow.
    ///
    /// - Parameters:
    ///   - mayWait: whether it can wait until other requests have ended.
    ///   - hasOtherModel: whether it had better go to another model than wait for a limit on this one.
    public func arrive(mayWait: Bool, hasOtherModel: Bool = false) async throws(QuotaRefusal) {
        if !mayWait || !rules.queue.hasLine(for: request) {
            do throws(QuotaRefusal) {
                first = try await take(.both)
                isReserved = true
                return
            } catch {
                guard error.reason == .busy else { throw error }
                guard mayWait, !(hasOtherModel && error.meter.isOfModel) else { throw refuse(error) }
            }
        }
        first = try await take(.arrival)
    }

    private func take(_ stage: QuotaStage) async throws(QuotaRefusal) -> QuotaReservation? {
        let tokens = size.estimate(typicalOutputTokens: lengths.table.upperEstimate(of: lengths.key))
        return try await rules.take(
            request, tokens, at: stage, leavesHeadroom: leavesHeadroom, now: QuotaLedger.wall,
            deadline: mesh_monotonic_ns() &+ QuotaRules.peerTimeoutNanoseconds)
    }

    private func refuse(_ error: QuotaRefusal) -> QuotaRefusal {
        if error.reason == .busy { rules.count(error) }
        refusal = error
        return error
    }

    /// Gives back what a waiting request does not hold.
    func release() {
        guard isReserved, ticket == nil else { return }
        isReserved = false
        (later.take() ?? first?.removeStart())?.settle(nil)
    }

    /// Reserves again what `release` gave back, unless it has to wait for that. After a refusal, it does not try again.
    func reserveNow() async -> Bool {
        guard !isReserved else { return true }
        let refused = await reserve()
        if let refused, refused.reason != .busy { refusal = refused }
        return refused == nil
    }

    private func reserve() async -> QuotaRefusal? {
        do throws(QuotaRefusal) { later = try await take(.start) } catch { return error }
        isReserved = true
        return nil
    }

    /// Waits in the `QuotaQueue` until it `isReserved`, has a `refusal`, or is cancelled.
    ///
    /// - Parameters:
    ///   - limit: in monotonic nanoseconds. It has one last try then.
    ///   - willWait: called before each suspension.
    func wait(for client: RequestCancellation, until limit: UInt64, willWait: () -> Void) async {
        let queue = rules.queue
        let ticket = self.ticket ?? queue.join(request)
        self.ticket = ticket
        let since = client.loop.now
        defer { waitedNanoseconds += client.loop.now - since }
        while refusal == nil, client.reason == nil {
            let waiter = OneShotWaiter()
            let isLastTry = client.loop.now >= limit
            var wakeAt = limit
            if queue.watch(ticket, with: waiter) || isLastTry {
                guard let refused = await reserve() else { break }
                guard refused.reason == .busy, !isLastTry else {
                    _ = refuse(refused)
                    break
                }
                if queue.block(ticket, at: refused.meter) { continue }
                wakeAt = min(client.loop.now &+ Self.pollInterval, limit)
            }
            willWait()
            _ = await waiter.wait(for: client, deadline: wakeAt)
        }
        queue.block(ticket, at: nil)
    }

    /// Lets the next request of its line try.
    func leaveLine() { if let ticket = ticket.take() { rules.queue.leave(ticket) } }

    /// - Parameters: as for `QuotaReservation.settle`.
    func settle(_ used: Int?, cached: Int) {
        let now = QuotaLedger.wall
        first?.settle(used, cached: cached, now: now)
        later?.settle(used, cached: cached, now: now)
        leaveLine()
    }
}
