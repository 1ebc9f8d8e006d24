import Base

/// The limit on one model's requests that a server has shown by answering 429. It rises again while the server refuses nothing.
package final class Throttle: Sendable {
    private static let tick = Duration.seconds(2)
    /// The limit stays for this many ticks after a refusal. Then it grows by 1, 2, 4 and so on.
    private static let steadyTicks = 5
    /// Above this there is no limit.
    private static let maxLimit = 1024

    private struct State {
        var limit: Int?
        var ticksSinceRefusal = 0

        mutating func advance() {
            ticksSinceRefusal += 1
            guard let current = limit, ticksSinceRefusal > Throttle.steadyTicks else { return }
            let raised = current + 1 << (ticksSinceRefusal - Throttle.steadyTicks - 1)
            limit = raised > Throttle.maxLimit ? nil : raised
        }
    }

    private let state = Locked(State())
    private let apply: @Sendable (Int?) -> Void

    /// - Parameter apply: gets each new limit, and nil once there is none.
    init(apply: @escaping @Sendable (Int?) -> Void) { self.apply = apply }

    var isActive: Bool { state.withLock { $0.limit != nil } }

    /// - Parameter others: the requests that the server had from this node beside the refused one.
    func recordRefusal(beside others: Int) {
        let isNew = state.withLock { state in
            let isNew = state.limit == nil
            state.limit = min(state.limit ?? .max, max(others, 1))
            state.ticksSinceRefusal = 0
            apply(state.limit)
            return isNew
        }
        if isNew { Task.detached { await self.recover() } }
    }

    private func recover() async {
        var isLimited = true
        while isLimited {
            try? await Task.sleep(for: Self.tick)
            isLimited = state.withLock { state in
                state.advance()
                apply(state.limit)
                return state.limit != nil
            }
        }
    }
}

extension LocalModel {
    /// Lowers the limit for a server that has answered 429 to a request, which still holds its slot.
    ///
    /// - Returns: false if the request was alone there, so that no lower limit can help.
    package func didGet429(from server: InferenceServer) -> Bool {
        let others = (pool?.demand(at: server).running ?? gate.counts.running) - 1
        guard others > 0 else { return false }
        let throttle = server.rateLimits.throttle(of: gate) { [gate, pool, weak server] limit in
            guard let pool else { return gate.setThrottledLimit(limit) }
            if let server { pool.setThrottledLimit(limit, of: server) }
        }
        throttle.recordRefusal(beside: others)
        return true
    }
}
