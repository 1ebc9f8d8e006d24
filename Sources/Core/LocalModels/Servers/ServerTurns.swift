import Base
import Gossip
import Scaling
import ServerProfiles
import Synchronization

/// The turns of the models at a server that loads them by itself. Any thread may report an event.
package final class ServerTurns: Sendable {
    private struct State {
        var room = ServerRoom()
        /// The server's own name for each of a model's names.
        var names: [String: String] = [:]
    }

    private let state = Locked(State())
    private let isOn = Atomic(false)

    /// Whether the latest poll has found such a server.
    package var isEnabled: Bool { isOn.load(ordering: .relaxed) }

    /// Takes a poll, and corrects its observations: a model runs while it is its turn.
    ///
    /// - Parameter contents: nil if the models take no turns.
    package func apply(_ contents: ServerMemory?, beganAt: Double, to observations: inout [String: Observation]) {
        isOn.store(contents != nil, ordering: .relaxed)
        guard let contents else { return }
        state.withLock { state in
            state.names = contents.names
            state.room.onPoll(loaded: contents.loaded, capacity: contents.capacity, beganAt: beganAt, now: JobClock.now)
            for (name, own) in contents.names {
                guard var observation = observations[name] else { continue }
                if state.room.isOpen(own) {
                    observation.state = .running
                    observation.reason = nil
                } else if observation.state == .running {
                    observation.state = .stopped
                    observation.reason = Self.notLoaded
                }
                observation.loadsOnRequest = true
                if let slots = contents.sharedSlots { observation.slots = state.room.share(ofSlots: slots, for: own) }
                observations[name] = observation
            }
        }
    }

    static let notLoaded = "it is not loaded"

    /// The server's own name for a model; nil if it takes no turns.
    package func name(of model: LocalModel) -> String? { isEnabled ? state.withLock { $0.names[model.upstreamModel] } : nil }

    package func update<Result>(_ event: (inout ServerRoom, _ now: Double) -> Result) -> Result {
        state.withLock { event(&$0.room, JobClock.now) }
    }
}
