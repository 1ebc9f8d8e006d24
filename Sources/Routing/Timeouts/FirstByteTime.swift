import Base
import Gossip
import Synchronization
import Transport

/// Time-to-first-byte statistics for one model on one node, shared by all workers. The lock is held for nanoseconds, once per streamed response.
public final class FirstByteTime: Sendable {
    private struct State {
        var estimate = FirstByteEstimate()
        /// The estimate for non-streamed responses, by their possible token count.
        var nonStreamedEstimate = FirstByteEstimate()
        /// Recent samples of streamed and of non-streamed responses.
        var streams = RecentTimes()
        var nonStreamed = RecentTimes()
    }

    /// Storage for `lateness`: the bits of a double, and monotonic nanoseconds. Declared first, because every routing choice reads them.
    private let lateBits = Atomic<UInt64>(0)
    private let measuredAt = Atomic<UInt64>(0)
    private let state = Locked(State())

    /// Seconds beyond the expected prompt processing time, and when that was measured (monotonic nanoseconds; 0: never). It exposes a site that
    /// accepts requests and then makes them wait, whatever load it reports. A peak value, as in `FirstByteEstimate`.
    var lateness: (seconds: Double, at: UInt64) {
        (Double(bitPattern: lateBits.load(ordering: .relaxed)), measuredAt.load(ordering: .relaxed))
    }

    /// Assumed minimum prompt processing rate, in tokens per second.
    private static let readTokensPerSecond = 2000.0

    var measured: FirstByteEstimate { state.withLock { $0.estimate } }

    func add(seconds: Double, promptTokens: Int, now: UInt64) {
        let measured = state.withLock { state in
            state.estimate.add(seconds: seconds, promptTokens: promptTokens, now: now)
            state.streams.add(seconds: seconds, promptTokens: promptTokens)
            return state.estimate
        }
        let late = max(measured.seconds - measured.promptTokens / Self.readTokensPerSecond, 0)
        lateBits.store(late.bitPattern, ordering: .relaxed)
        measuredAt.store(now, ordering: .relaxed)
    }

    /// The estimate for non-streamed responses.
    var measuredNonStreamed: FirstByteEstimate { state.withLock { $0.nonStreamedEstimate } }

    /// Records a non-streamed response, whose first byte comes with its last token.
    func addNonStreamed(seconds: Double, promptTokens: Int, answerTokens: Int, now: UInt64) {
        state.withLock { state in
            state.nonStreamed.add(seconds: seconds, promptTokens: promptTokens)
            state.nonStreamedEstimate.add(seconds: seconds, promptTokens: answerTokens, now: now)
        }
    }

    /// The quantile of the time to first byte for prompts of at most `promptTokens`, in seconds; nil if there are too few samples.
    func quantile(_ part: Double, isStream: Bool, promptTokens: Int) -> Double? {
        let times = state.withLock { isStream ? $0.streams : $0.nonStreamed }
        return times.quantile(part, promptTokens: promptTokens)
    }
}

/// The time to first byte of a model's streamed responses at one node. It is an average like Finagle's Peak-EWMA: a slow response counts
/// immediately and in full, and fast ones lower it gradually.
struct FirstByteEstimate: Sendable, Equatable {
    /// Half-life of a measurement, in nanoseconds. Longer than the one used to choose a site, because giving up on a site too early duplicates
    /// work.
    static let halfLife = 60e9

    private(set) var seconds = 0.0
    /// The average prompt length of these measurements.
    private(set) var promptTokens = 0.0
    private(set) var count = 0
    private var at: UInt64 = 0

    /// - Parameters:
    ///   - taken: Seconds from the request's last byte to the response's first.
    ///   - tokens: The prompt length.
    ///   - now: Monotonic nanoseconds.
    mutating func add(seconds taken: Double, promptTokens tokens: Int, now: UInt64) {
        let taken = min(max(taken, 0), 86_400)
        let tokens = Double(max(tokens, 1))
        let isSlowest = count == 0 || taken >= seconds
        let retainedWeight = isSlowest ? 0 : Self.halfLife / (Self.halfLife + Double(now - min(at, now)))
        seconds = taken + (seconds - taken) * retainedWeight
        promptTokens = tokens + (promptTokens - tokens) * retainedWeight
        count = min(count + 1, 1_000_000)
        at = now
    }
}
