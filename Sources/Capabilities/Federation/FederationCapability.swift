import API
import APITypes
import Configuration
import Membership
import NodeCore
import OperatingSystem
import Routing
import Storage

/// The node's membership in its federation: invitations, joins, renewal of its certificate, and revocations.
package struct FederationCapability: Capability {
    package let node: NodeContext
    package let trustService: TrustService
    package let role: FederationRole
    private let reachability: Reachability
    private let meshPort: UInt16

    /// - Parameters:
    ///   - issuer: nil unless this node is a registration authority.
    ///   - meshURL: the mesh port as other nodes reach it.
    ///   - hostNames: returns this machine's names, and may block.
    package init(
        _ node: NodeContext, _ store: StatementStore, issuer: RegistrationAuthority?, recovery: Recovery, meshURL: String,
        meshPort: UInt16, hostNames: @escaping @Sendable () -> [String]
    ) throws(CommandFailure) {
        let environment = node.environment
        (self.node, self.meshPort) = (node, meshPort)
        trustService = TrustService(
            trust: node.trust, meshState: node.meshState, mesh: node.mesh, workers: environment.workers, store: store,
            issuer: issuer, ownNames: environment.configuration.hostNames, addressChange: environment.addressChange,
            recovery: recovery, audit: environment.audit, log: environment.log)
        reachability = Reachability(mesh: node.mesh, trustService: trustService)
        let (meshState, audit, log) = (node.meshState, environment.audit, environment.log)
        role = try FederationRole(
            environment.configuration, issuer: issuer, ledger: trustService.ledger, meshURL: meshURL,
            thread: environment.disk, log: log,
            mesh: { meshState.view.mesh }, answers: { [trustService] in await trustService.isPresent($0) },
            hostNames: hostNames,
            publish: { [trustService] in _ = await trustService.importStatements([$0], from: nil) },
            recordEvent: { kind, actor, subject, detail in
                audit.record(kind, actor: actor, subject: subject, detail: detail)
                let line = "\(kind.rawValue): \(subject), by \(actor): \(detail)"
                // Rate-limited, because unauthenticated clients can cause any number of refusals.
                if kind == .joinRefused { log.warnThrottled("join \(actor) \(detail)", line) } else { log.info(line) }
            })
    }

    package func register(in registry: inout Registry) {
        registerFederation(in: &registry)
        registerInvites(in: &registry)
        registry.peerRoutes += trustService.routes
        registry.metrics.append { await trustService.addMetrics(to: &$0) }
        registry.healthReports.append { $0.isUnreachable = reachability.isUnreachable }
        registry.healthReports.append { $0.revocation = trustService.ownRevocation }
        registry.problems.append { trustService.problems }
        registry.readinessChecks.append { trustService.ownRevocation.map { "this node was revoked: \($0)" } }
    }

    /// Starts gossip too: the node's first record needs what its certificate says.
    package func start() {
        mesh.start(trustService.describe)
        trustService.start()
        reachability.start(on: workers[0], port: meshPort)
    }
}
