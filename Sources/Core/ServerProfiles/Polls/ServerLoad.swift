import CLinux
import Gossip
import Transport

/// Where a kind of server reports its load. Of each list of metrics, the first that the server has counts.
package struct LoadGauges: Sendable {
    /// Nil if it reports none.
    var path: String?
    var running: [String] = []
    var waiting: [String] = []
    /// The share of its KV memory that running requests hold, from 0 to 1.
    var memory: [String] = []
    /// The metric whose labels have the size of that memory, as vLLM's `cache_config_info` does.
    var memorySize: String?
    /// Counters that grow with each generated token.
    var tokens: [String] = []
    /// Gauges that are 0 while it sleeps. It then passes its health check, and queues requests for good.
    var awake: [String] = []
    /// Metrics that it has only with a tool parser.
    var toolParser: [String] = []
    /// Labels whose series repeat or divide another, each with the one value that counts.
    var countedLabels: [String: String] = [:]
    var repeatingRanks: RepeatingRanks?
    /// Whether each series of `running` is a data-parallel rank that a request can name.
    var seriesAreRanks = false
    var runningIncludesWaiting = false
    /// The label that tells the models apart, if each has servers of its own.
    var modelLabel: String?
}

/// The labels of ranks that report the same requests. Only one rank of each group counts.
struct RepeatingRanks {
    let rank: String
    let group: String
}

extension LoadGauges {
    /// The metrics of whichever of several kinds a server is.
    init(combining kinds: [LoadGauges], at path: String) {
        self.init(
            path: path, running: kinds.flatMap(\.running), waiting: kinds.flatMap(\.waiting),
            memory: kinds.flatMap(\.memory), tokens: kinds.flatMap(\.tokens), awake: kinds.flatMap(\.awake))
        for kind in kinds { countedLabels.merge(kind.countedLabels) { first, _ in first } }
        repeatingRanks = kinds.compactMap(\.repeatingRanks).first
    }

    /// The server's metrics; nil if it has none.
    package func fetch(from server: some ServerClient) async throws(TransportError) -> [UInt8]? {
        guard let path else { return nil }
        let response = try await server.get(path)
        return response.status == 200 ? response.body : nil
    }

    /// The series of one model; nil if they are not told apart.
    package func restricted(to model: String) -> LoadGauges? {
        guard let modelLabel else { return nil }
        var restricted = self
        restricted.countedLabels[modelLabel] = model
        return restricted
    }
}

/// Running and queued requests at a server, including those that bypassed this node; nil if not reported.
package struct ServerLoad: Equatable {
    package var running: Int?
    package var waiting: Int?
    /// The share of its KV memory that running requests hold.
    package var memoryShare: Double?
    /// The size of that memory.
    package var memoryTokens: Double?
    var isAsleep = false
    var hasToolParser = false
    /// Grows with each token that the server generates.
    package var tokenCount: Double?
    /// The data-parallel ranks among which a request can choose.
    package var rankCount = 0

    init() {}

    mutating func removeOneRequest() {
        if running ?? 0 > 0 { running? -= 1 } else if waiting ?? 0 > 0 { waiting? -= 1 }
    }

    mutating func removeAllRequests() {
        running = running.map { _ in 0 }
        waiting = waiting.map { _ in 0 }
        memoryShare = memoryShare.map { _ in 0 }
    }

    /// - Parameter metrics: in Prometheus' text format.
    package init(_ metrics: [UInt8], _ names: LoadGauges) {
        let all = [names.running, names.waiting, names.memory, names.tokens, names.awake, names.toolParser].joined()
        let gauges = PrometheusGauges(
            metrics, names: Set(all), countedLabels: names.countedLabels, repeating: names.repeatingRanks,
            memorySize: names.memorySize)
        memoryTokens = gauges.memoryTokens > 0 ? gauges.memoryTokens : nil
        tokenCount = names.tokens.lazy.compactMap(gauges.counter).first
        memoryShare = names.memory.lazy.compactMap(gauges.mean).first.map { min(max($0, 0), 1) }
        isAsleep = names.awake.contains { gauges[$0] == 0 }
        hasToolParser = names.toolParser.contains { gauges[$0] != nil }
        running = names.running.lazy.compactMap { gauges[$0] }.first.map(Bounds.count)
        waiting = names.waiting.lazy.compactMap { gauges[$0] }.first.map(Bounds.count)
        if names.runningIncludesWaiting { running = running.map { max($0 - (waiting ?? 0), 0) } }
        if names.seriesAreRanks { rankCount = names.running.map(gauges.seriesCount).max() ?? 0 }
    }
}

/// Selected gauges from Prometheus' text format, each summed over its labels. Series that repeat or divide another are skipped.
struct PrometheusGauges {
    private var sums: [String: Double] = [:]
    private var seriesCounts: [String: Double] = [:]
    /// The KV memory of all engines; 0 if it is unknown.
    private(set) var memoryTokens = 0.0

    /// - Parameter memorySize: see `LoadGauges`.
    init(
        _ text: [UInt8], names: Set<String>, countedLabels: [String: String] = [:], repeating: RepeatingRanks? = nil,
        memorySize: String? = nil
    ) {
        let labels = countedLabels.map { Label(opening: "\($0)=\"", value: Array("\($1)\"".utf8)) }
        var countedRanks: [ArraySlice<UInt8>?: ArraySlice<UInt8>] = [:]
        // A page has hundreds of lines, and is read ten times a second. Most names are ruled out by their length.
        let lengths = Set(names.map(\.utf8.count) + [memorySize?.utf8.count ?? 0])
        var start = 0
        while start < text.count {
            let line = text[start..<(text[start...].position(of: "\n") ?? text.count)]
            start = line.endIndex + 1
            let end = line.firstIndex { $0 == UInt8(ascii: "{") || $0 == UInt8(ascii: " ") } ?? line.endIndex
            guard lengths.contains(end - line.startIndex) else { continue }
            let name = String(decoding: line[..<end], as: UTF8.self)
            if name == memorySize { memoryTokens += Self.memoryTokens(in: line) }
            guard names.contains(name), !labels.contains(where: { $0.differs(in: line) }),
                let space = line.lastIndex(of: UInt8(ascii: " ")),
                let value = Double(String(decoding: line[line.index(after: space)...], as: UTF8.self)), value.isFinite
            else { continue }
            if let repeating, let rank = Self.value(of: repeating.rank, in: line) {
                let group = Self.value(of: repeating.group, in: line)
                guard countedRanks[group, default: rank] == rank else { continue }
                countedRanks[group] = rank
            }
            sums[name, default: 0] += value
            seriesCounts[name, default: 0] += 1
        }
    }

    private static func memoryTokens(in line: ArraySlice<UInt8>) -> Double {
        func count(_ label: String) -> Double {
            // Labels such as `mamba_block_size` end in the same name.
            let text = value(of: ",\(label)", in: line) ?? value(of: "{\(label)", in: line)
            return Double(text.flatMap { UInt32(String(decoding: $0, as: UTF8.self)) } ?? 0)
        }
        return count("num_gpu_blocks") * count("block_size")
    }

    private static func value(of label: String, in line: ArraySlice<UInt8>) -> ArraySlice<UInt8>? {
        line.after("\(label)=\"")?.prefix { $0 != UInt8(ascii: "\"") }
    }

    private struct Label {
        let opening: String
        let value: [UInt8]

        func differs(in line: ArraySlice<UInt8>) -> Bool {
            line.after(opening)?.starts(with: value) == false
        }
    }

    func counter(_ name: String) -> Double? { sums[name] }

    func seriesCount(_ name: String) -> Int { Int(seriesCounts[name] ?? 0) }

    /// The mean over its series. A server with several engines has one for each.
    func mean(_ name: String) -> Double? { sums[name].map { $0 / (seriesCounts[name] ?? 1) } }

    subscript(name: String) -> Int? { sums[name].map { Int(min(max($0, 0), 1e9)) } }
}

/// The standard library's search is not specialized for bytes, and takes many times longer.
extension ArraySlice<UInt8> {
    fileprivate func position(of word: String) -> Int? {
        withUnsafeBytes { bytes in
            guard let base = bytes.baseAddress, let found = memmem(base, bytes.count, word, word.utf8.count) else {
                return nil
            }
            return startIndex + (UnsafeRawPointer(found) - base)
        }
    }

    /// What follows the first occurrence of a word.
    fileprivate func after(_ word: String) -> ArraySlice<UInt8>? {
        position(of: word).map { self[($0 + word.utf8.count)...] }
    }
}
