import Base
import CLinux
import Dispatching
import Gossip
import LocalModels
import Selection
import Transport

/// Begins and ends every `Wait` of a node, and keeps their number below its connections.
public final class WaitingRequests: Sendable {
    /// The time between two reviews, in nanoseconds. It grows with the requests of a worker, so that a long queue costs little.
    private static let reviewIntervals: ClosedRange<UInt64> = 1_000_000_000...5_000_000_000
    private static let reviewIntervalPerRequest: UInt64 = 1_000_000
    /// A review lets the worker's other requests run after this many.
    private static let reviewBatch = 256
    /// A guess. The other requests of the user have to end first.
    private static let fullRetrySeconds = 5

    /// The waiting requests of one worker.
    private final class Table {
        var requests: [ObjectIdentifier: InferenceRequest] = [:]
        var byTicket: [Int: InferenceRequest] = [:]
        var isReviewing = false
    }

    private let state: MeshState
    private let limit = Locked(WaitingLimit<Worker?>())
    let rules: WaitRules

    init(_ state: MeshState) {
        self.state = state
        rules = WaitRules(state: state)
    }

    public var count: Int { limit.withLock { $0.size.requests } }
    public var capacity: Int { limit.withLock { min($0.capacity.requests, $0.capacity.descriptors) } }

    public func setCapacity(requests: Int, descriptors: Int) {
        limit.withLock { $0.capacity = WaitingLimit.Size(requests: requests, descriptors: descriptors) }
    }

    package func checkTerms(with checker: any TermsChecker) { rules.termsChecker.withLock { $0 = checker } }

    /// Hands the waiting requests to other nodes, or answers them.
    ///
    /// - Parameter deadline: when the node will exit, in monotonic nanoseconds.
    public func beginStop(until deadline: UInt64, on workers: [Worker]) {
        state.begin(NodeStop(since: mesh_monotonic_ns(), deadline: deadline))
        review(on: workers)
    }

    /// Checks all waiting requests without waiting for the next interval.
    public func review(on workers: [Worker]) { for worker in workers { worker.spawn { await self.reviewAll(on: $0) } } }

    private func table(of worker: WorkerContext) -> Table { worker.attachment(Table.self) { Table() } }

    // MARK: One wait

    /// Records that a request waits. It may be interrupted at once.
    @inline(never)
    func begin(_ request: InferenceRequest, at place: Wait.Place) {
        guard !request.isWaiting else { return }
        request.attempt.hasStarted = false
        if place.releasesQuota, request.mayChooseAgain { request.quota?.release() }
        var turn = Turn(user: request.userKey)
        if let peer = request.inFlight.peer { turn.site = Turn.key(peer.siteName) }
        let worker = request.worker.worker
        let added =
            request.isRetried == nil ? limit.withLock { $0.add(worker, turn: turn, descriptors: place.descriptors) } : nil
        request.wait = Wait(place: place, ticket: added?.ticket)
        request.inFlight.isWaiting = true
        let table = table(of: request.worker)
        table.requests[ObjectIdentifier(request)] = request
        if let added { table.byTicket[added.ticket] = request }
        if let (ticket, owner) = added?.displaced {
            if owner === worker {
                displace(ticket, in: table)
            } else {
                owner?.spawn { self.displace(ticket, in: self.table(of: $0)) }
            }
        }
        if request.recall == nil { request.tellEntryNodeOfWait() }
        guard !table.isReviewing else { return }
        table.isReviewing = true
        request.worker.spawn { await self.keepReviewing(on: $0) }
    }

    private func displace(_ ticket: Int, in table: Table) {
        guard let request = table.byTicket[ticket] else { return }
        let message =
            "too many requests wait at site \(state.me.site), and you have the most of them: send fewer at once, or use a batch"
        request.interruptWait(.refused(.noPlace(message, retryAfterSeconds: Self.fullRetrySeconds)))
    }

    /// Ends a wait after which the request does not start, or has started already. Does nothing if it does not wait.
    @inline(__always)
    func end(_ request: InferenceRequest) { if request.isWaiting { remove(request) } }

    @inline(never)
    private func remove(_ request: InferenceRequest) {
        let table = table(of: request.worker)
        table.requests[ObjectIdentifier(request)] = nil
        request.inFlight.isWaiting = false
        guard let ticket = request.wait.take()?.ticket else { return }
        table.byTicket[ticket] = nil
        limit.withLock { _ = $0.remove(ticket) }
    }

    /// Ends a wait that is over: checks the request again, and reserves its quota.
    ///
    /// - Returns: false if it must not start. It is then interrupted.
    @inline(never)
    func leave(_ request: InferenceRequest) async -> Bool {
        guard let place = request.wait?.place else { return true }
        end(request)
        if let reason = await rules.reasonToRecall(request, leaving: place) { request.interruptWait(reason) }
        if request.cancellation.reason == nil, await request.quota?.reserveNow() == false { request.interruptWait(.again) }
        return request.cancellation.reason == nil
    }

    /// Waits until the request fits its quotas.
    ///
    /// - Parameter mayWait: false if its sender comes again by itself.
    /// - Returns: nil if it has its reservation.
    @inline(never)
    func awaitQuota(of request: InferenceRequest, mayWait: Bool) async -> RoutingFailure? {
        guard let quota = request.quota else { return nil }
        if mayWait { request.earlyHead?.didQueue() }
        let patience = mayWait ? QueueTime.limit(for: request.patience == .deadline ? .deadline : .ordinary) : 0
        let now = request.loop.now
        let limit = min(now + min(patience, .max - now), request.deadline)
        await quota.wait(for: request.cancellation, until: limit) { begin(request, at: .quota) }
        if quota.isReserved { _ = await leave(request) } else { end(request) }
        if case .refused(let failure)? = request.takeRecall() { return failure }
        if request.isAbandoned { return .clientGone }
        return request.inFlight.blockFailure ?? quota.refusal.map(RoutingFailure.init)
    }

    // MARK: Reviews

    private func keepReviewing(on worker: WorkerContext) async {
        let table = table(of: worker)
        let alarm = Alarm(loop: worker.loop)
        repeat {
            let interval = max(UInt64(table.requests.count) * Self.reviewIntervalPerRequest, Self.reviewIntervals.lowerBound)
            await alarm.sleep(nanoseconds: min(interval, Self.reviewIntervals.upperBound))
            await reviewAll(on: worker)
        } while !table.requests.isEmpty
        table.isReviewing = false
    }

    /// Interrupts the waits that no longer make sense.
    private func reviewAll(on worker: WorkerContext) async {
        var review = WaitRules.Review(state)
        for (number, request) in Array(table(of: worker).requests.values).enumerated() {
            if (number + 1).isMultiple(of: Self.reviewBatch) { await worker.loop.yield() }
            guard request.isWaiting, let reason = await rules.reasonToRecall(request, in: &review) else { continue }
            // It may have started meanwhile.
            if request.isWaiting { request.interruptWait(reason) }
        }
    }
}

extension InferenceRequest {
    /// An entry node cannot tell a queue from a server that is thinking. Nodes of version 0.5 ignore this notice.
    fileprivate func tellEntryNodeOfWait() {
        guard inFlight.peer != nil, !attempt.owesContinue else { return }
        attempt.owesContinue = true
        (sink as? HTTPExchange)?.send(.waiting)
    }
}
