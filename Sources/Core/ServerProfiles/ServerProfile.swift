import Dialects
import Transport

/// All that a node knows about one kind of inference server. Each kind has a file in `Kinds`, and a place in `ServerKinds.all`.
///
/// The defaults are those of a server that only follows OpenAI's API.
package protocol ServerProfile: Sendable {
    /// The engine's name in catalogs; nil for an unrecognized server.
    var name: String? { get }
    /// The versions that the profile was checked against.
    var checkedVersions: [CheckedVersion] { get }

    // MARK: Recognition

    /// The values of `owned_by` by which it names itself in its list of models.
    var owners: [String] { get }
    /// Whether a server that does not name itself is of this kind.
    func recognizes(_ server: any ServerClient) async throws(TransportError) -> Bool
    /// The models of a server without `/v1/models`; nil unless it is of this kind.
    func unlistedModels(_ poll: ServerPoll) async throws(TransportError) -> [ModelCard]?
    /// Completes an entry of its list.
    func interpret(_ card: inout ModelCard)

    // MARK: Health and load

    /// Nil if it has no route that says so without generating.
    var readiness: ReadinessRoute? { get }
    var gauges: LoadGauges { get }
    /// Whether it spreads requests over servers of its own.
    var isCluster: Bool { get }
    /// Adds its load, and what it says about its models on routes of its own. Every poll calls this.
    func describe(_ cards: [ModelCard], _ poll: ServerPoll, in report: inout ServerReading) async throws(TransportError)

    // MARK: Abilities

    /// Called once for each model, and again when that is replaced. Returns nil to be asked again at the next poll.
    func abilities(of model: String, _ poll: ServerPoll) async throws(TransportError) -> Abilities?
    /// The requests that it may get untranslated, if it has their routes.
    var trustedRoutes: [TranslatableRequest] { get }
    /// Set if it can load models on request.
    var loader: (any ModelLoading)? { get }

    // MARK: Requests and errors

    var requestRules: RequestRules { get }
    /// Set if it would misread some requests, and answer them all the same.
    var requestGuard: (any RequestGuard)? { get }
    var errors: ErrorWords { get }
    /// Nil if it is never probed, because that could cost money or load a model.
    var probing: ProbeRules? { get }

    // MARK: Advice

    /// The option or variable that makes it listen on loopback alone; nil if unknown.
    var loopbackSetting: String? { get }
    /// What a node answers to a client that takes it for such a server; nil unless the request is for this kind's own API.
    func answerToOwnClient(path: String, userAgent: String) -> (status: Int, json: String)?
}

extension ServerProfile {
    package var owners: [String] { [] }
    package func recognizes(_ server: any ServerClient) async throws(TransportError) -> Bool { false }
    package func unlistedModels(_ poll: ServerPoll) async throws(TransportError) -> [ModelCard]? { nil }
    package func interpret(_ card: inout ModelCard) {}
    package var readiness: ReadinessRoute? { nil }
    package var gauges: LoadGauges { LoadGauges() }
    package var isCluster: Bool { false }

    package func describe(_ cards: [ModelCard], _ poll: ServerPoll, in report: inout ServerReading)
        async throws(TransportError)
    {
        try await poll.readLoad(gauges, into: &report)
    }

    package func abilities(of model: String, _ poll: ServerPoll) async throws(TransportError) -> Abilities? { Abilities() }
    package var trustedRoutes: [TranslatableRequest] { [] }
    package var loader: (any ModelLoading)? { nil }
    package var requestRules: RequestRules { RequestRules() }
    package var requestGuard: (any RequestGuard)? { nil }
    package var errors: ErrorWords { ErrorWords() }
    package var probing: ProbeRules? { nil }
    package var loopbackSetting: String? { nil }
    package func answerToOwnClient(path: String, userAgent: String) -> (status: Int, json: String)? { nil }
}

package enum CheckedVersion: Sendable {
    /// A node was run before this version.
    case run(String)
    /// Only its source or its documentation was read.
    case read(String)
}

package struct ReadinessRoute: Sendable {
    let path: String
    /// Set if the server listens only once it has started, so that 503 means this failure.
    var failure: String?
}

package enum ServerKinds {
    /// The kinds that a poll recognizes, in the order in which it tries them. A gateway is named by the configuration instead.
    static let all: [any ServerProfile] = [
        VLLM(), SGLang(), LlamaCpp(), Ollama(), LiteLLM(), TextEmbeddingsInference(), TensorRTLLM(), LMStudio(),
        LlamaSwap(), SMG(), Dynamo(), LLMD(), SimulatedServer(),
    ]

    private static let byName = Dictionary(
        all.flatMap { profile in
            (profile.owners + [profile.name, profile.name?.lowercased()].compactMap(\.self)).map { ($0, profile) }
        }
    ) { first, _ in first }

    /// The answer to a request for a route that only some kind of server has; nil for any other.
    package static func answerToOwnClient(path: String, userAgent: String) -> (status: Int, json: String)? {
        all.lazy.compactMap { $0.answerToOwnClient(path: path, userAgent: userAgent) }.first
    }

    /// The profile of a declared or observed engine, in any letter case.
    package static func named(_ engine: String?) -> (any ServerProfile)? {
        guard let engine else { return nil }
        return byName[engine] ?? byName[engine.lowercased()]
    }
}
