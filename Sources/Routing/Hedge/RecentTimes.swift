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
