import Backends
import BackendsSettings
import ClientCommands
import CommandLine
import Configuration
import DemoCommands
import NodeFolder
import OperatingSystem
import Simulation
import SimulationCommands

/// `meshnode check FILE`: validates a configuration, topology, scenario or study.
package enum CheckCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        if invocation.flag(.policy) { return try PolicyCommand.run(invocation) }
        if invocation.flag(.fields) { return listFields(asJSON: invocation.flag(.json)) }
        for option in [OptionSpecification.asUser, .policyModel, .domain, .node] where invocation.text(option) != nil {
            throw CommandFailure(exitCode: 2, message: "check: \(option.name) requires --policy")
        }
        guard let path = invocation.positional(CommandSpecification.file) ?? JoinFolder.shared?.configurationFile else {
            throw CommandFailure(exitCode: 2, message: "check: FILE is missing: \(CommandSpecification.file.summary)")
        }
        try StateLink.check(file: path)
        let file: CheckedFile
        do throws(ConfigurationErrors) { file = try CheckedFile.load(path: path) } catch {
            if invocation.flag(.json) { Output.write(error.json + "\n") }
            throw CommandFailure(exitCode: 2, message: error.description)
        }
        if case .node(let node) = file, case let problems = Preflight.problems(of: node), !problems.isEmpty {
            let errors = problems.map {
                #"{"file":\#(Quoting.json(path)),"line":1,"column":1,"field":"","message":\#(Quoting.json($0))}"#
            }
            if invocation.flag(.json) { Output.write("[\(errors.joined(separator: ","))]\n") }
            throw CommandFailure(exitCode: 2, message: problems.map { "\(path): \($0)" }.joined(separator: "\n"))
        }
        if invocation.flag(.json) {
            let warnings = file.warnings.map { Quoting.json($0) }.joined(separator: ",")
            Output.write(#"{"errors":[]\#(warnings.isEmpty ? "" : #","warnings":[\#(warnings)]"#)}"# + "\n")
            return
        }
        for warning in file.warnings { Output.note("\(path): warning: \(warning)") }
        switch file {
        case .node(let node):
            Output.write(
                "\(path): a node of \(node.federation): \(node.site)/\(node.node), \(node.models.count) models\n")
        case .topology(let topology):
            Output.write("\(path): a topology: federation \(topology.federation), \(topology.sites.count) sites\n")
        case .scenario(let scenario):
            let seconds = ConfigurationCursor.text(of: scenario.runSeconds)
            Output.write("\(path): a scenario: \(scenario.name), \(scenario.nodes) nodes for \(seconds) s\n")
        case .study(let study):
            let sites = study.sites.reduce(0) { $0 + $1.count }
            Output.write("\(path): a study: \(study.name), \(study.placements.count) placements at \(sites) sites\n")
        case .scaling(let study): Output.write("\(path): a study: \(study.name), scaling at \(study.sites.count) sites\n")
        case .sharing(let study): Output.write("\(path): a study: \(study.federation.name), of shared jobs\n")
        case .badDays(let days): Output.write("\(path): a study: \(days.name), bad days of a scheduler\n")
        }
    }

    /// Lists every field of a node's configuration.
    private static func listFields(asJSON: Bool) {
        let fields = FieldSurvey.fields(NodeConfiguration.decode).fields
        if asJSON {
            let objects = fields.map { field in
                let exceptions = field.exceptions.map { "\(Quoting.json($0.key)):\(Quoting.json($0.value))" }.sorted()
                return """
                    {"field":\(Quoting.json(field.path)),"allowed":\(Quoting.json(field.allowed)),\
                    "default":\(field.fallback.map { Quoting.json($0) } ?? "null"),"required":\(field.isRequired),\
                    "with":[\(field.conditions.map { Quoting.json($0) }.joined(separator: ","))],\
                    "exceptions":{\(exceptions.joined(separator: ","))}}
                    """
            }
            return Output.write("[\(objects.joined(separator: ",\n"))]\n")
        }
        var table = Table(["FIELD", "DEFAULT", "ALLOWED"])
        for field in fields {
            let conditions = field.conditions.isEmpty ? "" : " (with \(field.conditions.joined(separator: "; ")))"
            let exceptions = field.exceptions.map { "; but with \($0.key), \($0.value)" }.sorted().joined()
            let fallback = field.isRequired ? "required" : field.fallback ?? "none"
            table.add([field.path, fallback, field.allowed + conditions + exceptions])
        }
        Output.write(table.text)
    }
}

/// A file of any kind, for `meshnode check`.
enum CheckedFile: Equatable, Sendable {
    case node(NodeConfiguration)
    case topology(Topology)
    case scenario(Scenario)
    case study(RoutingStudy)
    case scaling(ScalingStudy)
    case sharing(SharingStudy)
    case badDays(BadDays)

    /// Warnings about settings that are valid but should be changed.
    var warnings: [String] { if case .node(let node) = self { node.warnings + Preflight.warnings(of: node) } else { [] } }

    /// Loads a file and infers its kind from its keys: a scenario has `scenario`, a study `study`, `scaling`, `sharing` or `badDays`, a topology `sites`,
    /// and a node's configuration none of them. The files that it references must be readable.
    static func load(path: String) throws(ConfigurationErrors) -> CheckedFile {
        try Decoding.decode(path: path, validatingFiles: true) { fields in
            if fields.holds("scenario") { return .scenario(Scenario.decode(fields)) }
            if fields.holds("study") { return .study(RoutingStudy.decode(fields)) }
            if fields.holds("scaling") { return .scaling(ScalingStudy.decode(fields)) }
            if fields.holds("sharing") { return .sharing(SharingStudy.decode(fields)) }
            if fields.holds("badDays") { return .badDays(BadDays.decode(fields)) }
            return fields.holds("sites") ? .topology(Topology.decode(fields)) : .node(NodeConfiguration.decode(fields))
        }
    }
}
