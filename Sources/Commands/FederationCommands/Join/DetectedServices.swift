import Base
import ClientCommands
import Configuration
import Glibc
import NodeFolder
import OperatingSystem
import ServerProfiles
import Transport

/// What `join` detects on a machine for its node to use: inference servers, Globus credentials and a scheduler.
struct DetectedServices: Sendable {
    /// An inference server that speaks the OpenAI API.
    struct Server: Sendable, Equatable {
        /// What precedes `/models`.
        var url: String
        /// Nil if the server requires a key or does not respond.
        var models: [String]?
        /// Why its models are not known.
        var problem: String?
        var needsKey = false

        var summary: String {
            guard let models else { return problem ?? "" }
            return models.isEmpty ? "no models" : models.joined(separator: ", ") + (models.count == maxModels ? ", …" : "")
        }
    }

    var servers: [Server] = []
    /// The client ID for Globus Compute, and the environment variable that holds its secret.
    var globusClient: (id: String, secretVariable: String)?
    /// `PBS` or `Slurm`.
    var scheduler: String?

    /// Ports that inference servers use by default: vLLM, llama.cpp, Ollama, SGLang, TGI, LM Studio.
    static let defaultPorts = [8000, 8080, 11434, 30000, 3000, 1234]
    private static let maxModels = 64
    private static let maxResponseBytes = 16 << 20

    /// Probes this machine.
    ///
    /// - Parameter servers: the server URLs to probe. If nil, the default ports of this machine are tried.
    static func probeMachine(servers: [String]?) throws(CommandFailure) -> DetectedServices {
        var detected = DetectedServices()
        if let servers {
            for url in servers {
                if let server = probe(anyOf: try baseURLs(url)) { detected.servers.append(server) }
            }
        } else {
            for port in defaultPorts {
                let server = probe("http://127.0.0.1:\(port)/v1")
                if server.problem != unreachable { detected.servers.append(server) }
            }
        }
        detected.globusClient = globus()
        detected.scheduler = scheduler()
        return detected
    }

    static let unreachable = "nothing answers there yet"

    static func baseURLs(_ url: String) throws(CommandFailure) -> [String] {
        guard let address = ServiceAddress(url: url) else {
            throw CommandFailure(
                exitCode: 2, message: "--server: \(Quoting.excerpt(url)) is not a URL such as http://HOST:PORT/v1")
        }
        return address.baseURLs
    }

    /// The first of a server's possible base URLs that has a list, or else one that asks for a key, or else the first of all.
    private static func probe(anyOf urls: [String]) -> Server? {
        var tried: [Server] = []
        for url in urls where tried.last?.problem != unreachable {
            let server = probe(url)
            if server.models != nil { return server }
            tried.append(server)
        }
        // Some ask for a key at any path, and hardly any has a version twice in its own.
        return tried.first { $0.needsKey && $0.url.ranges(of: "/v1").count < 2 } ?? tried.first
    }

    private static func probe(_ url: String) -> Server {
        var server = Server(url: url)
        let request = WebRequest(
            url: url + "/models", fields: [(name: "Accept", value: "application/json")], timeoutSeconds: 3,
            maxResponseBytes: maxResponseBytes)
        do throws(WebError) {
            let response = try BlockingHTTP.send(request)
            switch response.status {
            case 200:
                guard let models = ModelCard.list(in: BufferedHTTPResponse(status: response.status, body: response.body))
                else {
                    server.problem = "it responds, but not with an OpenAI-style model list"
                    return server
                }
                let ids = models.map(\.id).filter { (1...256).contains($0.utf8.count) && Names.isModel($0) }
                server.models = Array(ids.prefix(maxModels))
            case 401, 403:
                server.needsKey = true
                server.problem = "it requires a key: run meshnode add \(shellWord(url)) --key-file FILE --replace"
            default: server.problem = "it answered \(response.status)"
            }
        } catch { server.problem = unreachable }
        return server
    }

    private static func globus() -> (id: String, secretVariable: String)? {
        for (id, secret) in [
            ("GLOBUS_COMPUTE_CLIENT_ID", "GLOBUS_COMPUTE_CLIENT_SECRET"), ("GLOBUS_CLIENT_ID", "GLOBUS_CLIENT_SECRET"),
        ] {
            guard let value = Environment.value(id), Names.isUUID(value), Environment.value(secret) != nil else { continue }
            return (value, secret)
        }
        return nil
    }

    private static func scheduler() -> String? {
        if isOnPath("sbatch") { return "Slurm" }
        return isOnPath("qsub") && isOnPath("qstat") ? "PBS" : nil
    }
}
