import Base
import FoundationEssentials
import Gossip
import Routing
import Transport

/// Finds out whether other nodes can call this one. Gossip alone hides a closed firewall: it works over this node's own calls.
final class Reachability: Sendable {
    static let advice = "give the network team the output of meshnode doctor --firewall, or name carriers (docs/network.md)"
    private static let retryNanoseconds: UInt64 = 60_000_000_000

    private let mesh: MeshShell
    private let keeper: TrustKeeper
    private let hasFailed = Locked(false)

    init(mesh: MeshShell, keeper: TrustKeeper) {
        self.mesh = mesh
        self.keeper = keeper
    }

    /// Whether peers have tried to call this node, and none has got through.
    var isUnreachable: Bool { hasFailed.withLock { $0 } }

    /// Offers this node's models to others as soon as a peer or carrier has reached it.
    func start(on worker: Worker, port: UInt16) {
        worker.spawn { context in await self.watch(context.loop, port: port) }
    }

    private func watch(_ loop: Loop, port: UInt16) async {
        let alarm = Alarm(loop: loop)
        var askAt: UInt64?
        while !isReached {
            let now = loop.now
            // Most peers call by themselves at once.
            askAt = peers.isEmpty ? nil : askAt ?? now + 200_000_000
            if let due = askAt, now >= due {
                askAt = now + Self.retryNanoseconds
                Task { await self.askPeers(port: port) }
            }
            let isStarting = now &- keeper.startedAt < Self.retryNanoseconds
            await alarm.sleep(nanoseconds: isStarting ? 50_000_000 : 1_000_000_000)
        }
        if hasFailed.withLock({ exchange(&$0, with: false) }) { keeper.log.info("other nodes reach this one now") }
        await mesh.offerModels()
    }

    private var isReached: Bool {
        keeper.trust.gate.wasCalled(byOtherThan: keeper.me)
            || keeper.router.view.mesh[keeper.me]?.identity?.via?.isEmpty == false
    }

    private var peers: [NodeView] { keeper.router.view.mesh.nodes.filter { $0.id != keeper.me && $0.state == .alive } }

    private func askPeers(port: UInt16) async {
        for peer in peers.shuffled().prefix(3) where !isReached {
            guard let address = peer.identity?.mesh,
                let answer = try? await mesh.post(
                    MeshPort.dialBackPath, to: peer.id, at: address, body: Array(#"{"port":\#(port)}"#.utf8), limit: 4096,
                    seconds: 10),
                let said = try? JSONDecoder().decode(MeshPort.DialBackAnswer.self, from: Data(answer.body)), !isReached
            else { continue }
            hasFailed.withLock { $0 = true }
            keeper.log.warnSeldom(
                "unreachable",
                "other nodes cannot reach this one, so they are not offered its models: \(Self.advice); peer=\(peer.id) address=\(Quoting.cut(said.dialled))"
            )
        }
    }
}
