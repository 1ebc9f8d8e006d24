import Glibc

/// The names that both ends of a connection to a mesh port use.
public enum MeshWire {
    /// The gossip path on which a node of release 0.5 greets a seed.
    public static let gossipPath: StaticString = "/meshnode/v1/gossip"
    /// The usual gossip path. It uses minimal headers, and `204` for a bare `ack`.
    public static let shortGossipPath: StaticString = "/g"
    /// A placeholder `Host` for gossip. Certificates identify the nodes.
    public static let gossipHost: StaticString = "m"
    /// The path on which a peer reports what it submitted to our endpoints while we were down.
    public static let directUsesPath: StaticString = "/meshnode/v1/direct-uses"
    /// The path for testing a link and keeping it alive.
    public static let pingPath: StaticString = "/meshnode/v1/ping"
    /// The path for load probes. The request body is the model ID, and the response body is a `LoadReport`.
    static let loadPath: StaticString = "/meshnode/v1/load"
    /// The path at which a peer requests a model start for one of its users.
    public static let startPath: StaticString = "/meshnode/v1/start"
    /// The path for dial-back requests. The body, such as `{"port":8201}`, is used if the peer's record is unknown here.
    public static let dialBackPath: StaticString = "/meshnode/v1/dial-back"
    public static let reverseConnectionPath: StaticString = "/meshnode/v1/park"
    public static let relayPath: StaticString = "/meshnode/v1/carry"
    /// The header that names the caller's target as `site/node`.
    public static let targetField: StaticString = "Meshnode-Target"
    /// The meaning of those refusals whose own message does not say it.
    static func explanation(ofRefusal code: String?) -> String? {
        switch code {
        case "no_such_model": "it no longer offers the model"
        case "draining": "its node is draining"
        case "not_proven": "it no longer accepts this node's certificate"
        default: nil
        }
    }

    /// The value of `Meshnode-Refused` for a request over a quota.
    static let overQuota: StaticString = "over_quota"
    /// The same for a request that has left the queue, because another site has room.
    static let moved: StaticString = "moved"

    static func equal(_ path: UnsafeRawBufferPointer, _ text: StaticString) -> Bool {
        guard let bytes = path.baseAddress, path.count == text.utf8CodeUnitCount else { return false }
        return memcmp(bytes, text.utf8Start, path.count) == 0
    }
}
