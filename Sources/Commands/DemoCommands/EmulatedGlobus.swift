import BackendsSettings
import CommandLine
import Emulation
import FoundationEssentials
import Globus
import OperatingSystem
import Scaling
import Trust

/// The configuration of the Globus emulation that `up` starts: one client per site, and one endpoint per model behind Globus.
struct EmulatedGlobus {
    /// One site's client.
    struct Client {
        let site: String
        let id: String
        let secret: String
    }

    let clients: [Client]
    /// The secret with which FIRST-style functions authenticate, at every site.
    let internalSecret = Random.token()
    private let endpoints: [EndpointFile]
    private let functions: [FunctionFile]
    /// What the jobs behind an endpoint run, by the endpoint's id.
    private var recipes: [String: (model: String, recipe: JobRecipe)] = [:]

    /// Returns nil if no model of the topology is behind an emulated endpoint.
    ///
    /// - Throws: if a function's source file cannot be read.
    init?(_ topology: Topology) throws(CommandFailure) {
        var functions: [FunctionFile] = []
        var clients: [Client] = []
        var endpoints: [EndpointFile] = []
        for site in topology.sites {
            for model in site.models {
                let id = Self.endpoint(topology.federation, site.site, model.id)
                let emulated: EmulatedEndpoint
                switch model.backend {
                case .emulatedGlobus(let endpoint): emulated = endpoint
                case .emulatedJobs(let server):
                    emulated = EmulatedEndpoint(server: .simulated(server), backend: .initial)
                    var recipe = JobRecipe()
                    recipe.command =
                        [ChildProcess.executablePath, "emulate", "inference", "--port", "{port}", "--model", model.id]
                        + server.arguments
                    recipes[id] = (model.id, recipe)
                case .external, .simulated: continue
                }
                if clients.last?.site != site.site {
                    let id = Self.identifier("client", topology.federation, site.site)
                    clients.append(Client(site: site.site, id: id, secret: Random.token()))
                }
                var environment: [String: String] = [:]
                if let function = emulated.function {
                    environment["INTERNAL_STREAMING_SECRET"] = internalSecret
                    functions.append(
                        FunctionFile(
                            id: Self.function(topology.federation, site.site, model.id), name: function.name,
                            source: try Self.source(function.file)))
                }
                if let file = emulated.batchFunctionFile {
                    functions.append(
                        FunctionFile(
                            id: Self.batchFunction(topology.federation, site.site, model.id),
                            name: "chunked_vllm_inference_function", source: try Self.source(file)))
                }
                endpoints.append(
                    EndpointFile(
                        id: id, name: "\(site.site) \(model.id)",
                        workers: emulated.workers, agent: emulated.agent, state: "online", managers: 1,
                        environment: environment))
            }
        }
        guard !clients.isEmpty else { return nil }
        self.clients = clients
        self.endpoints = endpoints
        self.functions = functions
    }

    private static func source(_ path: String) throws(CommandFailure) -> String {
        try orFail { String(decoding: try PublicFile.read(path), as: UTF8.self) }
    }

    func client(of site: String) -> Client? { clients.first { $0.site == site } }

    /// The id of the endpoint of one model at one site.
    static func endpoint(_ federation: String, _ site: String, _ model: String) -> String {
        identifier("endpoint", federation, site, model)
    }

    /// The id of the FIRST-style function of one model at one site.
    static func function(_ federation: String, _ site: String, _ model: String) -> String {
        identifier("function", federation, site, model)
    }

    /// The id of the batch function of one model at one site.
    static func batchFunction(_ federation: String, _ site: String, _ model: String) -> String {
        identifier("batch function", federation, site, model)
    }

    /// A UUID that is the same in each `up` of a topology (RFC 9562 §5.8: version 8, made of a digest).
    private static func identifier(_ words: String...) -> String {
        var bytes = Array(Digest.sha256(Array(words.joined(separator: "\n").utf8)).prefix(16))
        bytes[6] = bytes[6] & 0x0f | 0x80
        bytes[8] = bytes[8] & 0x3f | 0x80
        let digits = Array(Digest.hex(bytes))
        let parts = [digits[0..<8], digits[8..<12], digits[12..<16], digits[16..<20], digits[20..<32]]
        return parts.map { String($0) }.joined(separator: "-")
    }

    /// Writes the emulation's configuration, readable only by its owner because it contains secrets.
    ///
    /// - Parameter directory: gets a folder for each endpoint that runs jobs.
    func write(_ path: String, clustersIn directory: String) throws(CommandFailure) {
        var file = File(
            clients: clients.map { ClientFile(id: $0.id, secret: $0.secret, kind: "confidential") }, users: [],
            endpoints: endpoints, functions: functions)
        for (index, endpoint) in endpoints.enumerated() {
            guard let (model, recipe) = recipes[endpoint.id] else { continue }
            file.endpoints[index].environment = try Self.makeCluster(
                in: "\(directory)/cluster-\(endpoint.id)", model, recipe)
        }
        try orFail { try SecretFile.write(path, Array(try JSONEncoder().encode(file))) }
    }

    /// Installs the stand-in for Slurm and a model's recipe.
    ///
    /// - Returns: the variables of the endpoint.
    private static func makeCluster(in folder: String, _ model: String, _ recipe: JobRecipe) throws(CommandFailure)
        -> [String: String]
    {
        // Tasks change their directory.
        let home = folder.hasPrefix("/") ? folder : "\(FileManager.default.currentDirectoryPath)/\(folder)"
        try orFail {
            try SecretFile.makeDirectory(home)
            try SecretFile.write(
                "\(home)/\(EndpointTemplates.label(of: model)).json", Array(try JSONEncoder().encode(recipe)))
            for command in SchedulerStandIn.commands {
                try SecretFile.write("\(home)/\(command)", SchedulerStandIn.program)
                try FileManager.default.setAttributes([.posixPermissions: 0o700], ofItemAtPath: "\(home)/\(command)")
            }
        }
        return [
            "HOME": home, "TMPDIR": home, "PATH": "\(home):\(Environment.value("PATH") ?? "/usr/bin:/bin")",
            "MESHNODE_JOBS": home, "MESHNODE_SCHEDULER": "slurm",
            "EMULATION_PID": "\(ProcessInfo.processInfo.processIdentifier)",
        ]
    }

    private struct File: Encodable {
        var clients: [ClientFile]
        var users: [String]
        var endpoints: [EndpointFile]
        var functions: [FunctionFile]
    }

    private struct FunctionFile: Encodable {
        var id: String
        var name: String
        var source: String
    }

    private struct ClientFile: Encodable {
        var id: String
        var secret: String
        var kind: String
    }

    private struct EndpointFile: Encodable {
        var id: String
        var name: String
        var workers: Int
        var agent: String
        var state: String
        var managers: Int
        var environment: [String: String]
    }
}
