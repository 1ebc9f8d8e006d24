import Synchronization

/// Writes a node's metrics in a Prometheus exposition format, one metric family at a time.
///
/// Names are the same in both formats. Counter names end in `_total`. Units are seconds and bytes, and come last in a name.
public struct MetricsPage: Sendable {
    public enum Format: Sendable {
        /// Prometheus' text format, version 0.0.4.
        case text
        /// OpenMetrics 1.0.
        case openMetrics
    }

    public enum Kind: String, Sendable {
        case counter, gauge, histogram
    }

    public let format: Format
    private var text = ""

    public init(_ format: Format = .text) { self.format = format }

    /// The complete page.
    public var document: String { format == .openMetrics ? text + "# EOF\n" : text }

    /// Adds a metric family.
    ///
    /// - Parameters:
    ///   - beyond: how to aggregate the series that exceed the limit.
    ///   - fill: adds the series.
    public mutating func family(
        _ kind: Kind, _ name: String, _ help: String, beyond: MetricSeries.Beyond = .sum,
        _ fill: (inout MetricSeries) -> Void
    ) {
        precondition(kind != .counter || name.hasSuffix("_total"), "a counter's name ends in _total")
        var series = MetricSeries(name, beyond: beyond)
        fill(&series)
        let family = kind == .counter && format == .openMetrics ? String(name.dropLast("_total".count)) : name
        text += "# HELP \(family) \(help)\n# TYPE \(family) \(kind.rawValue)\n"
        if format == .openMetrics, let unit = ["seconds", "bytes"].first(where: { family.hasSuffix("_\($0)") }) {
            text += "# UNIT \(family) \(unit)\n"
        }
        text += series.finished
    }

    /// Adds a counter without labels.
    public mutating func counter(_ name: String, _ help: String, _ value: some BinaryInteger) {
        family(.counter, name, help) { $0.add([:], value) }
    }

    /// Adds a gauge without labels.
    public mutating func gauge(_ name: String, _ help: String, _ value: some BinaryInteger) {
        family(.gauge, name, help) { $0.add([:], value) }
    }
}

/// The series of one family. Their number is bounded, whatever other nodes offer and users request.
public struct MetricSeries {
    /// How series over the limit are aggregated into one whose labels are all `other`.
    public enum Beyond: Sendable {
        case sum
        /// The minimum, which for times is the earliest.
        case minimum
    }

    public typealias Labels = KeyValuePairs<String, String>

    static let maxSeries = 1000

    private let name: String
    private let beyond: Beyond
    private var text = ""
    private var count = 0
    private var others: [(labels: String, value: Double)] = []

    init(_ name: String, beyond: Beyond) {
        self.name = name
        self.beyond = beyond
    }

    public mutating func add(_ labels: Labels, _ value: some BinaryInteger) {
        guard hasRoom(labels, Double(value)) else { return }
        text += "\(name)\(Self.braces(labels)) \(value)\n"
    }

    public mutating func add(_ labels: Labels, _ value: Double) {
        guard hasRoom(labels, value) else { return }
        text += "\(name)\(Self.braces(labels)) \(Self.number(value))\n"
    }

    /// Adds a histogram. The series limit does not apply, so the caller must bound their number.
    public mutating func add(_ labels: Labels, _ histogram: HistogramCounts) {
        let prefix = labels.map { "\($0.key)=\"\(prometheusEscaped($0.value))\"," }.joined()
        var total = 0
        for (index, count) in histogram.counts.enumerated() {
            total += count
            let bound = index < histogram.bounds.count ? Self.number(histogram.bounds[index]) : "+Inf"
            text += "\(name)_bucket{\(prefix)le=\"\(bound)\"} \(total)\n"
        }
        let labels = Self.braces(labels)
        text += "\(name)_sum\(labels) \(Self.number(histogram.sum))\n\(name)_count\(labels) \(total)\n"
    }

    private mutating func hasRoom(_ labels: Labels, _ value: Double) -> Bool {
        count += 1
        guard count >= Self.maxSeries else { return true }
        let all = "{" + labels.map { "\($0.key)=\"other\"" }.joined(separator: ",") + "}"
        guard let index = others.firstIndex(where: { $0.labels == all }) else {
            others.append((all, value))
            return false
        }
        switch beyond {
        case .sum: others[index].value += value
        case .minimum: others[index].value = min(others[index].value, value)
        }
        return false
    }

    var finished: String { text + others.map { "\(name)\($0.labels) \(Self.number($0.value))\n" }.joined() }

    private static func braces(_ labels: Labels) -> String {
        labels.isEmpty
            ? "" : "{" + labels.map { "\($0.key)=\"\(prometheusEscaped($0.value))\"" }.joined(separator: ",") + "}"
    }

    private static func number(_ value: Double) -> String {
        if value.isNaN { return "NaN" }
        return value.isInfinite ? value > 0 ? "+Inf" : "-Inf" : "\(value)"
    }
}

/// Histogram counts. Each value goes into the first bucket whose upper bound it does not exceed.
public struct HistogramCounts: Sendable, Equatable {
    /// Upper bounds in ascending order. Values above the last have their own bucket.
    public let bounds: [Double]
    /// One count per bound, plus one for the overflow bucket.
    public internal(set) var counts: [Int]
    public internal(set) var sum = 0.0

    public init(bounds: [Double]) {
        self.bounds = bounds
        counts = Array(repeating: 0, count: bounds.count + 1)
    }

    public mutating func add(_ value: Double, times: Int = 1) {
        counts[bounds.firstIndex { value <= $0 } ?? bounds.count] += times
        sum += value * Double(times)
    }
}

/// An atomic counter shared by all workers.
public final class SharedCounter: Sendable {
    private let count = Atomic<Int>(0)

    public init() {}

    public var value: Int { count.load(ordering: .relaxed) }
    public func add(_ more: Int = 1) { count.wrappingAdd(more, ordering: .relaxed) }
}

/// A lock-free histogram shared by all workers. Each value costs two atomic additions.
public final class Histogram: Sendable {
    private let bounds: [Double]
    private let unit: Double
    private let cells: [SharedCounter]
    private let sum = SharedCounter()

    /// - Parameters:
    ///   - bounds: upper bounds in ascending order.
    ///   - unit: the factor applied to added values, such as 1e-3 for milliseconds if the bounds are in seconds.
    public init(bounds: [Double], unit: Double = 1) {
        self.bounds = bounds
        self.unit = unit
        cells = (0...bounds.count).map { _ in SharedCounter() }
    }

    public func add(_ value: Int) {
        let value = max(0, value)
        let scaled = Double(value) * unit
        cells[bounds.firstIndex { scaled <= $0 } ?? bounds.count].add()
        sum.add(value)
    }

    public var counts: HistogramCounts {
        var counts = HistogramCounts(bounds: bounds)
        counts.counts = cells.map(\.value)
        counts.sum = Double(sum.value) * unit
        return counts
    }

    /// The sum of all values, without the unit applied.
    public var total: Int { sum.value }
}

/// Bounds that histograms share, so that their rates can be compared and added.
public enum HistogramBounds {
    /// Time to first token and queue time, in seconds.
    public static let waits = [0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300]
    /// Seconds to the last token.
    public static let requests = [0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 120, 300, 600, 1800]
    /// Seconds from one token to the next.
    public static let tokenTimes = [0.005, 0.01, 0.02, 0.03, 0.05, 0.075, 0.1, 0.2, 0.5, 1]
    /// Tokens of a prompt or a response.
    public static let tokens = [10.0, 50, 100, 500, 1000, 2000, 5000, 10_000, 20_000, 50_000, 100_000, 200_000]
}
