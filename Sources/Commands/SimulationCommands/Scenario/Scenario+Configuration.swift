import Configuration
import Gossip
import Simulation

extension Scenario {
    static let nodeCountRange = 1...4096
    static let maxRunSeconds = 2_592_000.0
    static let maxSeeds = 64
    static let maxSteps = 1000
    static let maxExpectations = 64

    package static func decode(_ fields: ConfigurationFields) -> Scenario {
        var scenario = Scenario(
            name: fields["scenario"].label(),
            description: fields["description"].string(length: 1...4096),
            nodes: fields["nodes"].integer(in: nodeCountRange),
            runSeconds: fields["runSeconds"].number(in: 1...maxRunSeconds, unit: "seconds"))
        scenario.nodesPerSite = fields["nodesPerSite"].integer(in: 1...64, default: 1)
        scenario.startWithinSeconds = fields["startWithinSeconds"].duration(in: 0...scenario.runSeconds, default: 0)
        if fields["seeds"].isPresent {
            scenario.seeds = nodes(fields["seeds"], of: scenario.nodes, atMost: maxSeeds)
        }
        scenario.settings = Settings.decode(fields["settings"])
        scenario.network = NetworkModel.decode(fields["network"], from: NetworkModel())
        scenario.records = RecordModel.decode(fields["records"])
        scenario.groups = NodeGroup.decode(fields["groups"], nodes: scenario.nodes, seeds: scenario.seeds)
        scenario.chaos = fields["chaos"].optional { ChaosModel.decode($0, runSeconds: scenario.runSeconds) }

        let names = ScenarioNames(
            groups: scenario.groups.map(\.name), marks: scenario.chaos == nil ? [] : [ChaosModel.recoveryMark])
        scenario.steps = fields["steps"].list(atMost: maxSteps) { item in
            item.object { Step.decode($0, names, of: scenario) }
        }
        scenario.expectations = fields["expect"].list(atLeast: 1, atMost: maxExpectations) { item in
            item.object { Expectation.decode($0, names, runSeconds: scenario.runSeconds) }
        }
        return scenario
    }

    /// Reads a list of unique node indices.
    static func nodes(_ cursor: ConfigurationCursor, of count: Int, atMost: Int) -> [Int] {
        let indices = UniqueNames()
        return cursor.list(atMost: atMost) { item in
            let index = item.integer(in: 0...(count - 1))
            indices.claim("\(index)", by: item)
            return index
        }
    }
}

extension RecordModel {
    static func decode(_ cursor: ConfigurationCursor) -> RecordModel {
        cursor.objectOrDefaults { fields in
            var model = RecordModel()
            model.catalogBytes = fields["catalogBytes"].integer(in: 128...65_536, default: model.catalogBytes)
            model.identityBytes = fields["identityBytes"].integer(in: 128...65_536, default: model.identityBytes)
            model.loadBytes = fields["loadBytes"].integer(in: 128...65_536, default: model.loadBytes)
            model.loadEverySeconds = fields["loadEverySeconds"].optional { $0.number(in: 0.1...86_400, unit: "seconds") }
            model.certificateSeconds = fields["certificateSeconds"].duration(
                in: 60...1e9, default: model.certificateSeconds)
            if fields["renewedAfter"].isPresent {
                let part = fields["renewedAfter"].number(in: 0...0.95)
                model.renewedAfter = part > 0 ? part : nil
            }
            return model
        }
    }
}

extension ChaosModel {
    static func decode(_ cursor: ConfigurationCursor, runSeconds: Double) -> ChaosModel {
        cursor.object { fields in
            let from = fields["fromSeconds"].duration(in: 0...runSeconds, default: 0)
            return ChaosModel(
                fromSeconds: from,
                toSeconds: fields["toSeconds"].number(in: min(from, runSeconds)...runSeconds, unit: "seconds"),
                count: fields["count"].integer(in: 1...10_000))
        }
    }
}

extension Scenario {
    /// Renders the scenario as a file that decodes to an equal value. Defaults are omitted.
    package func render() -> String {
        var out = ConfigurationWriter()
        out.object(nil) { out in
            out.field("scenario", .text(name))
            out.field("description", .text(description))
            out.field("nodes", .integer(nodes))
            if nodesPerSite != 1 { out.field("nodesPerSite", .integer(nodesPerSite)) }
            out.field("runSeconds", .number(runSeconds))
            if startWithinSeconds != 0 { out.field("startWithinSeconds", .number(startWithinSeconds)) }
            if seeds != [0] { out.line("seeds: \(Self.list(seeds)),") }
            if settings != Settings() {
                out.object("settings") { out in
                    for setting in SettingField.all { out.field(setting.name, setting.write(settings)) }
                }
            }
            if network != NetworkModel() { out.object("network") { out in network.render(&out, from: NetworkModel()) } }
            if records != RecordModel() { out.object("records", records.render) }
            if !groups.isEmpty { out.rows("groups", groups.map(\.row)) }
            if !steps.isEmpty { out.rows("steps", steps.map { $0.row(network) }) }
            if let chaos {
                out.object("chaos") { out in
                    out.field("fromSeconds", .number(chaos.fromSeconds))
                    out.field("toSeconds", .number(chaos.toSeconds))
                    out.field("count", .integer(chaos.count))
                }
            }
            out.rows("expect", expectations.map(\.row))
        }
        return out.text
    }

    static func list(_ items: [some CustomStringConvertible]) -> String {
        "[\(items.map(\.description).joined(separator: ", "))]"
    }
}

/// Builds a single-line object, field by field.
struct ConfigurationRow {
    private(set) var text = ""

    mutating func field(_ key: String, raw value: String?) {
        guard let value else { return }
        text += "\(text.isEmpty ? "" : ", ")\(key): \(value)"
    }

    mutating func field(_ key: String, _ value: String?) { field(key, raw: value.map(Quoting.json)) }
    mutating func field(_ key: String, _ value: Double?) { field(key, raw: value.map(ConfigurationCursor.text)) }
    mutating func field(_ key: String, _ value: Int?) { field(key, raw: value.map { "\($0)" }) }
    /// Writes a Boolean unless it has its default value.
    mutating func field(_ key: String, _ value: Bool, default fallback: Bool) {
        if value != fallback { field(key, raw: "\(value)") }
    }
    mutating func field(_ key: String, _ names: [String]) { field(key, raw: Scenario.list(names.map(Quoting.json))) }
    mutating func field(_ key: String, _ span: ClosedRange<Double>?) {
        field(
            key,
            raw: span.map {
                "[\(ConfigurationCursor.text(of: $0.lowerBound)), \(ConfigurationCursor.text(of: $0.upperBound))]"
            })
    }
}

extension ConfigurationWriter {
    mutating func rows(_ key: String, _ rows: [ConfigurationRow]) {
        lines(key, rows.map { "{ \($0.text) }," })
    }
}

extension NetworkModel {
    /// Writes what differs from `base`.
    func render(_ out: inout ConfigurationWriter, from base: NetworkModel) {
        for (key, value) in fields(from: base) { out.line("\(key): \(value),") }
    }

    /// The fields that differ from `base`, as text.
    func fields(from base: NetworkModel) -> [(key: String, value: String)] {
        var fields: [(String, String)] = []
        func add<Value: Equatable>(_ key: String, _ path: KeyPath<NetworkModel, Value>, _ text: (Value) -> String) {
            if self[keyPath: path] != base[keyPath: path] { fields.append((key, text(self[keyPath: path]))) }
        }
        let number = ConfigurationCursor.text(of:)
        add("delaySeconds", \.delaySeconds) { "[\(number($0.lowerBound)), \(number($0.upperBound))]" }
        add("jitterSeconds", \.jitterSeconds, number)
        add("loss", \.loss, number)
        add("retransmitSeconds", \.retransmitSeconds, number)
        add("resetPerLoss", \.resetPerLoss, number)
        add("exchangeFailure", \.exchangeFailure, number)
        add("duplication", \.duplication, number)
        add("reorder", \.reorder, number)
        add("bandwidthBytesPerSecond", \.bandwidthBytesPerSecond) { number($0 ?? 0) }
        add("datagrams", \.datagrams) { "\($0)" }
        add("idleLinkSeconds", \.idleLinkSeconds, number)
        add("handshakeBytes", \.handshakeBytes) { "\($0)" }
        add("wireBytesPerMessage", \.wireBytesPerMessage) { "\($0)" }
        return fields
    }
}

extension RecordModel {
    func render(_ out: inout ConfigurationWriter) {
        let base = RecordModel()
        if catalogBytes != base.catalogBytes { out.field("catalogBytes", .integer(catalogBytes)) }
        if identityBytes != base.identityBytes { out.field("identityBytes", .integer(identityBytes)) }
        if loadBytes != base.loadBytes { out.field("loadBytes", .integer(loadBytes)) }
        out.field("loadEverySeconds", loadEverySeconds.map { .number($0) })
        if certificateSeconds != base.certificateSeconds { out.field("certificateSeconds", .number(certificateSeconds)) }
        if renewedAfter != base.renewedAfter { out.field("renewedAfter", .number(renewedAfter ?? 0)) }
    }
}

extension NodeGroup {
    var row: ConfigurationRow {
        var row = ConfigurationRow()
        row.field("name", name)
        switch members {
        case .nodes(let indices): row.field("nodes", raw: Scenario.list(indices))
        case .random(let count, let mayBeSeeds):
            row.field("count", count)
            row.field("mayBeSeeds", mayBeSeeds, default: false)
        case .share(let share, let mayBeSeeds):
            row.field("share", share)
            row.field("mayBeSeeds", mayBeSeeds, default: false)
        case .rest: row.field("rest", true, default: false)
        }
        return row
    }
}

/// The names that a scenario's steps and expectations may refer to: its groups, and the marks that its steps set.
final class ScenarioNames {
    /// The built-in group of all nodes.
    static let all = "all"

    let groups: [String]
    private(set) var marks: [String] = []
    private let reserved: [String]
    private let claimed = UniqueNames()

    /// - Parameter marks: the marks that exist without a step.
    init(groups: [String], marks: [String]) {
        self.groups = [Self.all] + groups
        self.marks = marks
        reserved = marks
    }

    /// Reads the name of an existing group.
    func group(_ cursor: ConfigurationCursor) -> String { existingName(cursor, groups, what: "a group") }

    /// Reads the name of a mark set by a step. Expectations are read after the steps.
    func mark(_ cursor: ConfigurationCursor) -> String { existingName(cursor, marks, what: "a mark of the steps") }

    /// Reads and declares a new mark.
    func newMark(_ cursor: ConfigurationCursor) -> String {
        let name = cursor.label()
        claimed.claim(name, by: cursor)
        if reserved.contains(name) { cursor.fail("found \(cursor.found), which chaos marks; allowed: another name") }
        marks.append(name)
        return name
    }

    private func existingName(_ cursor: ConfigurationCursor, _ names: [String], what: String) -> String {
        guard case .string(let text) = cursor.value?.content, names.contains(text) else {
            var guess = ""
            if case .string(let text) = cursor.value?.content { guess = Suggestions.question(text, among: names) }
            if guess.isEmpty { guess = names.isEmpty ? " (there is none)" : ": \(names.joined(separator: ", "))" }
            cursor.refuse(allowed: "the name of \(what)\(guess)")
            return ""
        }
        return text
    }
}

extension NodeGroup {
    static let maxGroups = 1000

    /// - Parameters:
    ///   - nodes: the number of nodes in the scenario.
    ///   - seeds: the indices of the seed nodes.
    static func decode(_ cursor: ConfigurationCursor, nodes: Int, seeds: [Int]) -> [NodeGroup] {
        let names = UniqueNames()
        var pool = NodePool(nodes: nodes, seeds: seeds)
        return cursor.list(atMost: maxGroups) { item in
            item.object { fields in
                let name = fields["name"].label()
                if name == ScenarioNames.all {
                    fields["name"].fail("found \"all\", which is every node; allowed: another name")
                }
                names.claim(name, by: fields["name"])
                return NodeGroup(name: name, members: members(fields, &pool))
            }
        }
    }

    private static func members(_ fields: ConfigurationFields, _ pool: inout NodePool) -> Members {
        let selectors = ["nodes", "count", "share", "rest"]
        let present = selectors.filter { fields[$0].isPresent }
        guard present.count == 1, let selector = present.first else {
            let found = present.isEmpty ? "none" : present.joined(separator: " and ")
            let allowed = selectors.joined(separator: ", ")
            fields.cursor.fail("found \(found) of the ways to select its members; allowed: one of \(allowed)")
            _ = fields["mayBeSeeds"]
            return .rest
        }
        let isDrawn = selector == "count" || selector == "share"
        if !isDrawn, fields["mayBeSeeds"].isPresent {
            fields["mayBeSeeds"].fail("conflicts with \(selector); allowed: together with count or share")
        }
        let mayBeSeeds = isDrawn ? fields["mayBeSeeds"].boolean(default: false) : false
        switch selector {
        case "nodes":
            let indices = Scenario.nodes(fields["nodes"], of: pool.nodes, atMost: pool.nodes)
            pool.taken += indices.count
            pool.takenSeeds += indices.count { pool.seeds.contains($0) }
            return .nodes(indices)
        case "count":
            let count = fields["count"].integer(in: 1...pool.nodes)
            pool.draw(count, mayBeSeeds, by: fields["count"])
            return .random(count: count, mayBeSeeds: mayBeSeeds)
        case "share":
            let share = fields["share"].number(in: 0...1)
            pool.draw(Int(share * Double(pool.nodes)), mayBeSeeds, by: fields["share"])
            return .share(share, mayBeSeeds: mayBeSeeds)
        default:
            if !fields["rest"].boolean(default: true) {
                fields["rest"].fail("found false; allowed: true")
            }
            pool.taken = pool.nodes
            return .rest
        }
    }

    /// Tracks a lower bound on the number of nodes still available to groups.
    private struct NodePool {
        let nodes: Int
        let seeds: Set<Int>
        var taken = 0
        var takenSeeds = 0

        init(nodes: Int, seeds: [Int]) {
            self.nodes = nodes
            self.seeds = Set(seeds)
        }

        mutating func draw(_ count: Int, _ mayBeSeeds: Bool, by cursor: ConfigurationCursor) {
            let left = max(0, nodes - taken - (mayBeSeeds ? 0 : seeds.count - takenSeeds))
            if count > left {
                let others = mayBeSeeds ? "in no group before it" : "neither seeds nor in a group before it"
                cursor.fail(
                    "found \(cursor.found), which is \(count) nodes; allowed: at most the \(left) that are \(others)")
            }
            taken += count
        }
    }
}

extension NetworkModel {
    /// - Parameter base: supplies the values of omitted fields.
    static func decode(_ cursor: ConfigurationCursor, from base: NetworkModel) -> NetworkModel {
        cursor.objectOrDefaults { fields in
            var model = base
            func share(_ key: String, _ fallback: Double) -> Double { fields[key].number(in: 0...1, default: fallback) }
            func bytes(_ key: String, _ fallback: Int) -> Int { fields[key].integer(in: 0...1_000_000, default: fallback) }

            model.delaySeconds = fields["delaySeconds"].span(in: 0...60, unit: "seconds", default: base.delaySeconds)
            model.jitterSeconds = fields["jitterSeconds"].duration(in: 0...60, default: base.jitterSeconds)
            model.loss = fields["loss"].number(in: 0...0.95, default: base.loss)
            model.retransmitSeconds = fields["retransmitSeconds"].duration(in: 0.01...60, default: base.retransmitSeconds)
            model.resetPerLoss = share("resetPerLoss", base.resetPerLoss)
            model.exchangeFailure = share("exchangeFailure", base.exchangeFailure)
            model.duplication = share("duplication", base.duplication)
            model.reorder = share("reorder", base.reorder)
            if fields["bandwidthBytesPerSecond"].isPresent {
                let bytes = fields["bandwidthBytesPerSecond"].number(in: 0...1e12)
                model.bandwidthBytesPerSecond = bytes > 0 ? bytes : nil
            }
            model.datagrams = fields["datagrams"].boolean(default: base.datagrams)
            model.idleLinkSeconds = fields["idleLinkSeconds"].duration(in: 0...86_400, default: base.idleLinkSeconds)
            model.handshakeBytes = bytes("handshakeBytes", base.handshakeBytes)
            model.wireBytesPerMessage = bytes("wireBytesPerMessage", base.wireBytesPerMessage)
            return model
        }
    }
}

extension ConfigurationCursor {
    /// Two numbers, `[least, most]`.
    func span(
        in allowed: ClosedRange<Double>, unit: String = "", default fallback: ClosedRange<Double>
    ) -> ClosedRange<Double> {
        guard let value else { return fallback }
        if case .array(let items) = value.content, items.count == 2, case .number(let minimum) = items[0].content,
            case .number(let maximum) = items[1].content, allowed.contains(minimum.value), allowed.contains(maximum.value),
            minimum.value <= maximum.value
        {
            return minimum.value...maximum.value
        }
        let low = Self.text(of: allowed.lowerBound)
        let high = Self.text(of: allowed.upperBound)
        refuse(allowed: "[least, most], two numbers\(unit.isEmpty ? "" : " of \(unit)") from \(low) to \(high)")
        return fallback
    }
}
