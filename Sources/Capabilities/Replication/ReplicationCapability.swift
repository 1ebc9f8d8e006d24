import API
import APITypes
import Base
import CLinux
import Configuration
import Gossip
import LocalModels
import NodeCore
import OperatingSystem
import Routing

/// What a load balancer and an operator see of a site's replicas. The capabilities share their own state, through `Replicas`.
package struct ReplicationCapability: Capability {
    /// How long a replica that is to stop goes on as before, so that a load balancer's checks can take it out.
    private static let noticeSeconds = 5.0

    package let node: NodeContext

    package init(_ node: NodeContext) {
        self.node = node
        api.replicas?.visits.settings.replace(with: ComparedSettings.digests(of: configuration))
    }

    /// Whether the node may serve clients: it is no replica, or has what the others that it reaches have.
    package var hasCaughtUp: Bool { api.replicas?.visits.hasCaughtUp ?? true }

    package func register(in registry: inout Registry) {
        registry.metrics.append(addMetrics)
        guard let replicas = api.replicas else { return }
        registry.readinessChecks.append { replicas.isLeaving.isRaised ? "this node is about to stop" : nil }
        registry.problems.append {
            let members = replicas.members.withLock { $0 }
            return ReplicaProblems(members, ownSettings: replicas.visits.settings.current, now: mesh_monotonic_ns()).all
        }
    }

    private func addMetrics(to page: inout MetricsPage) {
        let members = api.replicas?.members.withLock { $0.byNode } ?? [:]
        page.family(.gauge, "meshnode_replica_up", "Whether another replica of this site answers.") { series in
            for (node, member) in members.sorted(by: { $0.key < $1.key }) {
                series.add(["replica": node.node], member.isPresent ? 1 : 0)
            }
        }
    }

    package func prepareReload(_ next: NodeConfiguration) -> () -> Void {
        { api.replicas?.visits.settings.replace(with: ComparedSettings.digests(of: next)) }
    }

    /// Makes the readiness route say that the node is about to stop.
    ///
    /// - Returns: for how many seconds the node is to go on serving.
    package func announceStop() -> Double {
        guard let replicas = api.replicas else { return 0 }
        replicas.isLeaving.raise()
        let seconds = min(Self.noticeSeconds, configuration.timeouts.drainSeconds / 2)
        log.info("about to stop: no longer ready, and still serving; seconds=\(seconds)")
        return seconds
    }
}
