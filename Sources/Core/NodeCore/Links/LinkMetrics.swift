import Base
import Gossip
import Routing
import Synchronization
import Transport

/// Metrics of the links between nodes: handshakes, reverse connections and relayed traffic.
package final class LinkMetrics: Sendable {
    private let handshakes: HandshakeCounters
    private let broker: RelayBroker?
    private let reversePool = Locked<ReverseConnectionPool?>(nil)

    package init(handshakes: HandshakeCounters, broker: RelayBroker?) {
        self.handshakes = handshakes
        self.broker = broker
    }

    /// Adds the metrics of this node's reverse connections.
    package func watch(_ reversePool: ReverseConnectionPool) { self.reversePool.withLock { $0 = reversePool } }

    /// The idle reverse connections per relay if this node is outbound-only, otherwise nil.
    package var idleConnections: [(relay: HostAndPort, node: NodeID?, idleConnections: Int)]? {
        reversePool.withLock { $0 }?.figures()
    }

    package func add(to page: inout MetricsPage) {
        page.family(
            .counter, "meshnode_mesh_handshakes_total",
            "TLS handshakes with other nodes, by whether a request waited for them."
        ) {
            $0.add(["on": "request"], handshakes.onRequest.load(ordering: .relaxed))
            $0.add(["on": "background"], handshakes.inBackground.load(ordering: .relaxed))
        }
        if let broker { add(broker.figures(), to: &page) }
        guard let reversePool = reversePool.withLock({ $0 }) else { return }
        page.family(.gauge, "meshnode_parked", "Idle reverse connections to a carrier.") { series in
            for (relay, _, count) in reversePool.figures() { series.add(["carrier": "\(relay)"], count) }
        }
    }

    private func add(_ figures: RelayBroker.Figures, to page: inout MetricsPage) {
        page.family(.gauge, "meshnode_carrier_parked", "Idle reverse connections from outbound-only nodes.") { series in
            for (node, count) in figures.idleConnections { series.add(["node": "\(node)"], count) }
        }
        page.gauge("meshnode_carrier_splices_open", "Connections being relayed.", figures.splices)
        page.counter("meshnode_carrier_splices_total", "Connections relayed.", figures.totalSplices)
        page.counter("meshnode_carrier_bytes_total", "Bytes relayed for other nodes, in both directions.", figures.bytes)
        page.counter("meshnode_carrier_refused_total", "Rejected reverse connections and relay requests.", figures.refusals)
    }
}
