import Base
import Gossip
import Transport

/// Lets requests ask for a server's next health check to be made now. All that ask at about the same time share one.
///
/// After a reload, a server has a poller for each generation of its models, and any of them may make the check.
package final class HealthChecks: Sendable {
    private struct State {
        var isPolled = false
        var waiters: [OneShotWaiter] = []
        var pollers: [OneShotWaiter] = []
        var hasFailed = false
        /// In monotonic nanoseconds.
        var nextDemandAt: UInt64 = 0
    }

    private let state = Locked(State())

    /// Returns a wait that ends after the check, or nil if nothing polls the server.
    package func request() -> OneShotWaiter? {
        state.withLock { state in
            guard state.isPolled else { return nil }
            let waiter = OneShotWaiter()
            state.waiters.append(waiter)
            for poller in state.pollers { poller.grant() }
            return waiter
        }
    }

    /// The least time between two checks that users' requests for missing models cause, in nanoseconds.
    private static let demandInterval: UInt64 = 60_000_000_000

    /// Asks for a check, unless that was done a short time ago.
    fileprivate func demand(now: UInt64) {
        let isDue = state.withLock { state in
            guard now >= state.nextDemandAt else { return false }
            state.nextDemandAt = now + Self.demandInterval
            return true
        }
        if isDue { _ = request() }
    }

    package var isRequested: Bool { state.withLock { !$0.waiters.isEmpty } }

    /// Those who wait for a check. The poller grants them when it has applied the result.
    package func takeRequests() -> [OneShotWaiter] {
        state.withLock { state in
            state.isPolled = true
            defer { state.waiters = [] }
            return state.waiters
        }
    }

    /// Whether the latest check has found no model at the server.
    package var hasFailed: Bool {
        get { state.withLock { $0.hasFailed } }
        set { state.withLock { $0.hasFailed = newValue } }
    }

    /// Lets a poller wait until a check is asked for, `wakeUp` is granted otherwise, or the deadline has come.
    package func awaitRequest(_ wakeUp: OneShotWaiter, on loop: Loop, deadline: UInt64) async {
        state.withLock { if $0.waiters.isEmpty { $0.pollers.append(wakeUp) } else { wakeUp.grant() } }
        _ = await wakeUp.wait(for: RequestCancellation(loop: loop), deadline: deadline)
        state.withLock { $0.pollers.removeAll { $0 === wakeUp } }
    }
}

extension InferenceServer {
    /// How long a request waits for a health check, in nanoseconds.
    private static let checkTimeout: UInt64 = 2_000_000_000

    /// Whether a health check that is made now finds the model running. False also if that takes too long. A gateway is not asked, since its state
    /// says little about the servers behind it.
    public func isUp(for model: LocalModel, asking client: RequestCancellation) async -> Bool {
        guard !isDown(for: model) else { return false }
        guard !isGateway, let check = checks.request() else { return true }
        let outcome = await check.wait(for: client, deadline: client.loop.now &+ Self.checkTimeout)
        return outcome == .granted && !isDown(for: model)
    }

    /// Whether the model is known not to run at this server.
    public func isDown(for model: LocalModel) -> Bool {
        if hasExited || checks.hasFailed { return true }
        if let pool = model.pool { return pool.member(self)?.state != .running }
        return model.lastState.map { $0 != .running } ?? false
    }
}

extension LocalModel {
    /// Makes its hosted services be polled soon, which they otherwise are only seldom.
    package func askForPoll() {
        for server in backend.servers where server.isHosted || mayLetSleep(server) && server.isDown(for: self) {
            server.checks.demand(now: monotonicNanoseconds())
        }
    }

    /// Whether a server is at another place and needs a key, as one that scales to zero does. Polls would keep that awake.
    package func mayLetSleep(_ server: InferenceServer) -> Bool {
        server.hasSecrets && !server.isHosted && !server.isGateway && variant.path == .peer
    }
}
