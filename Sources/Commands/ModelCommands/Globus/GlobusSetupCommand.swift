import AccessSettings
import Base
import ClientCommands
import CommandLine
import Configuration
import Glibc
import Globus
import Logins
import NodeFolder
import OperatingSystem
import Trust

/// `meshnode globus setup`: registers what Globus Auth's API allows, writes the endpoints' templates and the node's settings, and prints
/// the remaining steps.
package enum GlobusSetupCommand {
    private typealias Options = GlobusSetupOptions

    private static let styleAdvice = """
        job:  Globus only starts and stops servers. Choose it if compute nodes can reach this node's mesh port, directly or by a proxy.
              It has no gap at a walltime, adds servers under load, takes audio, and no prompt passes Globus.
        task: each request is a Globus task. Choose it if they cannot, or if other sites are to submit directly.

        """

    package static func run(_ invocation: Invocation, checks: any NodeChecks) throws(CommandFailure) {
        let files = try endpointFiles(invocation)
        if !invocation.has(Options.config) {
            try invocation.refuse([Options.replace, Options.loginDomain], "needs --config")
        }
        var change = invocation.has(Options.config) ? try NodeFileChange(invocation, checks: checks) : nil
        var clients = try SiteClients(invocation, file: change)
        if let rule = try change.map(loginRule) { try change?.merge(rule) }
        let endpoint = invocation.text(Options.endpoint)?.lowercased()
        let entry = files?.entry(
            endpoint: endpoint, statusEndpoint: invocation.text(Options.statusEndpoint)?.lowercased(),
            startSites: invocation.list(JobOptions.startFor)?.uniqued ?? [])
        if let entry, endpoint != nil { try change?.add(entry, nameOption: Options.model) }

        let besideFile = change.map { "\($0.folder.path)/globus" }
        let folder = ConfigurationFile.absolute(invocation.text(Options.directory) ?? besideFile ?? "globus")
        try EndpointFolder.make(folder)
        let registration = ClientRegistration(
            client: ConfidentialClient(
                clientID: clients.login.id, secret: SecretSource(file: clients.login.secretFile, environment: nil).read),
            services: GlobusServices(everythingAt: clients.authURL), web: BlockingHTTP.client(for: clients.authURL))
        clients.nativeID = try register(
            registration, native: clients.nativeID, storedIn: "\(folder)/native-client-of-\(clients.login.id)")
        if let files {
            var commands = try writeRecipe(of: files, in: folder)
            if endpoint == nil { commands += try writeTemplates(of: files, in: folder, owner: clients.compute) }
            let heading = "\nOn a login node, as the user whose jobs these are (skip an endpoint that runs already):\n\n"
            if !commands.isEmpty { Output.write(heading + commands.map { "  \($0)\n" }.joined()) }
            if !commands.isEmpty, let note = EndpointFolder.accessNote(folder, option: Options.directory.name) {
                Output.note(note)
            }
        }
        Output.write("\n")
        if var change {
            try save(clients, for: files, in: &change)
        } else {
            printSettings(clients, hasEndpoint: files != nil, entry: entry)
        }
        Output.write(nextStep(files, path: change?.path, hasEntry: change == nil || endpoint != nil))
        if let model = files?.model, let missing = JobEntry.missingToolOptions(in: model.serverOptions) {
            Output.note("without \(missing) in --server-options, most models serve no coding agent")
        }
    }

    /// Anybody can get a Globus identity, so a node gets such logins only with a rule, or if its operator wants none.
    private static func loginRule(for change: NodeFileChange) throws(CommandFailure) -> [Setting] {
        let access = change.configuration.access
        guard let domains = change.invocation.list(Options.loginDomain)?.uniqued else {
            let hasRule = access.roles.user != nil || access.federation != nil
            if hasRule || change.configuration.authentication.globus != nil { return [] }
            throw CommandFailure(
                exitCode: 2,
                message: "globus setup: anybody with a Globus identity could use this node: "
                    + "say whose users may with --login-domain, such as example.edu, or '*' for all")
        }
        if let written = change["access"]?["roles"]?["user"], written["domains"]?.json != SettingValue.texts(domains).inline
        {
            throw CommandFailure(
                exitCode: 1,
                message: "access.roles.user of \(change.path) says already who may log in: leave --login-domain out")
        }
        return domains == ["*"] ? [] : [Setting("access", ["roles": ["user": ["domains": .texts(domains)]]])]
    }

    private static func save(_ clients: SiteClients, for files: EndpointFiles?, in change: inout NodeFileChange)
        throws(CommandFailure)
    {
        try change.merge([Setting("authentication", ["globus": .object(clients.loginSettings)])])
        if files != nil { try change.merge([Setting("globusCompute", .object(clients.computeSettings))]) }
        // The clients need a restart, which then serves for the port too.
        let portNote = files?.runsJobs == true ? try MeshPortOpening.open(in: &change) : nil
        _ = try change.commit()
        if let portNote { Output.note(portNote) }
    }

    private static func printSettings(_ clients: SiteClients, hasEndpoint: Bool, entry: ModelEntry?) {
        func object(_ settings: [Setting]) -> String {
            "{ \(settings.map { "\($0.key): \($0.value.json5())" }.joined(separator: ", ")) }"
        }
        var lines = "\nauthentication: { globus: \(object(clients.loginSettings)) },"
        if hasEndpoint { lines += "\nglobusCompute: \(object(clients.computeSettings))," }
        if let entry { lines += "\nmodels: [\(entry.json5)]," }
        Output.write(
            "Into node.json5 (--config FILE writes them):\n\(lines.replacing("\n", with: "\n  "))\n\nRestart the node.\n")
    }

    private static func nextStep(_ files: EndpointFiles?, path: String?, hasEntry: Bool) -> String {
        let file = "--config \(shellWord(path ?? "node.json5"))"
        if let files, files.model == nil {
            return
                "Then add each model, with the endpoint's UUID:\n  \(Invocation.program) add ORG/MODEL \(file) --endpoint UUID "
                + "--scheduler \(files.isSlurm ? "slurm" : "pbs") --account NAME --queue NAME --environment DIR --start-for SITE\n"
        }
        guard let files, !hasEntry else { return "Then run: \(Invocation.program) globus check \(file)\n" }
        return
            "To add the model, repeat this command with --endpoint UUID\(files.runsJobs ? "" : " --status-endpoint UUID").\n"
    }

    /// - Returns: the command that installs it, if there is one.
    private static func writeRecipe(of files: EndpointFiles, in folder: String) throws(CommandFailure) -> [String] {
        guard let recipe = files.recipe else { return [] }
        let path = "\(folder)/\(recipe.fileName)"
        let bytes = try orFail { try JSONSettings.merge(recipe.settings, into: []) }
        try write(String(decoding: bytes, as: UTF8.self), to: path, isSecret: files.hasSecret)
        return [EndpointRecipe.installCommand(path: path, fileName: recipe.fileName)]
    }

    /// - Returns: the commands that install them and start the endpoints.
    private static func writeTemplates(of files: EndpointFiles, in folder: String, owner: SiteClients.Credentials)
        throws(CommandFailure) -> [String]
    {
        var commands = [
            "export GLOBUS_COMPUTE_CLIENT_ID=\(owner.id)",
            "export GLOBUS_COMPUTE_CLIENT_SECRET=$(cat \(shellWord(owner.secretFile ?? "FILE-WITH-ITS-SECRET")))",
        ]
        let environment = "\(folder)/user_environment.yaml"
        try write(EndpointTemplates.userEnvironment, to: environment)
        for (name, template) in files.endpoints {
            let path = "\(folder)/\(name).yaml.j2"
            try write(template, to: path, isSecret: files.hasSecret)
            commands += [
                "globus-compute-endpoint configure --multi-user false --template-config \(shellWord(path)) "
                    + "--user-env-config \(shellWord(environment)) \(name)",
                "globus-compute-endpoint start --detach \(name)",
            ]
        }
        commands.append("unset GLOBUS_COMPUTE_CLIENT_SECRET")
        // An endpoint registers itself after `start` has returned.
        commands += files.endpoints.map {
            "timeout 60 sh -c 'until grep -Hs endpoint_id ~/.globus_compute/\($0.name)/endpoint.json; do sleep 1; done'"
        }
        return commands
    }

    /// - Returns: the id of the client for logins.
    private static func register(_ registration: ClientRegistration, native: String?, storedIn path: String)
        throws(CommandFailure) -> String
    {
        do throws(ServiceError) {
            let isNew = try Blocking.run { () async throws(ServiceError) in try await registration.ensureScope() }
            Output.write("\(isNew ? "set up" : "found") the scope \(registration.defaultScope), with Globus Groups\n")
        } catch {
            let advice = error.code == .unauthorized ? "; check --client-id and --secret-file" : ""
            throw CommandFailure(exitCode: 1, message: "the scope cannot be set up: \(error.message)\(advice)")
        }
        if let existing = native ?? (try? PublicFile.read(path)).map({ String(decoding: $0.prefix(36), as: UTF8.self) }) {
            return existing
        }
        let created: String
        do throws(ServiceError) {
            created = try Blocking.run { () async throws(ServiceError) in try await registration.createNativeClient() }
        } catch {
            throw CommandFailure(
                exitCode: 1,
                message: "the client for logins cannot be created: \(error.message); "
                    + "register a thick client at https://app.globus.org/settings/developers, and give --native-client-id")
        }
        Output.write("created the client \(created) for logins\n")
        try write(created + "\n", to: path)
        return created
    }

    /// Returns nil if no endpoint was requested.
    private static func endpointFiles(_ invocation: Invocation) throws(CommandFailure) -> EndpointFiles? {
        let ofModel = [
            Options.model, Options.weights, Options.serverOptions, Options.account, Options.queue, Options.environment,
            Options.endpoint, Options.statusEndpoint, JobOptions.startFor,
        ]
        guard let kind = invocation.text(Options.scheduler) else {
            try invocation.refuse(
                [Options.style, Options.computeClientID] + ofModel, "needs --scheduler slurm or --scheduler pbs")
            return nil
        }
        func ask(_ question: String) -> String? {
            guard isatty(0) == 1 else { return nil }
            Output.write("\(question)? ")
            return readLine()
        }
        func requiredValue(_ option: OptionSpecification, default fallback: String? = nil) throws(CommandFailure) -> String {
            guard let value = invocation.text(option) ?? fallback ?? ask(option.summary) else {
                throw CommandFailure(exitCode: 2, message: "globus setup: \(option.name) is missing: \(option.summary)")
            }
            guard EndpointFiles.needsNoQuoting(value) else {
                throw CommandFailure(
                    exitCode: 2,
                    message:
                        "globus setup: invalid \(option.name) \(Quoting.excerpt(value)): use letters, digits and ._-/:@+,~")
            }
            return value
        }
        let style = invocation.text(Options.style) ?? ask(styleAdvice + "job or task") ?? "job"
        guard style == "job" || style == "task" else {
            throw CommandFailure(
                exitCode: 2, message: "globus setup: invalid style \(Quoting.excerpt(style)): use job or task")
        }
        var files = EndpointFiles(runsJobs: style == "job", isSlurm: kind == "slurm")
        if files.runsJobs || !invocation.has(Options.endpoint) {
            try invocation.refuse([Options.statusEndpoint], "needs --style task and --endpoint")
        }
        if files.runsJobs, !ofModel.contains(where: invocation.has) { return files }
        let id = try requiredValue(Options.model)
        let line = invocation.text(Options.serverOptions) ?? ask(Options.serverOptions.summary) ?? ""
        guard let serverOptions = EndpointFiles.words(of: line) else {
            throw CommandFailure(
                exitCode: 2,
                message:
                    "globus setup: invalid --server-options \(Quoting.excerpt(line)): write them as for a shell, and close each quotation"
            )
        }
        files.model = EndpointFiles.Model(
            id: id,
            weights: try requiredValue(Options.weights, default: id), serverOptions: serverOptions,
            account: try requiredValue(Options.account), queue: try requiredValue(Options.queue),
            environment: try requiredValue(Options.environment), gpus: invocation.integer(Options.gpus) ?? 4,
            walltimeHours: invocation.integer(Options.walltime) ?? 12)
        return files
    }

    /// Never replaces a file, which may have been edited.
    private static func write(_ text: String, to path: String, isSecret: Bool = false) throws(CommandFailure) {
        if let existing = try? PublicFile.read(path) {
            if existing != Array(text.utf8) {
                Output.note("\(path) exists and differs: it was kept; delete it to get a new one")
            }
            return
        }
        let bytes = Array(text.utf8)
        try orFail { isSecret ? try SecretFile.write(path, bytes) : try PublicFile.write(path, bytes) }
        Output.write("wrote \(path)\(isSecret ? ", for you only, since --server-options has a secret" : "")\n")
    }
}
