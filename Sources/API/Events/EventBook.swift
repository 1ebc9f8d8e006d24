import Base
import Transport

/// What `event:` may say.
enum EventKind: String, Sendable {
    case node, model, route, certificate, batch, `operator`
}

/// Something that happened in the mesh.
struct MeshEvent: Sendable, Equatable {
    var id: UInt64
    var kind: EventKind
    /// A JSON object.
    var data: String
}

/// What happened lately, for those who listen: one list for all of them, so that a slow one costs nothing and misses what has gone.
///
/// Ids count up by one. What was left out has taken its ids, too: a jump tells how many.
final class EventBook: Sendable {
    struct Limits: Sendable {
        /// Events kept of what changed.
        var changes = 1024
        /// Events of requests and batches, which come by the thousand and would drive out the others.
        var requests = 256
        var readers = 64
        /// Events that a reader is handed at once.
        var batch = 128
    }

    /// What there is for a reader.
    enum Step: Sendable { case events([MeshEvent]), wait(Parking) }

    private struct State {
        var next: UInt64
        var changes: [MeshEvent] = []
        var requests: [MeshEvent] = []
        /// By the reader's number; nil: it is busy.
        var readers: [UInt64: Parking?] = [:]
        var joined: UInt64 = 0
    }

    let limits: Limits
    /// The id of the first event since the start.
    let firstID: UInt64
    private let state: Locked<State>

    /// - Parameter firstID: above all that were given before, over restarts too.
    init(limits: Limits = Limits(), firstID: UInt64) {
        self.limits = limits
        self.firstID = firstID
        state = Locked(State(next: firstID))
    }

    /// Whether anybody listens.
    var hasReaders: Bool { state.withLock { !$0.readers.isEmpty } }

    /// The id of the newest event.
    var latest: UInt64 { state.withLock { $0.next - 1 } }

    // MARK: Writing

    /// - Parameter leftOut: how many more there were, before these.
    func add(_ events: [(kind: EventKind, data: String)], leftOut: UInt64 = 0) {
        guard !events.isEmpty || leftOut > 0 else { return }
        let waiting: [Parking] = state.withLock { state in
            state.next += leftOut
            for event in events {
                let made = MeshEvent(id: state.next, kind: event.kind, data: event.data)
                if event.kind == .route || event.kind == .batch {
                    state.requests.append(made)
                } else {
                    state.changes.append(made)
                }
                state.next += 1
            }
            state.changes.removeFirst(max(0, state.changes.count - limits.changes))
            state.requests.removeFirst(max(0, state.requests.count - limits.requests))
            let waiting = state.readers.values.compactMap(\.self)
            for reader in state.readers.keys { state.readers[reader] = .some(nil) }
            return waiting
        }
        for parking in waiting { parking.grant() }
    }

    // MARK: Reading

    /// Lets somebody listen; nil: too many do.
    ///
    /// - Returns: the reader's number, to be given back by `leave`.
    func join() -> UInt64? {
        state.withLock { state in
            guard state.readers.count < limits.readers else { return nil }
            state.joined += 1
            state.readers[state.joined] = .some(nil)
            return state.joined
        }
    }

    func leave(_ reader: UInt64) {
        state.withLock { _ = $0.readers.removeValue(forKey: reader) }
    }

    /// Events after one, in order, or what to wait on where there is none yet.
    func read(after id: UInt64, _ reader: UInt64) -> Step {
        state.withLock { state in
            let news = Self.after(id, state.changes) + Self.after(id, state.requests)
            guard news.isEmpty else {
                return .events(Array(news.sorted { $0.id < $1.id }.prefix(limits.batch)))
            }
            let parking = Parking()
            state.readers[reader] = parking
            return .wait(parking)
        }
    }

    private static func after(_ id: UInt64, _ events: [MeshEvent]) -> ArraySlice<MeshEvent> {
        events.suffix(from: events.lastIndex { $0.id <= id }.map { $0 + 1 } ?? 0)
    }
}
