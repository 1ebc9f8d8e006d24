import Base
import LocalModels
import Transport

/// What polls have found out about a server since it came up. Confined to the poller's worker.
final class ServerProfile {
    var isIdentified = false
    /// Nil for a server of another make.
    var engine: ServerEngine?
    /// A path that says whether the server is ready, without making it generate. Nil if it has none.
    var readinessPath: String?
    var metricsPath = "/metrics"
    /// The last load that the server reported. A poll that is late does not change it.
    var load = ServerLoad()
    /// Context lengths that a server does not list with its models.
    var contextTokens: [String: Int] = [:]
    /// The wanted models that were reported to be missing.
    var missing: Set<String> = []
    /// The wanted models that were reported to be remote.
    var remote: Set<String> = []
}

extension ServerPoll {
    /// The paths of NVIDIA's NIM and of Triton. `/health` is not tried at an unknown server: at some it runs a request.
    private static let readinessPaths = ["/v1/health/ready", "/health/ready"]

    /// Finds out what the server is, by the owner of its models or by routes that only one make has.
    func identify(by card: ModelCard) async throws(TransportError) {
        guard !profile.isIdentified || card.engine != nil && card.engine != profile.engine else { return }
        var engine = card.engine
        if engine == nil, try await json("/api/version")?["version"]?.text != nil { engine = .ollama }
        if engine == nil, try await json("/health/liveliness")?.text == "I'm alive!" { engine = .liteLLM }
        profile.readinessPath = engine?.readinessPath
        for path in Self.readinessPaths where engine == nil && profile.readinessPath == nil {
            if [200, 503].contains(try await get(path).status) { profile.readinessPath = path }
        }
        if profile.readinessPath == Self.readinessPaths[0], try await get("/v1/metrics").status == 200 {
            profile.metricsPath = "/v1/metrics"
        }
        (profile.engine, profile.isIdentified) = (engine, true)
        server.isOllama = engine == .ollama
    }

    /// The JSON that the server has at a path, if any.
    func json(_ path: String) async throws(TransportError) -> WireValue? {
        let response = try await get(path)
        return response.status == 200 ? try? WireJSON.parse(response.body) : nil
    }
}
