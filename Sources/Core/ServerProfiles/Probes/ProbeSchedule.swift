import Base
import Gossip
import Selection

/// When one model at one server is probed, and what has come of it. Times are monotonic seconds.
package struct ProbeSchedule: Sendable {
    private enum Phase: Equatable {
        /// It has not been seen ready for a probe.
        case new
        case due(at: Double)
        /// A probe has had no answer, or has withdrawn a capability.
        case repeats(at: Double)
        /// An operator has asked for it.
        case requested
        case running, done
    }

    /// The requests for which a model was loaded go first.
    static let firstDelaySeconds = 1.0
    /// A server that never answers is asked this often.
    static let maxUnanswered = 4

    private var phase = Phase.new
    /// The pause before a repeat.
    private var pauseSeconds = Backoff(first: 30.0, limit: 3600)
    private var unanswered = 0
    package private(set) var results: ProbeResults?
    /// Nil if the last probe had results.
    package private(set) var failure: ModelProbe.Failure?
    /// Why the model cannot be probed now, by the latest poll.
    package var obstacle: String?

    package var isRunning: Bool { phase == .running }
    package var isPending: Bool { phase == .requested || phase == .running }

    package mutating func request() { if phase != .running { phase = .requested } }

    /// Begins a probe if one is due.
    ///
    /// - Parameters:
    ///   - isAutomatic: false if only an operator's request counts.
    ///   - mayRepeat: false if another probe would keep the model from idling.
    package mutating func begin(isAutomatic: Bool, mayRepeat: Bool, now: Double) -> Bool {
        guard obstacle == nil, isAutomatic || phase == .requested else { return false }
        switch phase {
        case .new: phase = .due(at: now + Self.firstDelaySeconds)
        case .due(let time): if now >= time { phase = .running }
        case .repeats(let time): if now >= time, mayRepeat { phase = .running }
        case .requested: phase = .running
        case .running, .done: return false
        }
        return phase == .running
    }

    /// Does nothing unless a probe runs: after a replacement, the outcome is that of another model.
    package mutating func end(_ outcome: Result<ProbeResults, ModelProbe.Failure>, now: Double) {
        guard phase == .running else { return }
        failure = nil
        switch outcome {
        case .success(var found):
            // A fault stays until its check passes. A whole answer without any reasoning has none in its text either.
            let cleared = found.passed + (found.passed.contains(.cleanEnd) ? [.reasoning] : [])
            found.faults += (results?.faults ?? []).filter { old in
                old.check.map(cleared.contains) == false && !found.faults.contains { $0.check == old.check }
            }
            results = found
        case .failure(let reason): failure = reason
        }
        if failure == .interrupted {
            phase = .new
            return
        }
        if failure == .unanswered { unanswered += 1 }
        // Only a restart gives a server a parser.
        let mayRecover = results?.faults.contains { !$0.capability.isEmpty && $0 != .noToolParser } == true
        guard mayRecover || failure == .unanswered && unanswered < Self.maxUnanswered else {
            phase = .done
            return
        }
        phase = .repeats(at: now + pauseSeconds.next())
    }
}
