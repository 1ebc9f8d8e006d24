import Base
import Gossip
import Selection
import Transport

/// When one embedder at one server is asked for the vector of a fixed text, and what it has answered. Times are monotonic seconds.
package struct VectorCheck: Sendable {
    package enum Outcome: Sendable {
        case measured(VectorSketch)
        /// The server has answered with something else.
        case refused
        case unanswered
    }

    /// Nodes compare its vectors, and store them, so it must never change.
    static let text =
        "The quick brown fox jumps over 13 lazy dogs, while Zoë measures the enzyme's activity at 37 °C "
        + "and writes x = f(y) in her notebook."
    /// Weights can change behind a proxy, where no poll sees a restart.
    static let repeatSeconds = 60.0
    /// Users' requests wait for so many polls of a server that gives no vector.
    static let maxFailures = 3
    private static let maxResponseBytes = 2 << 20

    package private(set) var vector: VectorSketch?
    /// The path of the weights, and the number of requests that the model had admitted, at the last check.
    private var last: (at: Double, weights: String?, requests: Int)?
    private var failures = 0

    /// Whether the server is to get no requests yet.
    package var isPending: Bool { last == nil }

    /// A model that nobody uses is left alone, so that it can be unloaded.
    package func isDue(weights: String?, requests: Int, now: Double) -> Bool {
        guard let last else { return true }
        return last.weights != weights || last.requests != requests && now - last.at >= Self.repeatSeconds
    }

    /// Call this while the model is not in memory: the next load may find other weights.
    package mutating func expire() {
        last = nil
        failures = 0
    }

    /// - Parameter isExpected: whether the model has given a vector before, so that a refusal is likely to pass.
    package mutating func end(_ outcome: Outcome, isExpected: Bool, weights: String?, requests: Int, now: Double) {
        if let last, last.weights != weights { self = VectorCheck() }
        switch outcome {
        case .measured(let found): vector = found
        case .refused where !isExpected: break
        case .refused, .unanswered:
            failures += 1
            if isPending, failures < Self.maxFailures { return }
        }
        last = (now, weights, requests)
    }

    /// Whether a request to this kind of server may be passed on to one that charges for it.
    package static func mayCostMoney(at profile: any ServerProfile) -> Bool {
        profile is LiteLLM || profile is HostedService
    }

    package static func ask(_ model: String, _ observed: Observation, at server: any ServerClient, _ rules: ProbeRules?)
        async -> Outcome
    {
        let query = observed.loadsOnRequest ? rules?.queryAgainstLoading : nil
        let body =
            #"{"user":"meshnode-probe","model":\#(jsonQuoted(model)),"encoding_format":"float","input":\#(jsonQuoted(text))}"#
        var request = ServerRequest("/v1/embeddings" + (query ?? ""), body: Array(body.utf8))
        request.maxResponseBytes = maxResponseBytes
        let response: BufferedHTTPResponse
        do throws(TransportError) { response = try await server.send(request) } catch {
            return error.code == .timedOut ? .unanswered : .refused
        }
        guard !ModelProbe.busyStatuses.contains(response.status) else { return .unanswered }
        let items = response.json?["data"]?.items?.first?["embedding"]?.items ?? []
        let numbers = items.compactMap(\.number)
        guard numbers.count == items.count, let sketch = VectorSketch(of: numbers) else { return .refused }
        return .measured(sketch)
    }
}
