import Configuration
import Gossip
import OperatingSystem
import Routing
import Transport

/// Creates the upstreams for other nodes' mesh ports: direct, through the proxy, or through relays.
package struct MeshLinks: Sendable {
    package let me: NodeID
    package let tls: TLSSource
    /// The outbound proxy, if one is configured.
    package let proxy: HTTPProxy?
    /// This node's relay state, or nil if it is not a relay.
    package let broker: RelayBroker?
    let handshakes: HandshakeCounters
    let metrics: LinkMetrics
    /// Keep-alive interval of a link, in nanoseconds.
    package let keepAlive: UInt64

    package init(_ configuration: NodeConfiguration, tls: TLSSource) throws(CommandFailure) {
        me = NodeID(site: configuration.site, node: configuration.node)
        self.tls = tls
        handshakes = HandshakeCounters()
        proxy = try configuration.proxy?.httpProxy()
        let keepAlive = nanoseconds(configuration.timeouts.linkKeepAliveSeconds)
        self.keepAlive = keepAlive
        broker = configuration.carrier.map { carrier in
            RelayBroker(
                RelayNodeSettings(
                    parkedPerNode: carrier.parkedPerNode, splices: carrier.splices, idle: nanoseconds(carrier.idleSeconds),
                    keepAlive: keepAlive))
        }
        metrics = LinkMetrics(handshakes: handshakes, broker: broker)
    }

    /// - Parameter address: `host:port`, or a URL as in identity records. Anything else yields nil.
    package func upstream(at address: String) -> Upstream? {
        let bare = address.hasPrefix("https://") ? String(address.dropFirst(8)) : address
        return HostAndPort(bare.hasSuffix("/") ? String(bare.dropLast()) : bare).map { upstream(at: $0) }
    }

    package func upstream(at target: HostAndPort) -> Upstream {
        Upstream(
            target: target, securedBy: tls, settings: upstreamSettings, dialPath: dialPath(to: target.host),
            handshakes: handshakes)
    }

    /// How to reach a host: through the proxy if one covers it, otherwise directly.
    package func dialPath(to host: String) -> DialPath { proxy?.dialPath(to: host) ?? .direct }

    /// - Parameter known: the node's previous upstream. It is reused, with its connections, if the node is still reached through relays.
    package func upstream(to place: MeshLocation, known: Upstream? = nil) -> Upstream? {
        guard let locations = place.relays else { return upstream(at: place.address) }
        let relays = locations.compactMap { relay in
            upstream(at: relay.address).map { RelayDialer.RelayNode(node: relay.node, upstream: $0) }
        }
        if let known, case .over(let dialer) = known.dialPath, let relayDialer = dialer as? RelayDialer {
            relayDialer.setRelays(relays)
            return known
        }
        let dialPath = DialPath.over(RelayDialer(to: place.node, me: me, relays: relays, broker: broker))
        var settings = upstreamSettings
        settings.connectTimeout = RelayDialer.connectNanoseconds
        return Upstream(
            target: HostAndPort(host: "\(place.node.node).\(place.node.site)", port: 443), securedBy: tls,
            settings: settings,
            dialPath: dialPath, handshakes: handshakes)
    }

    private var upstreamSettings: Upstream.Settings {
        var settings = Upstream.Settings()
        settings.isKeptWarm = true
        // Must not exceed the shortest idle timeout of the proxies and firewalls in between.
        settings.idleLifetime = min(settings.idleLifetime, keepAlive * 2)
        return settings
    }

    var keepWarmPolicy: ConnectionPool.KeepWarmPolicy {
        var keepWarmPolicy = ConnectionPool.KeepWarmPolicy()
        keepWarmPolicy.pingAfter = keepAlive
        return keepWarmPolicy
    }
}

/// Caches one gossip upstream per address, because the pool keys its connections by upstream.
struct PeerUpstreams {
    private let links: MeshLinks
    private var byAddress: [String: Upstream] = [:]
    private var relayed: [NodeID: (place: MeshLocation, upstream: Upstream)] = [:]

    /// The cache limit, needed because addresses come from peers' records.
    private static let maxEntries = 8192

    init(_ links: MeshLinks) { self.links = links }

    /// - Parameter view: shows which nodes are reached through relays.
    /// - Returns: nil if the address is invalid.
    mutating func upstream(for contact: Contact, in view: RoutingView) -> Upstream? {
        if let node = contact.node, let place = view.mesh.place(of: node), place.relays != nil {
            return relayedUpstream(to: place)
        }
        if let known = byAddress[contact.address] { return known }
        guard let created = links.upstream(at: contact.address) else { return nil }
        if byAddress.count >= Self.maxEntries { byAddress.removeAll() }
        byAddress[contact.address] = created
        return created
    }

    private mutating func relayedUpstream(to place: MeshLocation) -> Upstream? {
        let known = relayed[place.node]
        if let known, known.place == place { return known.upstream }
        guard let created = links.upstream(to: place, known: known?.upstream) else { return nil }
        if relayed.count >= Self.maxEntries { relayed.removeAll() }
        relayed[place.node] = (place, created)
        return created
    }
}
