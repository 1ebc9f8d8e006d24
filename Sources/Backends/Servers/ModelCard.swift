import FoundationEssentials
import Gossip
import LocalModels

/// An entry in an inference server's model list, `/v1/models`. Apart from the id, each server has its own members, and some reuse the same names
/// differently, so anything unreadable counts as absent.
struct ModelCard: Decodable, Equatable {
    /// Whether a llama.cpp router has the model in memory.
    enum LoadState: Equatable {
        /// Includes a sleeping model, which its own server wakes on request.
        case loaded
        case loading
        /// `failure`: why it could not be loaded.
        case unloaded(failure: String?)
    }

    let id: String
    let aliases: [String]
    let owner: String?
    let root: String?
    /// The base model of a LoRA adapter.
    let parent: String?
    let contextTokens: Int?
    let dtype: String?
    /// nil if the server is not a router.
    let loadState: LoadState?

    private enum Key: String, CodingKey {
        case id, aliases, root, parent, meta, status
        case owner = "owned_by"
        case contextTokens = "max_model_len"
        case inputTokens = "max_input_tokens"
    }

    private struct Meta: Decodable {
        var contextTokens: Int?
        var ftype: String?
        enum CodingKeys: String, CodingKey {
            case ftype
            case contextTokens = "n_ctx"
        }
    }

    private struct Status: Decodable {
        var value: String
        var failed: Bool?
        var exitCode: Int?
        enum CodingKeys: String, CodingKey {
            case value, failed
            case exitCode = "exit_code"
        }
    }

    init(from decoder: any Decoder) throws {
        let members = try decoder.container(keyedBy: Key.self)
        id = try members.decode(String.self, forKey: .id)
        aliases = (try? members.decode([String].self, forKey: .aliases)) ?? []
        owner = try? members.decode(String.self, forKey: .owner)
        root = try? members.decode(String.self, forKey: .root)
        parent = try? members.decode(String.self, forKey: .parent)
        let meta = try? members.decode(Meta.self, forKey: .meta)
        let reported =
            (try? members.decode(Int.self, forKey: .contextTokens)) ?? meta?.contextTokens
            ?? (try? members.decode(Int.self, forKey: .inputTokens))
        contextTokens = reported.flatMap { $0 > 0 ? $0 : nil }
        dtype = owner == "llamacpp" ? meta?.ftype : nil
        let status = owner == "llamacpp" ? try? members.decode(Status.self, forKey: .status) : nil
        loadState = status.map { status in
            switch status.value {
            case "loaded", "sleeping": .loaded
            case "loading", "downloading": .loading
            default:
                .unloaded(
                    failure: status.failed == true
                        ? "its server could not load it\(status.exitCode.map { " (exit code \($0))" } ?? "")" : nil)
            }
        }
    }

    private struct List: Decodable {
        var data: [ModelCard]
        enum CodingKeys: CodingKey { case data }

        /// Ollama without models has null for the list.
        init(from decoder: any Decoder) throws {
            data = try decoder.container(keyedBy: CodingKeys.self).decode([ModelCard]?.self, forKey: .data) ?? []
        }
    }

    /// Parses a model list; nil if the body is not one.
    static func list(_ body: [UInt8]) -> [ModelCard]? { (try? JSONDecoder().decode(List.self, from: Data(body)))?.data }

    var engine: ServerEngine? { owner.flatMap(ServerEngine.init(owner:)) }

    /// Ollama lists a model with this tag, and accepts its name without.
    static let ollamaDefaultTag = ":latest"

    /// All names by which the server accepts the model.
    func names(at engine: ServerEngine?) -> [String] {
        guard engine == .ollama || owner == "library", id.hasSuffix(Self.ollamaDefaultTag) else { return [id] + aliases }
        return [id, String(id.dropLast(Self.ollamaDefaultTag.count))]
    }

    /// Whether its tag makes Ollama pass requests on to its makers' service, whatever model it has under that name.
    var hasOllamasCloudTag: Bool {
        guard let colon = id.lastIndex(of: ":") else { return false }
        let tag = id[colon...].lowercased()
        return tag == ":cloud" || tag.hasSuffix("-cloud") && !tag.contains("/")
    }

    /// The model as a `discover` entry sees it.
    func listed(at engine: ServerEngine?) -> ListedModel {
        ListedModel(id: id, aliases: names(at: engine).filter { $0 != id }, parent: parent)
    }

    /// What the list alone shows about the model.
    var observation: Observation {
        var observation = Observation(state: .running)
        switch loadState {
        case nil, .loaded: break
        case .loading: observation.state = .starting
        case .unloaded(let failure):
            observation.state = .stopped
            observation.reason = failure
        }
        observation.contextTokens = contextTokens
        observation.repository = engine == .vLLM && root != id ? root.flatMap { Self.isRepository($0) ? $0 : nil } : nil
        observation.dtype = dtype
        return observation
    }

    /// Whether vLLM's `root` is a Hugging Face Hub repository, rather than a local path that means nothing to others.
    static func isRepository(_ root: String) -> Bool {
        let parts = root.split(separator: "/", omittingEmptySubsequences: false)
        return parts.count == 2
            && parts.allSatisfy { part in
                part.first.map { $0 != "." && $0 != "~" && $0 != "-" } == true
                    && part.utf8.allSatisfy { byte in
                        switch byte {
                        case 48...57, 65...90, 97...122, 45, 46, 95: true
                        default: false
                        }
                    }
            }
    }
}

/// Inference servers whose specific routes a node knows.
enum ServerEngine {
    case llamaCpp, vLLM, sglang, ollama, liteLLM, simulated

    /// - Parameter owner: `owned_by` in a model list. Ollama and LiteLLM do not name themselves there.
    init?(owner: String) {
        switch owner {
        case "llamacpp": self = .llamaCpp
        case "vllm", "vllm-frontend-rs": self = .vLLM
        case "sglang": self = .sglang
        case "meshnode-simulation": self = .simulated
        default: return nil
        }
    }

    /// The engine's name in catalogs.
    var name: String {
        switch self {
        case .llamaCpp: "llama.cpp"
        case .vLLM: "vLLM"
        case .sglang: "SGLang"
        case .ollama: "Ollama"
        case .liteLLM: "LiteLLM"
        case .simulated: "simulated"
        }
    }

    /// A path that says whether the server is ready. At SGLang `/health` generates a token, and at LiteLLM one for each deployment.
    var readinessPath: String? {
        switch self {
        case .llamaCpp, .vLLM, .simulated: "/health"
        case .sglang: "/ready"
        case .ollama, .liteLLM: nil
        }
    }
}

/// Selected gauges from Prometheus' text format, each summed over its labels. Series that repeat or divide another are skipped.
struct PrometheusGauges {
    private var sums: [String: Double] = [:]

    init(_ text: [UInt8], names: Set<String>) {
        for line in text.split(separator: UInt8(ascii: "\n")) where line.first != UInt8(ascii: "#") {
            let end = line.firstIndex { $0 == UInt8(ascii: "{") || $0 == UInt8(ascii: " ") } ?? line.endIndex
            let name = String(decoding: line[..<end], as: UTF8.self)
            guard names.contains(name), !Self.isSkipped(line), let space = line.lastIndex(of: UInt8(ascii: " ")),
                let value = Double(String(decoding: line[line.index(after: space)...], as: UTF8.self)), value.isFinite
            else { continue }
            sums[name, default: 0] += value
        }
    }

    /// Labels, each with the one value that counts. SGLang reports a total beside a breakdown by priority, and the same requests at each rank of
    /// a pipeline. vLLM has a series for each way to sleep.
    private static let countedLabels = [("priority", ""), ("pp_rank", "0"), ("tp_rank", "0"), ("sleep_state", "awake")]
        .map { (opening: Array("\($0)=\"".utf8), value: Array("\($1)\"".utf8)) }

    private static func isSkipped(_ line: ArraySlice<UInt8>) -> Bool {
        countedLabels.contains { label in
            line.firstRange(of: label.opening).map { !line[$0.upperBound...].starts(with: label.value) } ?? false
        }
    }

    func counter(_ name: String) -> Double? { sums[name] }

    subscript(name: String) -> Int? { sums[name].map { Int(min(max($0, 0), 1e9)) } }
}

/// Running and queued requests at a server, including those that bypassed this node; nil if not reported.
struct ServerLoad: Equatable {
    var running: Int?
    var waiting: Int?
    /// Whether vLLM has put its engine to sleep. It then passes its health check, and queues requests for good.
    var isAsleep = false
    /// Whether vLLM counts the calls of a tool parser, as it does only if it has one.
    var hasToolParser = false
    /// Grows with each token that the server generates.
    var tokenCount: Double?

    init() {}

    /// - Parameter metrics: The body of the server's `/metrics`.
    init(_ metrics: [UInt8]) {
        let names = Self.running + Self.waiting + Self.tokens + [Self.awake, Self.toolCalls]
        let gauges = PrometheusGauges(metrics, names: Set(names))
        tokenCount = Self.tokens.lazy.compactMap(gauges.counter).first
        isAsleep = gauges[Self.awake] == 0
        hasToolParser = gauges[Self.toolCalls] != nil
        running = Self.running.lazy.compactMap { gauges[$0] }.first.map(Bounds.count)
        waiting = Self.waiting.lazy.compactMap { gauges[$0] }.first.map(Bounds.count)
    }

    private static let awake = "vllm:engine_sleep_state"
    private static let toolCalls = "vllm:tool_call_parser_invocations_total"

    /// SGLang counts a request's tokens only at its end.
    private static let tokens = ["vllm:generation_tokens_total", "llamacpp:n_decode_total"]

    /// Names of the gauges in vLLM, SGLang, llama.cpp and TGI.
    private static let running = [
        "vllm:num_requests_running", "sglang:num_running_reqs", "llamacpp:requests_processing", "tgi_batch_current_size",
    ]
    private static let waiting = [
        "vllm:num_requests_waiting", "sglang:num_queue_reqs", "llamacpp:requests_deferred", "tgi_queue_size",
    ]
}
