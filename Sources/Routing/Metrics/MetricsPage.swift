import Base

/// What a node counts, written as Prometheus reads it, a family of series at a time.
///
/// Names are the same in both formats. Those of counters end in `_total`; units are seconds and bytes, and stand at a name's end.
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

    /// The page, whole.
    public var document: String { format == .openMetrics ? text + "# EOF\n" : text }

    /// Adds a family.
    ///
    /// - Parameters:
    ///   - beyond: what becomes of series for which there is no room.
    ///   - fill: names its series.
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

/// The series of one family: at most so many, whatever other nodes offer and users ask for.
public struct MetricSeries {
    /// What becomes of those for which there is no room: they are one, whose labels are all `other`.
    public enum Beyond: Sendable {
        case sum
        /// Of times, the soonest.
        case least
    }

    public typealias Labels = KeyValuePairs<String, String>

    static let allowed = 1000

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

    /// Adds a histogram. Whoever keeps them has a limit of their own.
    public mutating func add(_ labels: Labels, _ histogram: HistogramCounts) {
        let own = labels.map { "\($0.key)=\"\(prometheusEscaped($0.value))\"," }.joined()
        var total = 0
        for (index, count) in histogram.counts.enumerated() {
            total += count
            let bound = index < histogram.bounds.count ? Self.number(histogram.bounds[index]) : "+Inf"
            text += "\(name)_bucket{\(own)le=\"\(bound)\"} \(total)\n"
        }
        let labels = Self.braces(labels)
        text += "\(name)_sum\(labels) \(Self.number(histogram.sum))\n\(name)_count\(labels) \(total)\n"
    }

    private mutating func hasRoom(_ labels: Labels, _ value: Double) -> Bool {
        count += 1
        guard count >= Self.allowed else { return true }
        let all = "{" + labels.map { "\($0.key)=\"other\"" }.joined(separator: ",") + "}"
        guard let index = others.firstIndex(where: { $0.labels == all }) else {
            others.append((all, value))
            return false
        }
        switch beyond {
        case .sum: others[index].value += value
        case .least: others[index].value = min(others[index].value, value)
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
