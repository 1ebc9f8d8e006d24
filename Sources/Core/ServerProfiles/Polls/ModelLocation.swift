import Gossip

/// Where a server runs a model. It may pass the requests for some of its models on to another host, under any name.
///
/// The cases are in order of risk, so that the servers of a pool count as their maximum.
package enum ModelLocation: Comparable, Sendable {
    case atServer
    /// The server has not said.
    case unknown
    case remote

    /// The path that data takes to the model; nil if it is not known.
    package func path(declared: DataPath?) -> DataPath? {
        guard declared != .peer else { return declared }
        return switch self {
        case .atServer: declared
        case .unknown: nil
        case .remote: .peer
        }
    }
}
