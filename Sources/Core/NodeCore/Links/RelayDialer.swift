import Base
import Gossip
import Routing
import Synchronization
import Transport

/// Dials an outbound-only node through its relay nodes, trying each in turn until one has a reverse connection to it.
package final class RelayDialer: StreamDialer {
    package struct RelayNode: Sendable {
        package let node: NodeID
        /// The relay's mesh port.
        package let upstream: Upstream

        package init(node: NodeID, upstream: Upstream) {
            self.node = node
            self.upstream = upstream
        }
    }

    private let target: NodeID
    private let me: NodeID
    /// Set if this node is itself a relay.
    private let broker: RelayBroker?
    private let relays: Locked<[RelayNode]>
    private let turn = Atomic<Int>(0)

    /// Connect timeout for one relay.
    private static let tryNanoseconds: UInt64 = 4_000_000_000
    /// Connect timeout for all relays together.
    package static let connectNanoseconds: UInt64 = 12_000_000_000

    package init(to target: NodeID, me: NodeID, relays: [RelayNode], broker: RelayBroker?) {
        self.target = target
        self.me = me
        self.broker = broker
        self.relays = Locked(relays)
    }

    /// Updates the relays to those that the target last announced. Existing connections are not affected.
    package func setRelays(_ relays: [RelayNode]) { self.relays.withLock { $0 = relays } }

    private func rotatedRelays() -> [RelayNode] {
        let all = relays.withLock { $0 }
        guard !all.isEmpty else { return [] }
        let first = Int(truncatingIfNeeded: UInt(bitPattern: turn.add(1, ordering: .relaxed).oldValue) % UInt(all.count))
        return Array(all[first...] + all[..<first])
    }

    package func dial(with dialer: Dialer, isForRequest: Bool, deadline: UInt64) async throws(TransportError) -> Stream {
        var reasons: [String] = []
        for relay in rotatedRelays() {
            let limit = min(deadline, dialer.loop.now &+ Self.tryNanoseconds)
            do throws(TransportError) {
                return try await dial(over: relay, dialer, isForRequest: isForRequest, deadline: limit)
            } catch {
                if dialer.loop.now >= deadline { throw error }
                reasons.append("\(relay.node): \(error.message)")
            }
        }
        guard !reasons.isEmpty else {
            throw TransportError(.connectionLost, "\(target) accepts no inbound connections, and no carrier is known for it")
        }
        throw TransportError(.connectionLost, "no carrier reaches \(target): \(reasons.joined(separator: "; "))")
    }

    private func dial(
        over relay: RelayNode, _ dialer: Dialer, isForRequest: Bool, deadline: UInt64
    ) async throws(TransportError) -> Stream {
        if relay.node == me {
            guard let broker,
                let stream = await broker.takeOrWait(target, on: dialer.loop, isWanted: { true })?.stream(on: dialer.loop)
            else {
                throw TransportError(.connectionLost, "it has no reverse connection to this node")
            }
            return stream
        }
        return try await dialer.switched(
            over: relay.upstream, target: MeshWire.relayPath.description,
            fields: [(MeshWire.targetField, target.description)], isForRequest: isForRequest, deadline: deadline,
            checkPeer: { (stream) throws(TransportError) in try stream.checkPeer(is: relay.node) })
    }
}
