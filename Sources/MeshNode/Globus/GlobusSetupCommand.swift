import Backends
import Client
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

    /// The name of the endpoint that queries the scheduler.
    static let loginEndpoint = "meshnode-status"

    static func run(_ invocation: Invocation) throws(CommandFailure) {
        let endpoint = try endpointFiles(invocation)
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
            var commands =
                "  export GLOBUS_COMPUTE_CLIENT_ID=\(client)\n  export GLOBUS_COMPUTE_CLIENT_SECRET=$(cat \(shellWord(secret)))\n"
            for (name, template) in [(endpoint.label, endpoint.template), (loginEndpoint, EndpointTemplates.login)] {
                let path = "\(folder)/\(name).yaml.j2"
                try write(template, to: path)
                commands +=
                    "  globus-compute-endpoint configure --multi-user false --template-config \(shellWord(path)) \(name)\n"
                commands += "  globus-compute-endpoint start --detach \(name)\n"
            }
            Output.write(
                "\nOn a login node, as the user whose jobs these are:\n\n\(commands)  grep endpoint_id ~/.globus_compute/*/endpoint.json\n"
            )
            lines += "  globusCompute: { \(credentials) },\n" + endpoint.configuration
        }
        Output.write("\nInto node.json5:\n\n\(lines)\nThen restart the node")
        Output.write(endpoint == nil ? ".\n" : " and run: meshnode globus check --config node.json5\n")
    }

    /// - Returns: the id of the client for logins.
    private static func register(_ registration: ClientRegistration, native: String?, storedIn path: String)
        throws(CommandFailure) -> String
    {
        let created: String
        do throws(ServiceError) {
            let isNew = try Blocking.run { () async throws(ServiceError) in try await registration.ensureScope() }
            Output.write("\(isNew ? "set up" : "found") the scope \(registration.defaultScope), with Globus Groups\n")
            if let existing = native ?? (try? PublicFile.read(path)).map({ String(decoding: $0.prefix(36), as: UTF8.self) })
            {
                return existing
            }
            created = try Blocking.run { () async throws(ServiceError) in try await registration.createNativeClient() }
        } catch {
            let advice = error.code == .unauthorized ? "; check --client-id and --secret-file" : ""
            throw CommandFailure(exitCode: 1, message: error.message + advice)
        }
        Output.write("created the client \(created) for logins\n")
        try write(created + "\n", to: path)
        return created
    }

    /// Returns nil if no endpoint was requested.
    private static func endpointFiles(_ invocation: Invocation) throws(CommandFailure) -> EndpointFiles? {
        guard let kind = invocation.text(Options.scheduler) else {
            guard
                let option = [Options.model, Options.weights, Options.account, Options.queue, Options.environment].first(
                    where: { invocation.text($0) != nil })
            else { return nil }
            throw CommandFailure(
                exitCode: 2, message: "globus setup: \(option.name) needs --scheduler slurm or --scheduler pbs")
        }
        func requiredValue(_ option: OptionSpecification, default fallback: String? = nil) throws(CommandFailure) -> String {
            var value = invocation.text(option) ?? fallback
            if value == nil, isatty(0) == 1 {
                Output.write("\(option.summary)? ")
                value = readLine()
            }
            guard let value else {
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
        let id = try requiredValue(Options.model)
        return EndpointFiles(
            isSlurm: kind == "slurm", model: id, weights: try requiredValue(Options.weights, default: id),
            account: try requiredValue(Options.account),
            queue: try requiredValue(Options.queue), environment: try requiredValue(Options.environment),
            gpus: invocation.integer(Options.gpus) ?? 4,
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

/// One model's endpoint: the template of `deploy/globus` filled in, and the model's entry for the node's configuration.
struct EndpointFiles {
    var isSlurm: Bool
    var model: String
    /// What `vllm serve` loads: a repository or a path.
    var weights: String
    var account: String
    var queue: String
    /// The Python environment that has vLLM and the endpoint's agent.
    var environment: String
    var gpus: Int
    var walltimeHours: Int

    /// Whether a value needs no quoting in YAML, Jinja or the shell.
    static func needsNoQuoting(_ value: String) -> Bool {
        !value.isEmpty && value.first != "-"
            && value.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || "._-/:@+,~".contains($0)) }
    }

    var label: String { GlobusSite.jobLabel(of: model) }

    var template: String {
        let seconds = walltimeHours * 3600
        let replacements = [
            (#""LABEL""#, #""\#(label)""#), (#"account: "ACCOUNT""#, #"account: "\#(account)""#),
            (#"partition: "PARTITION""#, #"partition: "\#(queue)""#), (#"queue: "QUEUE""#, #"queue: "\#(queue)""#),
            ("source ENVIRONMENT", "source \(environment)"),
            ("serve MODEL", "serve \(weights) --served-model-name \(model)"),
            ("gpus_per_node: 4", "gpus_per_node: \(gpus)"), ("ngpus=4", "ngpus=\(gpus)"),
            ("--tensor-parallel-size 4", "--tensor-parallel-size \(gpus)"),
            (#"walltime: "12:"#, #"walltime: "\#(walltimeHours):"#),
            ("drain_period: 39600", "drain_period: \(max(seconds - 3600, seconds / 3))"),
        ]
        return replacements.reduce(isSlurm ? EndpointTemplates.slurm : EndpointTemplates.pbs) {
            $0.replacing($1.0, with: $1.1)
        }
    }

    /// The `models` of a node's configuration.
    var configuration: String {
        """
          models: [{
            id: "\(model)",
            backend: {
              kind: "globusCompute",
              endpoint: "UUID of \(label)",
              server: { url: "http://127.0.0.1:8000", keyEnvironment: "VLLM_API_KEY" },
              slots: 32,
              jobIdleSeconds: 7200,
              status: { endpoint: "UUID of \(GlobusSetupCommand.loginEndpoint)" },
            },
            // Other sites whose users may start a job; "*": all.
            start: { sites: [] },
          }],

        """
    }
}
