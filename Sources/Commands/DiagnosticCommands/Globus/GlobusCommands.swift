import Backends
import BackendsSettings
import Base
import ClientCommands
import CommandLine
import Configuration
import Globus
import NodeFolder
import OperatingSystem
import Schedulers
import Trust

/// `meshnode globus register`: registers our functions with Globus Compute once and stores their ids for the node.
package enum GlobusRegisterCommand {
    private struct Registered: Encodable {
        var name: String
        var id: String
        /// False if the function was already registered.
        var new: Bool
    }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let configuration = try GlobusCommand.load(invocation)
        guard let compute = configuration.globusCompute else { throw GlobusCommand.lacks("globusCompute", invocation) }
        let isPublic = invocation.flag(.isPublic)
        let group = invocation.text(.group)
        guard !isPublic || group == nil else {
            throw CommandFailure(exitCode: 2, message: "globus register: --public and --group exclude each other")
        }
        let site = try GlobusCommand.site(configuration, compute)
        let store = FunctionStore(stateDirectory: configuration.stateDirectory)
        try orFail { try SecretFile.makeDirectory(configuration.stateDirectory) }
        var rows: [Registered] = []
        let isOffered = configuration.models.contains(where: \.isOffered)
        let needsBatch = configuration.models.contains(where: \.needsBatchFunction)
        let jobs = configuration.submittedJobs.filter { $0.backend.endpoint != nil }
        var kinds: [FunctionStore.Function] = jobs.isEmpty ? [] : [.jobs(source: GlobusLauncher.functionSource)]
        if jobs.isEmpty || configuration.models.contains(where: { $0.backend.kind == .globusCompute }) {
            kinds = [.inference, .status] + (needsBatch ? [.batch] : []) + kinds
        }
        for kind in kinds {
            // Register the same variant as the node would, so that the node finds this registration.
            let function = isPublic || isOffered && kind.name == FunctionStore.Function.inference.name ? kind.opened : kind
            if !invocation.flag(.force), store.isCurrent(function), let existingID = store.identifier(of: function) {
                rows.append(Registered(name: function.name, id: existingID, new: false))
                continue
            }
            let registration = function.registration(
                invocation.flag(.oldWorkers) ? .dillSource : .pureSource, group: group)
            let service = site.service
            let id: String
            do throws(ComputeFailure) {
                id = try Blocking.run { () async throws(ComputeFailure) in try await service.register(registration) }
            } catch {
                throw CommandFailure(
                    exitCode: 1, message: "\(function.name) is not registered: \(error.detail ?? error.message)")
            }
            try store.save(id, for: function)
            // The new public function also replaces an older private one.
            if isPublic { try store.save(id, for: kind) }
            rows.append(Registered(name: function.name, id: id, new: true))
        }
        if invocation.flag(.json) { return Output.write(try encode(["functions": rows])) }
        var table = Table(["FUNCTION", "ID", ""])
        for row in rows {
            table.add([
                row.name, row.id,
                row.new ? "registered" : "registered before; --force registers it again, as a new clientId needs",
            ])
        }
        Output.write(
            table.text
                + "An endpoint with a list of allowed_functions needs these ids in it. A running node uses them at once.\n")
    }
}

/// `meshnode globus check`: tests and times each step of a login with Globus, and of a request through Globus Compute.
package enum GlobusCheckCommand {
    private struct Report: Encodable {
        var ok: Bool
        var steps: [CheckStep]
    }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let configuration = try GlobusCommand.load(invocation)
        let logins = GlobusLoginCheck(configuration)
        var steps: [CheckStep] = []
        func report(_ step: CheckStep) {
            steps.append(step)
            if !invocation.flag(.json) { Output.write(step.text) }
        }
        let succeeded: Bool
        if let compute = configuration.globusCompute {
            let check = try makeCheck(configuration, compute, taskSeconds: invocation.number(.taskTimeout) ?? 300)
            succeeded = check.run(logins: logins, report)
            if check.models.isEmpty, !configuration.hasJobsAtEndpoints {
                Output.note("no model of this configuration is behind Globus Compute")
            }
        } else if let logins {
            succeeded = logins.run(report)
        } else {
            throw GlobusCommand.lacks("globusCompute and no authentication.globus", invocation)
        }
        if invocation.flag(.json) { Output.write(try encode(Report(ok: succeeded, steps: steps))) }
        guard succeeded else {
            throw CommandFailure(exitCode: 1, message: "\(steps.count { !$0.ok }) of \(steps.count) steps failed")
        }
    }

    static func makeCheck(_ configuration: NodeConfiguration, _ compute: GlobusComputeConfiguration, taskSeconds: Double)
        throws(CommandFailure) -> GlobusCheck
    {
        let site = try GlobusCommand.site(configuration, compute)
        let models = configuration.models.compactMap { model -> GlobusCheck.Model? in
            guard case .globusCompute(let globus) = model.backend else { return nil }
            return GlobusCheck.Model(model: model, globus: globus, backend: site.backend(model, globus))
        }
        return GlobusCheck(site: site, compute: compute, models: models, taskSeconds: taskSeconds)
    }
}

extension NodeConfiguration {
    var hasJobsAtEndpoints: Bool { submittedJobs.contains { $0.backend.endpoint != nil } }
}

/// Setup shared by both commands.
private enum GlobusCommand {
    static func load(_ invocation: Invocation) throws(CommandFailure) -> NodeConfiguration {
        let configuration = try ConfigurationLoader.load(invocation.text(.config) ?? "")
        try PackagedService.refuseRoot(in: configuration.stateDirectory)
        return configuration
    }

    static func lacks(_ settings: String, _ invocation: Invocation) -> CommandFailure {
        CommandFailure(
            exitCode: 2,
            message:
                "\(invocation.text(.config) ?? "") has no \(settings): run meshnode globus setup (see \(ManualPage.globus))")
    }

    static func site(
        _ configuration: NodeConfiguration, _ compute: GlobusComputeConfiguration
    ) throws(CommandFailure) -> GlobusSite {
        let log = Logger(level: .error, json: false, source: "globus")
        return try GlobusSite(configuration, compute, apiURL: configuration.apiURL, log: log)
    }
}
