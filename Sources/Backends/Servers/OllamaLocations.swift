import Base
import Gossip
import LocalModels
import Transport

extension ServerPoll {
    /// Asks Ollama which of its models are remote. Every poll does so, because a model can be replaced under its name.
    ///
    /// - Returns: the locations by the models' IDs, for those that this node may offer.
    func ollamaLocations(of cards: [ModelCard]) async throws(TransportError) -> [String: ModelLocation] {
        let response = try await get("/api/tags")
        let tags = await offLoop(.parsing(response.body.count)) { Self.locations(inTags: response) }
        var locations: [String: ModelLocation] = [:]
        for card in cards where discovered != nil || !wanted.isDisjoint(with: card.names(at: .ollama)) {
            if card.hasOllamasCloudTag {
                locations[card.id] = .remote
            } else if let location = tags[card.id] {
                locations[card.id] = location
            } else {
                let body = #"{"model":\#(jsonQuoted(card.id))}"#
                locations[card.id] = ModelLocation(
                    shown: try await post("/api/show", contentType: "application/json", body: body))
            }
        }
        return locations
    }

    private static func locations(inTags response: BufferedHTTPResponse) -> [String: ModelLocation] {
        guard response.status == 200, let models = (try? WireJSON.parse(response.body))?["models"]?.items else { return [:] }
        let pairs = models.compactMap { model in
            model["name"]?.text.map { ($0, ModelLocation(remoteHost: model["remote_host"]?.text)) }
        }
        return Dictionary(pairs, uniquingKeysWith: max)
    }

    /// Stops the discovered models that have become remote, and logs each remote model with an entry of its own once.
    func reportRemoteModels(in report: inout Report) {
        let remote = wanted.filter { report.models[$0]?.location == .remote }
        defer { profile.remote = remote }
        for name in remote.sorted() {
            if discovered?.contains(name) == true {
                report.models[name]?.state = .stopped
                report.models[name]?.reason = "its server passes its requests on to another host"
            } else if !profile.remote.contains(name) {
                server.report("the server passes requests for \(name) on to another host, so its data path is peer")
            }
        }
    }
}
