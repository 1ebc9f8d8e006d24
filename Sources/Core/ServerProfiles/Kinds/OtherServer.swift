import Dialects
import Transport

/// A server that follows OpenAI's API, and is of no known kind. It may be one of those behind a proxy.
struct OtherServer: ServerProfile {
    let name: String? = nil
    let checkedVersions: [CheckedVersion] = []
    let trustedRoutes = TranslatableRequest.allCases
    var readiness: ReadinessRoute?
    var metricsPath = "/metrics"

    let errors = ErrorWords(
        // TGI's words.
        promptTooLong: ["`inputs` tokens + `max_new_tokens` must be <="],
        noImages: [
            "does not support image", "does not support multimodal", "multimodal inputs are not supported",
            "images are not supported",
        ],
        lacksModel: { $0.hasPrefix("The model ") && $0.contains(" does not exist") })

    /// A server without `/v1/models`.
    static let withoutList = OtherServer(readiness: ReadinessRoute(path: "/health"))

    /// The metrics of all known kinds of single server, and TGI's.
    var gauges: LoadGauges {
        let tgi = LoadGauges(running: ["tgi_batch_current_size"], waiting: ["tgi_queue_size"])
        let known = ServerKinds.all.filter { !$0.isCluster }.map(\.gauges)
        var gauges = LoadGauges(combining: known + [tgi], at: metricsPath)
        // A proxy may show the memory of another server at each poll.
        gauges.memory = []
        return gauges
    }

    func interpret(_ card: inout ModelCard) {
        if card.owner == "library" { Ollama().interpret(&card) }
    }

    func unlistedModels(_ poll: ServerPoll) async throws(TransportError) -> [ModelCard]? {
        guard !poll.configuredModels.isEmpty, try await Self.hasRoute("/health", at: poll.server) else { return nil }
        return poll.configuredModels.map { ModelCard(id: $0) }
    }

    private static func hasRoute(_ path: String, at server: any ServerClient) async throws(TransportError) -> Bool {
        [200, 503].contains(try await server.get(path).status)
    }
}

extension OtherServer {
    private static let nimReadiness = "/v1/health/ready"
    private static let nimMetrics = "/v1/metrics"
    private static let tritonReadiness = "/health/ready"

    /// Looks for the routes of NVIDIA's NIM and of Triton. `/health` is not tried: at some servers it runs a request.
    init(at server: any ServerClient) async throws(TransportError) {
        if try await Self.hasRoute(Self.nimReadiness, at: server) {
            readiness = ReadinessRoute(path: Self.nimReadiness)
            if try await server.get(Self.nimMetrics).status == 200 { metricsPath = Self.nimMetrics }
        } else if try await Self.hasRoute(Self.tritonReadiness, at: server) {
            readiness = ReadinessRoute(path: Self.tritonReadiness)
        }
    }
}
