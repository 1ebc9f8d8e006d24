import Base
import Gossip
import Transport

/// llama-swap, which starts a server for the model that a request names, and stops others to make room.
///
/// Any request that names a model loads it, so polls read only the list.
struct LlamaSwap: ServerProfile {
    let name: String? = "llama-swap"
    let loopbackSetting: String? = "--listen 127.0.0.1:8080"
    let checkedVersions: [CheckedVersion] = [.read("v250")]
    let owners = ["llama-swap"]
    /// Most of its servers are llama.cpp's, and the others ignore the switch.
    let requestRules = RequestRules(hasCacheSwitch: true)
    var loader: (any ModelLoading)? { self }

    func interpret(_ card: inout ModelCard) {
        switch card.swapFacts?["type"]?.text {
        case "peer": card.observation.location = .remote
        // These stand for other models, which may be a peer's.
        case "selector", "profile": card.observation.location = .unknown
        default: if card.isLoadedBySwap == false { card.observation.state = .stopped }
        }
    }

    func describe(_ cards: [ModelCard], _ poll: ServerPoll, in report: inout ServerReading) async throws(TransportError) {
        let swapped = cards.filter { $0.observation.location == .atServer && $0.isLoadedBySwap != nil }
        guard !swapped.isEmpty else { return }
        let processes = Dictionary(swapped.map { ($0.id, $0.swapFacts?["modelID"]?.text ?? $0.id) }) { first, _ in first }
        let names = poll.ownNames(in: swapped).compactMapValues { processes[$0] }
        let loaded = swapped.filter { $0.isLoadedBySwap == true }.compactMap { processes[$0.id] }
        report.amend(Array(names.keys)) { $0.loadsOnRequest = true }
        report.memory = ServerMemory(loaded: Set(loaded), names: names)
    }
}

extension LlamaSwap: ModelLoading {
    /// It passes this on once the model's server is ready. That server need not have the route.
    func load(_ model: String, at server: any ServerClient, hungNanoseconds: UInt64) async throws(TransportError)
        -> LoadOutcome
    {
        let response = try await server.get("/upstream/\(percentEncoded(model))/v1/models")
        return response.status < 500 ? .loaded(nil) : .refused(response)
    }

    func unloadRequest(for model: String) -> ServerRequest? { nil }
}

extension ModelCard {
    fileprivate var swapFacts: WireValue? { members["meta"]?["llamaswap"] }

    /// Nil from versions that do not say.
    fileprivate var isLoadedBySwap: Bool? { members["status"]?["value"]?.text.map { $0 == "loaded" } }
}
