import FoundationEssentials
import Glibc
import Globus
import Trust

/// `meshnode globus setup`: registers what Globus Auth's API allows, writes the endpoints' templates, and prints the remaining steps.
enum GlobusSetupCommand {
    /// The name of the endpoint that asks the scheduler.
    static let loginEndpoint = "meshnode-status"

    private static let clientID = OptionSpecification(
        name: "--client-id", value: .uuid, placeholder: "UUID", summary: "the site's confidential client", isRequired: true)
    private static let secretFile = OptionSpecification(
        name: "--secret-file", value: .text, placeholder: "FILE", summary: "its secret", isRequired: true)
    private static let nativeClientID = OptionSpecification(
        name: "--native-client-id", value: .uuid, placeholder: "UUID", summary: "the client for logins, if there is one")
    private static let scheduler = OptionSpecification(
        name: "--scheduler", value: .choice(["slurm", "pbs"]), placeholder: "NAME", summary: "write an endpoint for it")
    private static let model = OptionSpecification(
        name: "--model", value: .text, placeholder: "ID", summary: "the model's name for users")
    private static let weights = OptionSpecification(
        name: "--weights", value: .text, placeholder: "NAME", summary: "what vLLM loads (default: the model's name)")
    private static let account = OptionSpecification(
        name: "--account", value: .text, placeholder: "NAME", summary: "the account that jobs are charged to")
    private static let queue = OptionSpecification(
        name: "--queue", value: .text, placeholder: "NAME", summary: "the partition or queue")
    private static let environment = OptionSpecification(
        name: "--environment", value: .text, placeholder: "DIR", summary: "the Python environment with vLLM and the endpoint"
    )
    private static let gpus = OptionSpecification(
        name: "--gpus", value: .integer(1...64), placeholder: "N", summary: "GPUs of a job", fallback: "4")
    private static let walltime = OptionSpecification(
        name: "--walltime-hours", value: .integer(1...720), placeholder: "N", summary: "a job's walltime", fallback: "12")
    private static let directory = OptionSpecification(
        name: "--directory", value: .text, placeholder: "DIR", summary: "where files are written", fallback: "globus")
    private static let authURL = OptionSpecification(
        name: "--auth-url", value: .nodeAddress, placeholder: "URL", summary: "Globus Auth", fallback: GlobusServices().auth)

    static let specification = CommandSpecification(
        name: .globusSetup, summary: "prepare Globus Auth and an endpoint for this site",
        discussion:
            "Creates the scope and the client for logins, writes the endpoints' templates, and prints the remaining steps. "
            + "In a terminal it asks for what an endpoint needs. It can be run again, for example for another model.",
        options: [
            clientID, secretFile, nativeClientID, scheduler, model, weights, account, queue, environment, gpus, walltime,
            directory, authURL,
        ])

    static func run(_ invocation: Invocation) throws(CommandFailure) {
        Signals.unblock()
        let endpoint = try endpointFiles(invocation)
        let (client, auth) = (invocation.text(clientID) ?? "", invocation.text(authURL) ?? "")
        guard let address = WebAddress(auth), address.scheme == "https" || address.isLoopback else {
            throw CommandFailure(exitCode: 2, message: "invalid --auth-url \(Quoting.excerpt(auth)): the secret needs https")
        }
        let (secret, folder) = (absolute(invocation.text(secretFile) ?? ""), absolute(invocation.text(directory) ?? ""))
        do throws(TrustError) { try SecretFile.makeDirectory(folder) } catch {
            throw CommandFailure(exitCode: 1, message: error.message)
        }
        let registration = ClientRegistration(
            client: GlobusClient(clientID: client, secret: SecretSource(file: secret, environment: nil).read),
            services: GlobusServices(everythingAt: address.origin), web: Calls.client(for: auth))
        let native = try register(
            registration, native: invocation.text(nativeClientID), keptIn: "\(folder)/native-client-of-\(client)")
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
    private static func register(_ registration: ClientRegistration, native: String?, keptIn path: String)
        throws(CommandFailure) -> String
    {
        let created: String
        do throws(GlobusError) {
            let isNew = try Blocking.run { () async throws(GlobusError) in try await registration.ensureScope() }
            Output.write("\(isNew ? "set up" : "found") the scope \(registration.defaultScope), with Globus Groups\n")
            if let known = native ?? (try? PublicFile.read(path)).map({ String(decoding: $0.prefix(36), as: UTF8.self) }) {
                return known
            }
            created = try Blocking.run { () async throws(GlobusError) in try await registration.createNativeClient() }
        } catch {
            let advice = error.code == .unauthorized ? "; check --client-id and --secret-file" : ""
            throw CommandFailure(exitCode: 1, message: error.message + advice)
        }
        Output.write("created the client \(created) for logins\n")
        try write(created + "\n", to: path)
        return created
    }

    /// nil where no endpoint is wanted.
    private static func endpointFiles(_ invocation: Invocation) throws(CommandFailure) -> EndpointFiles? {
        guard let kind = invocation.text(scheduler) else {
            guard let given = [model, weights, account, queue, environment].first(where: { invocation.text($0) != nil })
            else { return nil }
            throw CommandFailure(
                exitCode: 2, message: "globus setup: \(given.name) needs --scheduler slurm or --scheduler pbs")
        }
        func answer(_ option: OptionSpecification, default fallback: String? = nil) throws(CommandFailure) -> String {
            var value = invocation.text(option) ?? fallback
            if value == nil, isatty(0) == 1 {
                Output.write("\(option.summary)? ")
                value = readLine()
            }
            guard let value else {
                throw CommandFailure(exitCode: 2, message: "globus setup: \(option.name) is missing: \(option.summary)")
            }
            guard EndpointFiles.isPlain(value) else {
                throw CommandFailure(
                    exitCode: 2,
                    message:
                        "globus setup: invalid \(option.name) \(Quoting.excerpt(value)): use letters, digits and ._-/:@+,~")
            }
            return value
        }
        let id = try answer(model)
        return EndpointFiles(
            isSlurm: kind == "slurm", model: id, weights: try answer(weights, default: id), account: try answer(account),
            queue: try answer(queue), environment: try answer(environment), gpus: invocation.integer(gpus) ?? 4,
            walltimeHours: invocation.integer(walltime) ?? 12)
    }

    /// Never replaces a file, which may have been edited.
    private static func write(_ text: String, to path: String) throws(CommandFailure) {
        if let existing = try? PublicFile.read(path) {
            if existing != Array(text.utf8) {
                Output.note("\(path) exists and differs: it was kept; delete it to get a new one")
            }
            return
        }
        do throws(TrustError) { try PublicFile.write(path, Array(text.utf8)) } catch {
            throw CommandFailure(exitCode: 1, message: error.message)
        }
        Output.write("wrote \(path)\n")
    }

    private static func absolute(_ path: String) -> String {
        path.hasPrefix("/") ? path : "\(FileManager.default.currentDirectoryPath)/\(path)"
    }

    private static func shellWord(_ text: String) -> String {
        EndpointFiles.isPlain(text) ? text : "'\(text.replacing("'", with: #"'\''"#))'"
    }
}
