import Base
import CLinux
import Dispatching
import Gossip
import Selection

extension Gate {
    /// Seconds after which a rejected request may find a slot: the time to drain the queue, clamped to 1...120, or 5 if unknown.
    public var retryAfterSeconds: Int {
        let now = mesh_monotonic_ns()
        let seconds = state.withLock { $0.rate.seconds(for: $0.waiting + 1, slots: $0.slots, now: now) }
        guard let seconds else { return 5 }
        return Int(min(max(seconds.rounded(.up), 1), 120))
    }

    /// The current state of the gate.
    public var snapshot: AdmissionState {
        let now = mesh_monotonic_ns()
        return state.withLock { state in
            let isFree = state.hasRoom && state.dispatcher.queue.count == 0
            let position = state.dispatcher.queue.countAhead(of: DispatchRequest()) + 1
            return AdmissionState(
                configuredSlots: state.cap, slots: state.slots, running: state.running - state.dispatcher.requeued,
                interactive: state.interactiveQueued + state.dispatcher.requeued,
                batch: state.waiting - state.interactiveQueued,
                expectedSeconds: isFree ? 0 : state.rate.seconds(for: position, slots: state.slots, now: now),
                waitCause: state.dispatcher.waitCause(now: now.dispatchSeconds), statistics: state.statistics)
        }
    }
}

/// Counters of a gate since it was created.
public struct AdmissionStatistics: Sendable, Equatable {
    /// Requests that got a slot immediately.
    public internal(set) var admittedImmediately = 0
    /// Queue times, in seconds, of the requests that got a slot after waiting.
    var waited = HistogramCounts(bounds: HistogramBounds.waits)
    /// Rejected requests, by cause.
    public internal(set) var refused: [Gate.Refusal: Int] = [:]

    /// Requests that got a slot, immediately or after waiting.
    public var entered: Int { admittedImmediately + waited.counts.reduce(0, +) }

    /// Queue times, in seconds, of all requests that got a slot.
    public var waits: HistogramCounts {
        var waits = waited
        waits.add(0, times: admittedImmediately)
        return waits
    }
}

/// A snapshot of a gate.
public struct AdmissionState: Sendable, Equatable {
    /// The concurrency limit as configured or reported by the server, and the effective limit, which measurement may lower.
    public var configuredSlots: Int
    public var slots: Int
    public var running: Int
    /// Queued requests, by priority.
    public var interactive: Int
    public var batch: Int
    /// Expected queue time of a request from a new user, or nil if unknown.
    public var expectedSeconds: Double?
    /// Nil if the queue is empty.
    public var waitCause: WaitCause?
    public var statistics: AdmissionStatistics
}
