import Base
import Dispatching
import Transport

@testable import LocalModels

/// A gate, and the slots that a test holds at it.
final class TestGate: Sendable {
    let gate: Gate
    private let held = Locked<[Dispatcher.Ticket]>([])

    init(slots: Int?, settings: Gate.Settings = Gate.Settings()) { gate = Gate(slots: slots, settings: settings) }

    var counts: (slots: Int, running: Int, waiting: Int) { gate.counts }

    func tryEnter(_ lane: Lane = .light, waitsForSlot: Bool = false, isGuest: Bool = false) -> Bool {
        var request = AdmissionRequest(DispatchRequest(lane: lane))
        request.dispatch.isGuest = isGuest
        request.waitsForSlot = waitsForSlot
        guard let admission = gate.tryEnter(request) else { return false }
        held.withLock { $0.append(admission.ticket) }
        return true
    }

    func enter(_ request: AdmissionRequest, for client: RequestCancellation) async throws(Gate.Refusal) {
        let ticket = try await gate.enter(request, for: client).admission.ticket
        held.withLock { $0.append(ticket) }
    }

    /// Releases the oldest slot.
    func leave() { gate.leave(held.withLock { $0.removeFirst() }) }
}
