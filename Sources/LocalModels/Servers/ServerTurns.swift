import Base
import Gossip
import Planning
import Synchronization

/// The turns of the models at a server that loads them by itself. Any thread may report an event.
package final class ServerTurns: Sendable {
    /// The kind of server, which determines the requests that load and unload a model.
    package enum Kind: Sendable {
        case llamaRouter, ollama
    }

    private struct State {
        var kind = Kind.llamaRouter
        var room = ServerRoom()
        /// The server's own name for each of a model's names.
        var names: [String: String] = [:]
    }

    /// Ollama runs one request of a model at a time unless it is set up for more, and does not say which. With few slots, requests wait at
    /// the node, where users take fair turns.
    private static let ollamaSlots = 4

    private let state = Locked(State())
    private let isOn = Atomic(false)

    /// Whether the latest poll has found such a server.
    package var isEnabled: Bool { isOn.load(ordering: .relaxed) }
    package var kind: Kind { state.withLock { $0.kind } }

    /// What a poll has found in a server's memory.
    package struct Contents: Sendable {
        let kind: Kind
        let loaded: Set<String>
        let capacity: Int?
        let names: [String: String]

        /// - Parameters:
        ///   - capacity: how many models fit, if the server says so.
        ///   - names: the server's own name for each name that the node uses.
        package init(_ kind: Kind, loaded: Set<String>, capacity: Int?, names: [String: String]) {
            self.kind = kind
            self.loaded = loaded
            self.capacity = capacity
            self.names = names
        }
    }

    /// Takes a poll, and corrects its observations: a model runs while it is its turn.
    ///
    /// - Parameter contents: nil if the models take no turns.
    package func apply(_ contents: Contents?, beganAt: Double, to observations: inout [String: Observation]) {
        isOn.store(contents != nil, ordering: .relaxed)
        guard let contents else { return }
        state.withLock { state in
            state.kind = contents.kind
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
                if contents.kind == .ollama { observation.slots = max(Self.ollamaSlots / max(state.room.openCount, 1), 1) }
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
