import Base
import Gossip
import LocalModels
import Selection
import Transport

extension InferenceRequest {
    /// Keeps data that may not leave the site from a remote model. It asks Ollama now, because a model can be replaced between two polls.
    ///
    /// - Returns: nil if the request may be sent.
    func refusalUnlessOnSite(_ model: LocalModel, at server: InferenceServer, site: String) async -> RoutingFailure? {
        guard let paths = needs.data.paths, !paths.contains(.peer) else { return nil }
        switch model.variant.path == .peer ? .remote : await locate(model, at: server) {
        case .atServer: return nil
        case .unknown:
            let message = "the server of \(model.id) at site \(site) did not confirm that labelled data would stay there"
            return RoutingFailure(.unreachable, status: 502, message)
        case .remote:
            let message =
                "your data may not go to \(model.id): its server at site \(site) passes requests on to another host"
            return RoutingFailure(.dataPolicy, status: 403, message)
        }
    }

    private func locate(_ model: LocalModel, at server: InferenceServer) async -> ModelLocation {
        var fields: [(StaticString, String)] = [("Content-Type", "application/json")]
        if let authorization = server.authorization { fields.append(("Authorization", authorization)) }
        let response = try? await worker.pool.request(
            server.upstream, method: "POST", target: server.basePath + "/api/show", fields: fields,
            body: Array(#"{"model":\#(jsonQuoted(model.upstreamModel))}"#.utf8), limit: ModelLocation.maxDescriptionBytes,
            deadline: min(loop.now &+ Self.locationTimeoutNanoseconds, deadline))
        return await offLoop(.scanning(response?.body.count ?? 0)) { ModelLocation(shown: response) }
    }

    private static let locationTimeoutNanoseconds: UInt64 = 10_000_000_000
}
