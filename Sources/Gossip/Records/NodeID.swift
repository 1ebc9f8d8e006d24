/// A node's name: the site it belongs to and its own name there. Both match `[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?`.
///
/// It is one word, a reference to immutable names. Requests and records copy and compare IDs often, and seldom need their text.
public struct NodeID: Hashable, Comparable, Sendable, CustomStringConvertible {
    private final class Names: Sendable {
        let federation: String?
        let site: String
        let node: String
        let hash: Int

        init(federation: String?, site: String, node: String) {
            (self.federation, self.site, self.node) = (federation, site, node)
            var hasher = Hasher()
            hasher.combine(federation)
            hasher.combine(site)
            hasher.combine(node)
            hash = hasher.finalize()
        }
    }

    private let names: Names

    public init(federation: String? = nil, site: String, node: String) {
        names = Names(federation: federation, site: site, node: node)
    }

    /// Parses `site/node` as a node of this federation.
    public init?(_ text: String) {
        let parts = text.split(separator: "/", omittingEmptySubsequences: false)
        guard parts.count == 2, !parts.contains(where: \.isEmpty), !text.contains(":") else { return nil }
        self.init(site: String(parts[0]), node: String(parts[1]))
    }

    /// The node's federation; nil for our own. Other federations are identified only by a link's certificates, so this is never decoded.
    public var federation: String? { names.federation }
    public var site: String { names.site }
    public var node: String { names.node }

    /// The site's name as used by people and requests: `FEDERATION:SITE` for a site of another federation.
    public var siteName: String { federation.map { "\($0):\(site)" } ?? site }

    public var description: String { "\(siteName)/\(node)" }

    public static func == (a: NodeID, b: NodeID) -> Bool {
        a.names === b.names
            || a.names.hash == b.names.hash && a.site == b.site && a.node == b.node && a.federation == b.federation
    }

    /// A hash that costs nothing to get. Like `hashValue`, it differs from run to run.
    public var digest: Int { names.hash }

    public func hash(into hasher: inout Hasher) { hasher.combine(names.hash) }

    public static func < (a: NodeID, b: NodeID) -> Bool {
        a.names !== b.names && (a.federation ?? "", a.site, a.node) < (b.federation ?? "", b.site, b.node)
    }
}

extension NodeID: Codable {
    private enum CodingKeys: String, CodingKey {
        case site, node
    }

    public init(from decoder: any Decoder) throws {
        let fields = try decoder.container(keyedBy: CodingKeys.self)
        self.init(site: try fields.decode(String.self, forKey: .site), node: try fields.decode(String.self, forKey: .node))
    }

    public func encode(to encoder: any Encoder) throws {
        var fields = encoder.container(keyedBy: CodingKeys.self)
        try fields.encode(site, forKey: .site)
        try fields.encode(node, forKey: .node)
    }
}
