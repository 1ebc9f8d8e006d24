import Base
import Synchronization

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
    /// accepts requests and then makes them wait, whatever load it reports.
    var lateness: (seconds: Double, at: UInt64) {
        (Double(bitPattern: lateBits.load(ordering: .relaxed)), measuredAt.load(ordering: .relaxed))
    }

    /// Assumed minimum prompt processing rate, in tokens per second.
    private static let readTokensPerSecond = 2000.0

    public var measured: FirstByteEstimate { state.withLock { $0.estimate } }

    /// Weight of the newest sample in the lateness against an estimate. A single estimate may be far off.
    private static let latenessWeight = 0.25

    /// - Parameter expectedSeconds: the estimate that the candidate was chosen by, if there was one.
    public func add(seconds: Double, promptTokens: Int, expectedSeconds: Double? = nil, now: UInt64) {
        let measured = state.withLock { state in
            state.estimate.add(seconds: seconds, promptTokens: promptTokens, now: now)
            state.streams.add(seconds: seconds, promptTokens: promptTokens)
            return state.estimate
        }
        var late = measured.seconds - measured.promptTokens / Self.readTokensPerSecond
        if let expectedSeconds {
            let before = lateness.seconds
            late = min(late, before + (seconds - expectedSeconds - before) * (measured.count == 1 ? 1 : Self.latenessWeight))
        }
        lateBits.store(max(late, 0).bitPattern, ordering: .relaxed)
        measuredAt.store(now, ordering: .relaxed)
    }

    /// The estimate for non-streamed responses.
    public var measuredNonStreamed: FirstByteEstimate { state.withLock { $0.nonStreamedEstimate } }

    /// Records a non-streamed response, whose first byte comes with its last token.
    public func addNonStreamed(seconds: Double, promptTokens: Int, answerTokens: Int, now: UInt64) {
        state.withLock { state in
            state.nonStreamed.add(seconds: seconds, promptTokens: promptTokens)
            state.nonStreamedEstimate.add(seconds: seconds, promptTokens: answerTokens, now: now)
        }
    }

    /// The quantile of the time to first byte for prompts of at most `promptTokens`, in seconds; nil if there are too few samples.
    public func quantile(_ part: Double, isStream: Bool, promptTokens: Int) -> Double? {
        let times = state.withLock { isStream ? $0.streams : $0.nonStreamed }
        return times.quantile(part, promptTokens: promptTokens)
    }
}

/// The time to first byte of a model's streamed responses at one node. It is an average like Finagle's Peak-EWMA: a slow response counts
/// immediately and in full, and fast ones lower it gradually.
public struct FirstByteEstimate: Sendable, Equatable {
    /// Half-life of a measurement, in nanoseconds. Longer than the one used to choose a site, because giving up on a site too early duplicates
    /// work.
    static let halfLife = 60e9

    public private(set) var seconds = 0.0
    /// The average prompt length of these measurements.
    public private(set) var promptTokens = 0.0
    public private(set) var count = 0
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

/// The latest latency samples, for computing quantiles. They are exact over the window, which is short so that it follows changes quickly.
struct RecentTimes: Sendable, Equatable {
    static let capacity = 128
    /// Minimum number of samples for a 95th percentile.
    static let minSamples = 20

    private struct Entry: Sendable, Equatable {
        var seconds: Float
        var promptTokens: Int32
    }

    private var entries: [Entry] = []
    private var next = 0

    /// - Parameters:
    ///   - seconds: From the request's last byte to the response's first.
    ///   - promptTokens: The request's prompt length.
    mutating func add(seconds: Double, promptTokens: Int) {
        guard seconds.isFinite else { return }
        let entry = Entry(
            seconds: Float(min(max(seconds, 0), 86_400)), promptTokens: Int32(min(max(promptTokens, 0), 1_000_000_000)))
        if entries.count < Self.capacity {
            if entries.isEmpty { entries.reserveCapacity(Self.capacity) }
            entries.append(entry)
        } else {
            entries[next] = entry
            next = (next + 1) % Self.capacity
        }
    }

    /// The nearest-rank quantile (`part` above 0, up to 1) of the samples with at most `promptTokens`; nil if there are too few.
    func quantile(_ part: Double, promptTokens: Int) -> Double? {
        let times = entries.lazy.filter { Int($0.promptTokens) <= promptTokens }.map(\.seconds).sorted()
        guard times.count >= Self.minSamples else { return nil }
        let rank = Int((part * Double(times.count)).rounded(.up))
        return Double(times[min(max(rank, 1), times.count) - 1])
    }
}
