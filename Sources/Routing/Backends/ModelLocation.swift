import Base
import Gossip
import Selection
import Transport

/// Where a server runs a model. Ollama passes the requests for some of its models on to another host, under any name.
///
/// The cases are in order of risk, so that the servers of a pool count as their maximum.
package enum ModelLocation: Comparable, Sendable {
    case atServer
    /// Ollama has not said.
    case unknown
    case remote

    /// The most bytes of Ollama's description of a model, which includes its licence and its tensors.
    package static let maxDescriptionBytes = 4 << 20

    /// - Parameter response: Ollama's at `/api/show`; nil if there was none.
    package init(shown response: BufferedHTTPResponse?) {
        guard let response, response.status == 200 else {
            self = .unknown
            return
        }
        self = response.body.withUnsafeBytes { bytes in
            JSONMembers(bytes, ["remote_host"]).map { ModelLocation(remoteHost: $0.text("remote_host")) } ?? .unknown
        }
    }

    package init(remoteHost: String?) { self = remoteHost?.isEmpty == false ? .remote : .atServer }

    /// The path that data takes to the model; nil if it is not known.
    func path(declared: DataPath?) -> DataPath? {
        guard declared != .peer else { return declared }
        return switch self {
        case .atServer: declared
        case .unknown: nil
        case .remote: .peer
        }
    }
}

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
