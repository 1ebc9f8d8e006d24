import Base
import Configuration
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Routing
import Storage
import Transport
import Trust

/// A node's role in enrolment: either a registration authority, or a node that refers to one.
package struct FederationRole: Sendable {
    package let enrolment: any Enrolment
    /// Nil if this node is not a registration authority.
    let registrar: Registrar?

    /// - Parameters:
    ///   - issuer: makes the node a registration authority, unless nil.
    ///   - mesh: the mesh as this node sees it.
    ///   - meshURL: this node's advertised mesh port.
    ///   - publish: distributes a statement signed here to all nodes.
    /// - Throws: exit code 1 if the invitation database cannot be used.
    init(
        _ configuration: NodeConfiguration, issuer: RegistrationAuthority?, ledger: TrustLedger, meshURL: String,
        thread: StorageThread, log: Logger,
        mesh: @escaping @Sendable () -> MeshView, answers: @escaping @Sendable (NodeID) async -> Bool,
        hostNames: @escaping @Sendable () -> [String], publish: @escaping @Sendable ([UInt8]) async -> Void,
        recordEvent: @escaping FederationEventRecorder
    ) throws(CommandFailure) {
        guard let issuer else {
            enrolment = AuthorityReferral(known: { Self.authorities(in: mesh()) }, recordEvent: recordEvent)
            registrar = nil
            return
        }
        let path = configuration.stateDirectory + "/federation.db"
        let (store, damagedFile) = try orFail { try InviteStore.open(path, thread: thread, now: PeerGate.now) }
        if let damagedFile {
            log.error("\(path) was damaged and is now \(damagedFile); open invitations must be created again")
        }
        let address = HostAndPort(meshURL: meshURL)?.description ?? meshURL
        let registrar = Registrar(
            me: NodeID(site: configuration.site, node: configuration.node), authority: issuer, ledger: ledger, store: store,
            address: address, mesh: mesh, answers: answers, hostNames: hostNames, publish: publish, recordEvent: recordEvent)
        enrolment = registrar
        self.registrar = registrar
        if let certificate = issuer.issuer?.certificate {
            log.info("registration authority: its issuer is valid until \(Timestamp.text(seconds: certificate.notAfter))")
        }
    }

    /// The live nodes that advertise that they accept joins, with their addresses.
    private static func authorities(in mesh: MeshView) -> [String] {
        mesh.nodes.compactMap { node in
            guard node.identity?.issues == true, node.state == .alive, let url = node.identity?.mesh else { return nil }
            return "\(node.id) at \(HostAndPort(meshURL: url)?.description ?? url)"
        }
    }
}

/// Rejects joins at a node that is not a registration authority, and refers to those that are.
struct AuthorityReferral: Enrolment {
    /// The mesh addresses of the known registration authorities.
    let known: @Sendable () -> [String]
    let recordEvent: FederationEventRecorder

    func bundle() async -> EnrolmentResponse { refusal() }

    func join(_ body: [UInt8], from address: SocketAddress?) async -> EnrolmentResponse {
        recordEvent(.joinRefused, address?.host ?? "unknown", "unknown", "this node is not a registration authority")
        return refusal()
    }

    private func refusal() -> EnrolmentResponse {
        let refusal = JoinRefusal.notAnAuthority(others: known())
        return .refusal(refusal.code.status, refusal.code.text, refusal.message)
    }
}

/// Records a federation event in the audit log and the node's log.
typealias FederationEventRecorder =
    @Sendable (_ kind: AuditKind, _ actor: String, _ subject: String, _ detail: String) -> Void
