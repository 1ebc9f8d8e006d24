import Configuration
import Gossip
import Simulation

extension Step {
    /// The kinds of step, as named in files.
    enum Kind: String, CaseIterable {
        case start, crash, leave, pause, resume, slow, clock, publish, storm, partition, cut, clog, unclog, heal, network
        case diskFull, damageDisk, renew, trust, misbehave, mark
    }

    static func decode(_ fields: ConfigurationFields, _ names: ScenarioNames, of scenario: Scenario) -> Step {
        let at = fields["atSeconds"].number(in: 0...scenario.runSeconds, unit: "seconds")
        guard let kind = fields["do"].enumeration(Kind.self) else {
            // Without a kind the valid keys are unknown, so report only this error.
            fields.ignoreUnknown()
            return Step(at: at, .heal)
        }
        return Step(at: at, action(kind, fields, names, scenario))
    }

    private static func action(
        _ kind: Kind, _ fields: ConfigurationFields, _ names: ScenarioNames, _ scenario: Scenario
    ) -> Action {
        func group() -> String { names.group(fields["group"]) }
        switch kind {
        case .start: return .start(group(), disk: fields["disk"].enumeration(Disk.self, default: .kept))
        case .crash: return .crash(group(), isSilent: fields["silent"].boolean(default: false))
        case .leave: return .leave(group())
        case .pause: return .pause(group())
        case .resume: return .resume(group())
        case .slow:
            let seconds = fields["seconds"].optional { $0.span(in: 0...600, unit: "seconds", default: 0...0) }
            return .slow(group(), seconds: seconds)
        case .clock:
            return .clock(
                group(), offsetSeconds: fields["offsetSeconds"].number(in: -1e9...1e9, unit: "seconds", default: 0),
                driftPartsPerMillion: fields["driftPartsPerMillion"].number(in: -100_000...100_000, default: 0))
        case .publish:
            return .publish(
                group(), fields["what"].enumeration(Publication.self, default: .catalog),
                mark: fields["mark"].optional(names.newMark))
        case .storm:
            return .storm(
                group(), everySeconds: fields["everySeconds"].number(in: 0.01...3600, unit: "seconds"),
                forSeconds: fields["forSeconds"].number(in: 0.01...scenario.runSeconds, unit: "seconds"))
        case .partition:
            let claimed = UniqueNames()
            return .partition(
                fields["groups"].list(atLeast: 2, atMost: NodeGroup.maxGroups) { item in
                    let name = names.group(item)
                    claimed.claim(name, by: item)
                    return name
                })
        case .cut: return .cut(from: names.group(fields["from"]), to: names.group(fields["to"]))
        case .clog: return .clog(group(), true)
        case .unclog: return .clog(group(), false)
        case .heal: return .heal
        case .network: return .network(NetworkModel.decode(fields["network"], from: scenario.network))
        case .diskFull: return .diskFull(group(), fields["full"].boolean(default: true))
        case .damageDisk: return .damageDisk(group())
        case .renew: return .renew(group(), underNewRoot: fields["underNewRoot"].boolean(default: false))
        case .trust:
            return .trust(
                group(), oldRoot: fields["oldRoot"].boolean(default: true),
                newRoot: fields["newRoot"].boolean(default: true))
        case .misbehave: return .misbehave(group(), fields["how"].optional { $0.enumeration(Misbehaviour.self) ?? .forge })
        case .mark: return .mark(names.newMark(fields["name"]))
        }
    }

    /// - Parameter base: the scenario's network. A step lists only its differences from it.
    func row(_ base: NetworkModel) -> ConfigurationRow {
        var row = ConfigurationRow()
        row.field("atSeconds", at)
        row.field("do", kind.rawValue)
        switch action {
        case .start(let group, let disk):
            row.field("group", group)
            if disk != .kept { row.field("disk", disk.rawValue) }
        case .crash(let group, let isSilent):
            row.field("group", group)
            row.field("silent", isSilent, default: false)
        case .leave(let group), .pause(let group), .resume(let group), .clog(let group, _), .damageDisk(let group):
            row.field("group", group)
        case .slow(let group, let seconds):
            row.field("group", group)
            row.field("seconds", seconds)
        case .clock(let group, let offset, let drift):
            row.field("group", group)
            row.field("offsetSeconds", offset)
            row.field("driftPartsPerMillion", drift == 0 ? nil : drift)
        case .publish(let group, let publication, let mark):
            row.field("group", group)
            row.field("what", publication.rawValue)
            row.field("mark", mark)
        case .storm(let group, let every, let length):
            row.field("group", group)
            row.field("everySeconds", every)
            row.field("forSeconds", length)
        case .partition(let groups): row.field("groups", groups)
        case .cut(let from, let to):
            row.field("from", from)
            row.field("to", to)
        case .heal: break
        case .network(let model):
            let fields = model.fields(from: base).map { "\($0.key): \($0.value)" }
            row.field("network", raw: fields.isEmpty ? "{}" : "{ \(fields.joined(separator: ", ")) }")
        case .diskFull(let group, let isFull):
            row.field("group", group)
            row.field("full", isFull, default: true)
        case .renew(let group, let underNewRoot):
            row.field("group", group)
            row.field("underNewRoot", underNewRoot, default: false)
        case .trust(let group, let oldRoot, let newRoot):
            row.field("group", group)
            row.field("oldRoot", oldRoot, default: true)
            row.field("newRoot", newRoot, default: true)
        case .misbehave(let group, let how):
            row.field("group", group)
            row.field("how", how?.rawValue)
        case .mark(let name): row.field("name", name)
        }
        return row
    }

    private var kind: Kind {
        switch action {
        case .start: .start
        case .crash: .crash
        case .leave: .leave
        case .pause: .pause
        case .resume: .resume
        case .slow: .slow
        case .clock: .clock
        case .publish: .publish
        case .storm: .storm
        case .partition: .partition
        case .cut: .cut
        case .clog(_, let isOn): isOn ? .clog : .unclog
        case .heal: .heal
        case .network: .network
        case .diskFull: .diskFull
        case .damageDisk: .damageDisk
        case .renew: .renew
        case .trust: .trust
        case .misbehave: .misbehave
        case .mark: .mark
        }
    }
}
