import Base

/// A model's start state that must survive a restart of the node, so that a job is not submitted twice and spent budget stays spent. Times are
/// seconds since 1970.
public struct PersistedStartState: Codable, Sendable, Equatable {
    /// When the start in progress began; nil if there is none.
    public var startedAt: UInt64?
    /// Since when the model has been running, if this node started it.
    public var runsSince: UInt64?
    /// When a start was given up whose job may still be waiting.
    public var abandonedAt: UInt64?
    /// A day, counted from 1970, and the node-hours spent on that day by starts for other sites.
    public var day: UInt64 = 0
    public var spent = 0.0
    /// The operator's override for keeping the model running; nil if there is none.
    public var pinned: Bool?

    public init() {}
}

extension Starter {
    func persistedState(now: UInt64, wallSeconds: UInt64) -> PersistedStartState {
        state.withLock { state in
            func wall(_ moment: UInt64) -> UInt64 {
                let seconds = (now &- min(moment, now)) / 1_000_000_000
                return wallSeconds - min(seconds, wallSeconds)
            }
            var saved = PersistedStartState()
            if case .starting(let since) = state.phase { saved.startedAt = wall(since) }
            if state.runsSince != 0 { saved.runsSince = wall(state.runsSince) }
            if state.abandonedAt != 0 { saved.abandonedAt = wall(state.abandonedAt) }
            (saved.day, saved.spent, saved.pinned) = (state.day, state.spent, state.pinned)
            return saved
        }
    }

    /// Restores the state saved before a restart.
    func restore(_ saved: PersistedStartState, now: UInt64, wallSeconds: UInt64) {
        state.withLock { state in
            func moment(_ wall: UInt64) -> UInt64 {
                now - min((wallSeconds - min(wall, wallSeconds)) * 1_000_000_000, now - 1)
            }
            if let startedAt = saved.startedAt, case .none = state.phase {
                state.phase = .starting(since: moment(startedAt))
            }
            if let runsSince = saved.runsSince { state.runsSince = moment(runsSince) }
            if let abandonedAt = saved.abandonedAt { state.abandonedAt = moment(abandonedAt) }
            (state.day, state.spent, state.pinned) = (saved.day, saved.spent, saved.pinned)
        }
    }

    var isStarting: Bool {
        state.withLock { state in if case .starting = state.phase { true } else { false } }
    }
}
