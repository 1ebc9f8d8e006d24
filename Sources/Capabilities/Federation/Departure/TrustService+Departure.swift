import API
import APITypes
import Base
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Routing
import Storage
import Trust

/// Revokes a member that asks for it with a `DepartureNotice`.
extension TrustService {
    /// The same notice may arrive again, also after its node has joined anew. It then changes nothing.
    func answerDeparture(_ signed: JWS.Parsed) async -> EnrolmentResponse {
        do throws(APIError) {
            guard let message = JSONCoding.decode(DepartureNotice.Message.self, signed.payload),
                let chain = try? EncodedCertificates.decode(message.certificates, atMost: JoinResponse.maxCertificates),
                let leaf = chain.first, (try? JWS.verify(signed, certificate: leaf)) != nil
            else { throw Self.distrust("the notice is not signed by its certificate's key") }
            let node = try member(certifiedBy: chain)
            if statement(revoking: node, leaf) == nil {
                try checkIsCurrent(leaf, of: node)
                let token = if let own = message.revocation { Array(own.utf8) } else { try signDeparture(of: node, leaf) }
                _ = await importStatements([token], from: node)
            }
            guard let token = statement(revoking: node, leaf) else { throw Self.distrust("the revocation is not valid") }
            return EnrolmentResponse(
                body: JoinJSON.encode(DepartureNotice.Response(revocation: String(decoding: token, as: UTF8.self))))
        } catch {
            log.debug("a notice of departure is refused: reason=\(error.message)")
            return .refusal(error.status, "not_revoked", error.message)
        }
    }

    private static func distrust(_ reason: String) -> APIError { APIError(403, code: "not_trusted", reason) }

    /// The certificate may have expired, or be revoked.
    private func member(certifiedBy chain: [Certificate]) throws(APIError) -> NodeID {
        do throws(PeerRefusal) {
            let verifier = PeerVerifier(federation: ledger.federation, bundle: ledger.bundle)
            let id = try verifier.verify(chain: chain, now: min(PeerGate.now, chain[0].notAfter - 1))
            return NodeID(site: id.site, node: id.node)
        } catch { throw Self.distrust("\(error)") }
    }

    /// An old key, perhaps from a backup, must not end the membership of a node that has a newer one.
    private func checkIsCurrent(_ leaf: Certificate, of node: NodeID) throws(APIError) {
        guard node != me else { throw Self.distrust("it is this node") }
        guard PeerGate.now - leaf.notAfter < recovery.renewalDays * 86_400 else {
            throw Self.distrust("the certificate expired more than \(recovery.renewalDays) days ago")
        }
        let known = meshState.view.mesh[node]?.identity.flatMap { PeerGate.decode($0.certificate) }
        if let known, known.thumbprint != leaf.thumbprint, known.notAfter >= leaf.notAfter {
            throw Self.distrust("\(node) has a newer certificate")
        }
    }

    private func signDeparture(of node: NodeID, _ leaf: Certificate) throws(APIError) -> [UInt8] {
        guard let issuer = issuer?.issuer else {
            throw APIError(409, code: "no_authority", "it is not a registration authority")
        }
        let members = meshState.view.mesh.nodes.map(\.id).filter { $0.federation == nil }
        let revocation = Revocation(departureOf: node, certificate: leaf, among: members, ledger: ledger)
        // A site with its own authority could fill the ledger with the revocations of nodes that it makes up.
        let earlier = Self.revocations(ledger.held.map(\.statement)).count { $0.site == node.site && $0.node != nil }
        guard revocation.node == nil || earlier < max(ledger.admission(of: node.site)?.nodes ?? 0, Self.maxDeparturesPerSite)
        else {
            throw APIError(409, code: "too_many", "\(earlier) nodes of \(node.site) are revoked already")
        }
        do throws(TrustError) {
            return try issuer.sign(
                .revocation(revocation), now: PeerGate.now, previous: ledger.highestSerial(about: node.site))
        } catch { throw APIError(503, type: "server_error", code: "authority_unavailable", error.message) }
    }

    /// For a site that was admitted with fewer nodes than this.
    private static let maxDeparturesPerSite = 16

    nonisolated func statement(revoking node: NodeID, _ leaf: Certificate) -> [UInt8]? {
        guard
            let revocation = ledger.revocation(
                site: node.site, node: node.node, notBefore: leaf.notBefore, now: PeerGate.now)
        else { return nil }
        return ledger.held.first { $0.statement.body == .revocation(revocation) }?.token
    }
}
