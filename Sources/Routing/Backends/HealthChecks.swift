import Base
import Gossip
import Transport

/// Lets requests ask for a server's next health check to be made now. All that ask at about the same time share one.
package final class HealthChecks: Sendable {
    private struct State {
        var isPolled = false
        var waiters: [OneShotWaiter] = []
        var poller: OneShotWaiter?
    }

    private let state = Locked(State())

    /// Returns a wait that ends after the check, or nil if nothing polls the server.
    func request() -> OneShotWaiter? {
        state.withLock { state in
            guard state.isPolled else { return nil }
            let waiter = OneShotWaiter()
            state.waiters.append(waiter)
            state.poller.take()?.grant()
            return waiter
        }
    }

    /// Those who wait for a check. The poller grants them when it has applied the result.
    package func takeRequests() -> [OneShotWaiter] {
        state.withLock { state in
            state.isPolled = true
            defer { state.waiters = [] }
            return state.waiters
        }
    }

    /// A wait for the poller, which ends with the next request for a check.
    package func nextRequest() -> OneShotWaiter {
        let waiter = OneShotWaiter()
        state.withLock { if $0.waiters.isEmpty { $0.poller = waiter } else { waiter.grant() } }
        return waiter
    }
}

extension InferenceServer {
    /// How long a request waits for a health check, in nanoseconds.
    private static let checkTimeout: UInt64 = 2_000_000_000

    /// Whether a health check that is made now finds the model running. False also if that takes too long. A gateway is not asked, since its state
    /// says little about the servers behind it.
    func isUp(for model: LocalModel, asking client: RequestCancellation) async -> Bool {
        guard !isDown(for: model) else { return false }
        guard !isGateway, let check = checks.request() else { return true }
        let outcome = await check.wait(for: client, deadline: client.loop.now &+ Self.checkTimeout)
        return outcome == .granted && !isDown(for: model)
    }

    /// Whether the model is known not to run at this server.
    func isDown(for model: LocalModel) -> Bool {
        if hasExited { return true }
        if let pool = model.pool { return pool.state(of: self) != .running }
        return model.lastState.map { $0 != .running } ?? false
    }
}
