import Configuration
import Gossip
import Simulation

extension Expectation {
    /// The kinds of expectation, as named in files.
    enum Form: String, CaseIterable {
        case converged, seen, detected, atEnd, falseDeaths, bytesPerSecond, bytesFor, refused, greylisted
        case exchangesPerSecond, recordBytes
    }

    static func decode(_ fields: ConfigurationFields, _ names: ScenarioNames, runSeconds: Double) -> Expectation {
        guard let form = fields["that"].enumeration(Form.self) else {
            fields.ignoreUnknown()
            return Expectation(.converged(after: nil, withinSeconds: 0))
        }
        return Expectation(kind(form, fields, names, runSeconds))
    }

    private static func kind(
        _ form: Form, _ fields: ConfigurationFields, _ names: ScenarioNames, _ runSeconds: Double
    ) -> Kind {
        func group() -> String { names.group(fields["group"]) }
        func mark(_ key: String) -> String? { fields[key].optional(names.mark) }
        func within() -> Double { fields["withinSeconds"].number(in: 0...runSeconds, unit: "seconds") }
        func share() -> Double { fields["share"].number(in: 0...1, default: 1) }
        func states() -> [Gossip.NodeState] {
            fields["states"].list(atLeast: 1, atMost: Gossip.NodeState.allCases.count) { item in
                item.enumeration(Gossip.NodeState.self) ?? .dead
            }
        }
        func atMost() -> Double { fields["atMost"].number(in: 0...1e15) }
        func count(_ key: String) -> Int { fields[key].integer(in: 0...1_000_000_000_000) }

        switch form {
        case .converged: return .converged(after: mark("after"), withinSeconds: within())
        case .seen: return .seen(mark: names.mark(fields["mark"]), share: share(), withinSeconds: within())
        case .detected:
            return .detected(
                group: group(), states: states(), share: share(), after: mark("after"), withinSeconds: within())
        case .atEnd: return .atEnd(group: group(), states: states())
        case .falseDeaths:
            return .falseDeaths(
                atMost: count("atMost"), outside: fields["outside"].optional(names.group), from: mark("from"),
                to: mark("to"))
        case .bytesPerSecond:
            return .bytesPerSecond(group: group(), from: mark("from"), to: mark("to"), atMost: atMost())
        case .bytesFor:
            return .bytesFor(from: names.mark(fields["from"]), to: names.mark(fields["to"]), atMost: atMost())
        case .refused:
            return .refused(
                cause: fields["cause"].enumeration(RecordRefusal.self) ?? .malformed,
                atLeast: fields["atLeast"].integer(in: 1...1_000_000_000_000, default: 1))
        case .greylisted: return .greylisted(group: group(), share: share())
        case .exchangesPerSecond:
            return .exchangesPerSecond(group: group(), from: mark("from"), to: mark("to"), atMost: atMost())
        case .recordBytes: return .recordBytes(atMost: count("atMost"))
        }
    }

    var row: ConfigurationRow {
        var row = ConfigurationRow()
        row.field("that", form.rawValue)
        switch kind {
        case .converged(let after, let seconds):
            row.field("after", after)
            row.field("withinSeconds", seconds)
        case .seen(let mark, let share, let seconds):
            row.field("mark", mark)
            row.field("share", share)
            row.field("withinSeconds", seconds)
        case .detected(let group, let states, let share, let after, let seconds):
            row.field("group", group)
            row.field("states", states.map(\.rawValue))
            row.field("share", share)
            row.field("after", after)
            row.field("withinSeconds", seconds)
        case .atEnd(let group, let states):
            row.field("group", group)
            row.field("states", states.map(\.rawValue))
        case .falseDeaths(let maximum, let outside, let from, let to):
            row.field("atMost", maximum)
            row.field("outside", outside)
            row.field("from", from)
            row.field("to", to)
        case .bytesPerSecond(let group, let from, let to, let maximum),
            .exchangesPerSecond(let group, let from, let to, let maximum):
            row.field("group", group)
            row.field("from", from)
            row.field("to", to)
            row.field("atMost", maximum)
        case .bytesFor(let from, let to, let maximum):
            row.field("from", from)
            row.field("to", to)
            row.field("atMost", maximum)
        case .refused(let cause, let minimum):
            row.field("cause", cause.rawValue)
            row.field("atLeast", minimum)
        case .greylisted(let group, let share):
            row.field("group", group)
            row.field("share", share)
        case .recordBytes(let maximum): row.field("atMost", maximum)
        }
        return row
    }

    private var form: Form {
        switch kind {
        case .converged: .converged
        case .seen: .seen
        case .detected: .detected
        case .atEnd: .atEnd
        case .falseDeaths: .falseDeaths
        case .bytesPerSecond: .bytesPerSecond
        case .bytesFor: .bytesFor
        case .refused: .refused
        case .greylisted: .greylisted
        case .exchangesPerSecond: .exchangesPerSecond
        case .recordBytes: .recordBytes
        }
    }
}
