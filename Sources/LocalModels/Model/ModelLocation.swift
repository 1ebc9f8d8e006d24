import Gossip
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
