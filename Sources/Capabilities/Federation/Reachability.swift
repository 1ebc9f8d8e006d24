import API
import APITypes
import Base
import Configuration
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Routing
import Transport

/// Determines whether other nodes can connect to this one. Gossip alone hides a closed firewall, because it also works over this node's outbound
/// connections.
final class Reachability: Sendable {
    private static let retryNanoseconds: UInt64 = 60_000_000_000

    private let mesh: MeshShell
    private let trustService: TrustService
    private let hasFailed = Locked(false)

    init(mesh: MeshShell, trustService: TrustService) {
        self.mesh = mesh
        self.trustService = trustService
    }

    /// Whether peers have tried to connect to this node and none has succeeded.
    var isUnreachable: Bool { hasFailed.withLock { $0 } }

    /// Offers this node's models to others as soon as a peer or relay has reached it.
    func start(on worker: Worker, port: UInt16) {
        worker.spawn { context in await self.watch(context.loop, port: port) }
    }

    private func watch(_ loop: Loop, port: UInt16) async {
        let alarm = Alarm(loop: loop)
        var nextProbeAt: UInt64?
        while !isReached {
            let now = loop.now
            // Wait briefly before asking: most peers connect on their own right away.
            nextProbeAt = peers.isEmpty ? nil : nextProbeAt ?? now + 200_000_000
            if let due = nextProbeAt, now >= due {
                nextProbeAt = now + Self.retryNanoseconds
                Task { await self.requestDialBack(port: port) }
            }
            let isStarting = now &- trustService.startedAt < Self.retryNanoseconds
            await alarm.sleep(nanoseconds: isStarting ? 50_000_000 : 1_000_000_000)
        }
        if hasFailed.withLock({ exchange(&$0, with: false) }) { trustService.log.info("other nodes reach this one now") }
        await mesh.offerModels()
    }

    private var isReached: Bool {
        trustService.trust.gate.wasCalled(byOtherThan: trustService.me)
            || trustService.meshState.view.mesh[trustService.me]?.identity?.via?.isEmpty == false
    }

    private var peers: [NodeView] {
        trustService.meshState.view.mesh.nodes.filter { $0.id != trustService.me && $0.state == .alive }
    }

    private func requestDialBack(port: UInt16) async {
        for peer in peers.shuffled().prefix(3) where !isReached {
            guard let address = peer.identity?.mesh,
                let response = try? await mesh.post(
                    MeshWire.dialBackPath, to: peer.id, at: address, body: Array(#"{"port":\#(port)}"#.utf8), limit: 4096,
                    seconds: 10),
                let dialBack = JSONCoding.decode(MeshPort.DialBackResponse.self, response.body), !isReached
            else { continue }
            hasFailed.withLock { $0 = true }
            trustService.log.warnThrottled(
                "unreachable",
                "other nodes cannot reach this one, so they are not offered its models: \(NodeHealth.adviceIfUnreachable); peer=\(peer.id) address=\(Quoting.cut(dialBack.dialled))"
            )
        }
    }
}
