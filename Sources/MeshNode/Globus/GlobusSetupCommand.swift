import Client
import ClientSetup
import Configuration
import FoundationEssentials
import Glibc
import Globus
import Host
import Logins
import Trust

/// `meshnode globus setup`: registers what Globus Auth's API allows, writes the endpoints' templates, and prints the remaining steps.
enum GlobusSetupCommand {
    private typealias Options = GlobusSetupOptions

    private static let styleAdvice = """
        job:  Globus only starts and stops servers. Choose it if compute nodes can reach this node's mesh port, directly or by a proxy.
              It has no gap at a walltime, adds servers under load, takes audio, and no prompt passes Globus.
        task: each request is a Globus task. Choose it if they cannot, or if other sites are to submit directly.

        """

    static func run(_ invocation: Invocation) throws(CommandFailure) {
        let endpoint = try endpointFiles(invocation)
        guard (invocation.text(Options.computeClientID) == nil) == (invocation.text(Options.computeSecretFile) == nil) else {
            throw CommandFailure(
                exitCode: 2, message: "globus setup: --compute-client-id and --compute-secret-file need each other")
        }
        let (client, auth) = (invocation.text(Options.clientID) ?? "", invocation.text(Options.authURL) ?? "")
        guard let address = WebAddress(auth), address.scheme == "https" || address.isLoopback else {
            throw CommandFailure(exitCode: 2, message: "invalid --auth-url \(Quoting.excerpt(auth)): the secret needs https")
        }
        let (secret, folder) = (
            absolute(invocation.text(Options.secretFile) ?? ""), absolute(invocation.text(Options.directory) ?? "")
        )
        try orFail { try SecretFile.makeDirectory(folder) }
        let registration = ClientRegistration(
            client: ConfidentialClient(clientID: client, secret: SecretSource(file: secret, environment: nil).read),
            services: GlobusServices(everythingAt: address.origin), web: BlockingHTTP.client(for: auth))
        let native = try register(
            registration, native: invocation.text(Options.nativeClientID), storedIn: "\(folder)/native-client-of-\(client)")
        let credentials = "clientId: \"\(client)\", secretFile: \(Quoting.json(secret))"
        var lines = "  authentication: { globus: { \(credentials), nativeClientId: \"\(native)\" } },\n"
        if let endpoint {
            let account = invocation.text(Options.computeClientID) ?? client
            let accountSecret = invocation.text(Options.computeSecretFile).map(absolute) ?? secret
            let commands = try write(endpoint, in: folder, account: account, secret: accountSecret)
            Output.write(
                "\nOn a login node, as the user whose jobs these are (skip an endpoint that runs already):\n\n\(commands)")
            lines += "  globusCompute: { clientId: \"\(account)\", secretFile: \(Quoting.json(accountSecret)) },\n"
            lines += endpoint.configuration
        }
        Output.write("\nInto node.json5:\n\n\(lines)\nThen restart the node")
        Output.write(endpoint == nil ? ".\n" : " and run: meshnode globus check --config node.json5\n")
        if let endpoint, !endpoint.serverOptions.contains("--enable-auto-tool-choice") {
            Output.note(
                "without --enable-auto-tool-choice and --tool-call-parser in --server-options, most models serve no coding agent"
            )
        }
    }

    /// Writes an endpoint's files.
    ///
    /// - Returns: the commands that install them and start it.
    private static func write(_ files: EndpointFiles, in folder: String, account: String, secret: String)
        throws(CommandFailure) -> String
    {
        var commands = [
            "export GLOBUS_COMPUTE_CLIENT_ID=\(account)", "export GLOBUS_COMPUTE_CLIENT_SECRET=$(cat \(shellWord(secret)))",
        ]
        if let recipe = files.recipe {
            let name = "\(files.label).json"
            try write(recipe, to: "\(folder)/\(name)")
            commands.append("install -D -m 644 \(shellWord("\(folder)/\(name)")) ~/.meshnode/models/\(name)")
        }
        let environment = "\(folder)/user_environment.yaml"
        try write(EndpointTemplates.userEnvironment, to: environment)
        for (name, template) in files.endpoints {
            let path = "\(folder)/\(name).yaml.j2"
            try write(template, to: path)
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
        return commands.map { "  \($0)\n" }.joined()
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
        guard let kind = invocation.text(Options.scheduler) else {
            let dependent = [
                Options.style, Options.model, Options.weights, Options.serverOptions, Options.account, Options.queue,
                Options.environment, Options.computeClientID,
            ]
            guard let option = dependent.first(where: { invocation.text($0) != nil }) else { return nil }
            throw CommandFailure(
                exitCode: 2, message: "globus setup: \(option.name) needs --scheduler slurm or --scheduler pbs")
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
        let style = invocation.text(Options.style) ?? ask(styleAdvice + "job or task") ?? "task"
        guard style == "job" || style == "task" else {
            throw CommandFailure(
                exitCode: 2, message: "globus setup: invalid style \(Quoting.excerpt(style)): use job or task")
        }
        let id = try requiredValue(Options.model)
        let line = invocation.text(Options.serverOptions) ?? ask(Options.serverOptions.summary) ?? ""
        guard let serverOptions = EndpointFiles.words(of: line) else {
            throw CommandFailure(
                exitCode: 2,
                message:
                    "globus setup: invalid --server-options \(Quoting.excerpt(line)): write them as for a shell, and close each quotation"
            )
        }
        return EndpointFiles(
            runsJobs: style == "job", isSlurm: kind == "slurm", model: id,
            weights: try requiredValue(Options.weights, default: id), serverOptions: serverOptions,
            account: try requiredValue(Options.account), queue: try requiredValue(Options.queue),
            environment: try requiredValue(Options.environment), gpus: invocation.integer(Options.gpus) ?? 4,
            walltimeHours: invocation.integer(Options.walltime) ?? 12)
    }

    /// Never replaces a file, which may have been edited.
    private static func write(_ text: String, to path: String) throws(CommandFailure) {
        if let existing = try? PublicFile.read(path) {
            if existing != Array(text.utf8) {
                Output.note("\(path) exists and differs: it was kept; delete it to get a new one")
            }
            return
        }
        try orFail { try PublicFile.write(path, Array(text.utf8)) }
        Output.write("wrote \(path)\n")
    }

    private static func absolute(_ path: String) -> String {
        path.hasPrefix("/") ? path : "\(FileManager.default.currentDirectoryPath)/\(path)"
    }

    private static func shellWord(_ text: String) -> String {
        EndpointFiles.needsNoQuoting(text) ? text : shellQuoted(text)
    }
}
