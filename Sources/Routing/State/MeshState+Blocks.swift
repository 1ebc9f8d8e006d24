import Base
import Gossip
import Selection
import Synchronization
import Transport

extension MeshState {
    /// Checks for a block on the whole request. Call this after registering the request, so that later blocks find it.
    func checkBlocks(_ request: InferenceRequest) -> RoutingFailure? {
        request.needs.blocks = blocks.current
        guard let blocks = request.needs.blocks else { return nil }
        request.needs.nowSeconds = wallSeconds()
        request.inFlight.setTarget(to: nil)
        guard request.inFlight.applyBlocks(blocks, me: me, nowSeconds: request.needs.nowSeconds),
            let block = request.inFlight.endingBlock
        else {
            return nil
        }
        return RoutingFailure(block, at: me)
    }

    /// Ends the blocked in-flight requests of a worker, each with its typed error. Returns when they have ended, or aborts the remaining ones
    /// after 4 s. Call this on each worker after the blocks change.
    public func enforceBlocks(on worker: WorkerContext) async {
        guard let blocks = blocks.current else { return }
        await endRequests(matching: blocks, on: worker)
    }

    /// Ends a worker's in-flight requests of a user who has been removed, as a block would.
    public func endRequests(of user: UserIdentity, on worker: WorkerContext) async {
        await endRequests(matching: BlockSet([.removal(of: user)]), on: worker)
    }

    /// Ends a worker's queued requests of an API key that has been revoked.
    public func endQueuedRequests(ofKey id: String, on worker: WorkerContext) async {
        await endRequests(matching: BlockSet([.revocation(ofKey: id)]), on: worker, onlyQueued: true)
    }

    private func endRequests(matching blocks: BlockSet, on worker: WorkerContext, onlyQueued: Bool = false) async {
        let registry = worker.attachment(RequestRegistry.self) { RequestRegistry() }
        var ended: [(request: InFlightRequest, serial: Int)] = []
        for request in registry.requests where request.isQueued || request.isWaiting || !onlyQueued {
            guard request.applyBlocks(blocks, me: me, nowSeconds: wallSeconds()) else { continue }
            ended.append((request, request.serial))
        }
        guard !ended.isEmpty else { return }
        counters.ended.add(ended.count, ordering: .relaxed)
        let alarm = Alarm(loop: worker.loop)
        let limit = worker.loop.now &+ Self.gracePeriodNanoseconds
        while worker.loop.now < limit {
            await alarm.sleep(nanoseconds: 20_000_000)
            ended.removeAll { $0.request.registryIndex < 0 || $0.request.serial != $0.serial || $0.request.block == nil }
            if ended.isEmpty { return }
        }
        // These clients do not read, or send very slowly, so they cannot receive an error.
        for (request, _) in ended {
            request.sink.abort(TransportError(.revoked, "the request was ended by the operator"))
        }
    }

    /// Grace period for a request to end by itself. With the abort that follows, it stays below the 5 s that operators are promised.
    private static let gracePeriodNanoseconds: UInt64 = 4_000_000_000
}

/// Blocks that are never set. They end the requests of a credential that is gone.
extension Block {
    package static func removal(of user: UserIdentity) -> Block {
        Block(id: "of a removed user", kind: .user, subject: user.subject, reason: "", by: "", at: 0)
    }

    package static func revocation(ofKey id: String) -> Block {
        Block(id: "of a revoked key", kind: .key, subject: id, reason: "", by: "", at: 0)
    }
}

extension BlockSet {
    /// Whether a blocked user has a request in flight on a worker.
    public func hasUsersRequest(on worker: WorkerContext) -> Bool {
        let registry = worker.attachment(RequestRegistry.self) { RequestRegistry() }
        return registry.requests.contains { user(of: $0.user, nowSeconds: wallSeconds()) != nil }
    }
}
