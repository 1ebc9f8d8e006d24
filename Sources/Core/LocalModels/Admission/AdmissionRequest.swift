import Dispatching
import Scaling

/// Determines which requests are served first when not all can run at once.
public enum Priority: String, Sendable, CaseIterable {
    /// A user is waiting for the response.
    case interactive
    /// No user is waiting: bulk work, and requests with `service_tier: "flex"`.
    case batch

    /// Who asks, if it is a user of this site.
    package var requester: Requester { self == .batch ? .batch : .own }
}

/// A request as a gate sees it.
package struct AdmissionRequest: Sendable {
    package var dispatch: DispatchRequest
    /// When the client stops waiting for a response, in monotonic nanoseconds.
    package var deadline: UInt64
    package var patience = Patience.ordinary
    /// If false, it waits only for a server to begin it, and is rejected if it has no slot.
    package var waitsForSlot = true

    package init(_ dispatch: DispatchRequest = DispatchRequest(), deadline: UInt64 = .max) {
        self.dispatch = dispatch
        self.deadline = deadline
    }

    var isRow: Bool { dispatch.lane == .row }
}

extension Gate {
    /// What a request has got at a gate.
    package struct Admission: Sendable {
        let ticket: Dispatcher.Ticket
        package let grant: Dispatcher.Grant
    }
}

/// An acquired slot of a gate; released on deinit.
package struct Slot: ~Copyable, Sendable {
    /// Nil if the request needs no slot.
    private let held: (gate: Gate, ticket: Dispatcher.Ticket)?
    private var hasFirstToken = false
    /// Whether the server's whole answer has arrived.
    package var isAnswered = false

    /// - Parameter admission: what the caller has got at the gate; nil if it needs no slot.
    package init(of gate: Gate, _ admission: Gate.Admission?) { held = admission.map { (gate, $0.ticket) } }

    /// Further calls do nothing.
    package mutating func didGetFirstToken() {
        guard !hasFirstToken, let held else { return }
        hasFirstToken = true
        held.gate.didGetFirstToken(held.ticket)
    }

    /// Records that the request goes to another server.
    package mutating func awaitAnswerAgain() { hasFirstToken = false }

    deinit { if let held { held.gate.leave(held.ticket, isAnswered: isAnswered) } }
}
