import Gossip
import LocalModels
import Selection
import ServerProfiles
import Transport

/// One attempt's call to a server or peer. Its state lasts across retries on new connections.
struct UpstreamCall: ~Copyable {
    enum Destination {
        /// One of this node's own servers.
        case server(InferenceServer, LocalModel)
        /// A node's mesh port. `queues`: the request may queue there.
        case peer(Candidate, queues: Bool)

        var server: InferenceServer? { if case .server(let server, _) = self { server } else { nil } }
        /// The model's name for clients, if the receiver knows it by another.
        var publicName: String? {
            guard case .server(let server, let model) = self else { return nil }
            return server.knowledge.requestName(of: model.upstreamModel) == nil ? model.publicName : model.id
        }
        var queues: Bool { if case .peer(_, let queues) = self { queues } else { false } }

        var acknowledgment: Acknowledgment {
            if case .peer(let peer, _) = self, peer.isOwn { .response } else { .transport }
        }

        /// The receiver's name for the model.
        var model: String {
            switch self {
            case .server(_, let model): model.upstreamModel
            case .peer(let peer, _): peer.variant.id
            }
        }

        var firstByte: FirstByteTime {
            switch self {
            case .server(_, let model): model.gate.load.firstByte
            case .peer(let peer, _): peer.load.firstByte
            }
        }
    }

    let upstream: Upstream
    let destination: Destination
    let clock: FirstTokenClock?
    /// Set if the node has to know whether the server has read the prompt.
    var prompt: SentPrompt?
    /// The `Authorization` value that was sent to a server.
    var authorization: String?
    /// A relay node may fail while the site behind it is up, so a request without a response is retried over other relays.
    var relaysLeft: Int8
    var needsFreshConnection = false
    /// Whether a server may have received the request.
    var wasSentToServer = false
    /// Whether the request was already sent again after a server's error.
    var isRetry = false
    /// Whether the peer's response reported a load that includes this request.
    var isLoadReported = false

    init(to upstream: Upstream, _ destination: Destination, clock: FirstTokenClock? = nil) {
        self.upstream = upstream
        self.destination = destination
        self.clock = clock
        relaysLeft = upstream.isRelayed ? 2 : 0
    }
}
