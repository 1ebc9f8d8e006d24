import Base
import Transport

/// The values of the `event:` field.
package enum EventKind: String, Sendable {
    case node, model, route, certificate, batch, `operator`
}

/// Something that happened in the mesh.
package struct MeshEvent: Sendable, Equatable {
    package var id: UInt64
    package var kind: EventKind
    /// The event's payload, a JSON object.
    package var data: String
}

/// A buffer of recent events shared by all subscribers, so that a slow one costs nothing and just misses evicted events.
///
/// IDs are consecutive. Dropped events consume IDs too, so a gap shows how many were missed.
package final class EventBuffer: Sendable {
    package struct Limits: Sendable {
        /// Maximum number of retained state change events.
        package var changes = 1024
        /// Maximum number of retained request and batch events. They are frequent and would otherwise evict the rest.
        package var requests = 256
        package var readers = 64
        /// Maximum number of events per read.
        package var batch = 128
    }

    /// The result of a read.
    package enum Step: Sendable { case events([MeshEvent]), wait(OneShotWaiter) }

    private struct State {
        var next: UInt64
        var changes: [MeshEvent] = []
        var requests: [MeshEvent] = []
        /// What each reader waits on, by reader number; nil while it is busy.
        var readers: [UInt64: OneShotWaiter?] = [:]
        var lastReaderID: UInt64 = 0
    }

    package let limits: Limits
    /// The id of the first event since the start.
    package let firstID: UInt64
    private let state: Locked<State>

    /// - Parameter firstID: greater than every earlier ID, across restarts too.
    init(limits: Limits = Limits(), firstID: UInt64) {
        self.limits = limits
        self.firstID = firstID
        state = Locked(State(next: firstID))
    }

    /// Whether there are subscribers.
    package var hasReaders: Bool { state.withLock { !$0.readers.isEmpty } }

    /// The id of the newest event.
    package var latest: UInt64 { state.withLock { $0.next - 1 } }

    // MARK: Writing

    /// - Parameter leftOut: the number of events dropped before these.
    package func add(_ events: [(kind: EventKind, data: String)], leftOut: UInt64 = 0) {
        guard !events.isEmpty || leftOut > 0 else { return }
        let waiting: [OneShotWaiter] = state.withLock { state in
            state.next += leftOut
            for event in events {
                let numbered = MeshEvent(id: state.next, kind: event.kind, data: event.data)
                if event.kind == .route || event.kind == .batch {
                    state.requests.append(numbered)
                } else {
                    state.changes.append(numbered)
                }
                state.next += 1
            }
            state.changes.removeFirst(max(0, state.changes.count - limits.changes))
            state.requests.removeFirst(max(0, state.requests.count - limits.requests))
            let waiting = state.readers.values.compactMap(\.self)
            for reader in state.readers.keys { state.readers[reader] = .some(nil) }
            return waiting
        }
        for waiter in waiting { waiter.grant() }
    }

    // MARK: Reading

    /// Registers a reader.
    ///
    /// - Returns: the reader's number, to pass to `leave`; nil if there are too many readers.
    package func join() -> UInt64? {
        state.withLock { state in
            guard state.readers.count < limits.readers else { return nil }
            state.lastReaderID += 1
            state.readers[state.lastReaderID] = .some(nil)
            return state.lastReaderID
        }
    }

    package func leave(_ reader: UInt64) {
        state.withLock { _ = $0.readers.removeValue(forKey: reader) }
    }

    /// Returns the events after `id` in order, or something to wait on if there are none yet.
    package func read(after id: UInt64, _ reader: UInt64) -> Step {
        state.withLock { state in
            let unread = Self.after(id, state.changes) + Self.after(id, state.requests)
            guard unread.isEmpty else {
                return .events(Array(unread.sorted { $0.id < $1.id }.prefix(limits.batch)))
            }
            let waiter = OneShotWaiter()
            state.readers[reader] = waiter
            return .wait(waiter)
        }
    }

    private static func after(_ id: UInt64, _ events: [MeshEvent]) -> ArraySlice<MeshEvent> {
        events.suffix(from: events.lastIndex { $0.id <= id }.map { $0 + 1 } ?? 0)
    }
}
