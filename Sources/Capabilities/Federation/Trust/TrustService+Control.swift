import API
import APITypes
import Base
import Configuration
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Routing
import Trust

/// Handlers for the API and the mesh port.
extension TrustService {
    /// This service's routes on the mesh port.
    nonisolated var routes: [MeshRoute] {
        [
            MeshRoute(StatementExchange.path, bodyLimit: StatementExchange.maxMessageBytes) { call in
                guard let message = StatementExchange.decode(call.body) else {
                    return .refusal(400, "bad_statements", "the body is not a valid statement exchange")
                }
                return MeshResponse(200, "application/json", await self.reply(to: message, from: call.peer).encode())
            },
            MeshRoute(Renewal.path, bodyLimit: Renewal.maxRequestBytes) { await self.certify($0) },
        ]
    }

    func submitStatements(_ tokens: [[UInt8]]) async throws(APIError) -> Int {
        let result = await importStatements(tokens, from: nil)
        if let refusal = result.refusals.first {
            throw APIError(
                400, code: "statement_\(refusal.rawValue)",
                "\(result.refusals.count) of \(tokens.count) statements are refused: \(refusal.rawValue)")
        }
        return result.newStatements.count
    }

    func revoke(site: String, node: String?, reason: String) async throws(APIError) {
        guard let issuer = issuer?.issuer else {
            let others = meshState.view.mesh.nodes.filter { $0.identity?.issues == true }.compactMap { $0.identity?.api }
            let hint = others.isEmpty ? "" : "; these are: \(others.joined(separator: ", "))"
            throw APIError(409, code: "no_authority", "this node is not a registration authority\(hint)")
        }
        guard site != me.site || node != nil && node != me.node else {
            throw APIError(
                409, code: "own_place",
                "a registration authority does not revoke itself; sign it with the federation's own key (--directory)")
        }
        let now = PeerGate.now
        let revocation = Revocation(
            site: site, node: node, revokedAt: UInt64(now), expires: UInt64(expiry(of: site, node, now)), reason: reason)
        let token: [UInt8]
        do throws(TrustError) {
            // A revocation must outrank the preceding admission.
            token = try issuer.sign(.revocation(revocation), now: now, previous: ledger.highestSerial(about: site))
        } catch { throw APIError(400, code: "invalid_revocation", "\(error)") }
        _ = try await submitStatements([token])
    }

    private func expiry(of site: String, _ node: String?, _ now: Int64) -> Int64 {
        let known = meshState.view.mesh.nodes.filter { $0.id.site == site && (node == nil || $0.id.node == node) }
        return Self.expiry(of: known.compactMap(\.identity), now: now)
    }

    /// The last time at which a revoked certificate could still be renewed. Its lifetime is taken as the longest that an issuer grants, or longer
    /// if a known certificate lasts longer. Uses the certificates themselves, because the expiry that nodes advertise could be any number.
    static func expiry(of identities: [Identity], now: Int64) -> Int64 {
        let known = identities.compactMap { PeerGate.decode($0.certificate)?.notAfter }
        return Revocation.expiry(ofCertificatesUntil: known.max() ?? 0, now: now)
    }

    func renewCertificate() async throws(APIError) -> RenewalResponse {
        guard !renewal.isInFlight else {
            throw APIError(409, code: "renewal_under_way", "the certificate is already being renewed")
        }
        renewal.isInFlight = true
        defer { renewal.isInFlight = false }
        do throws(RenewalFailure) {
            let authority = try await renew()
            return RenewalResponse(issuedBy: authority, expires: trust.current.certificate.notAfter)
        } catch {
            throw APIError(503, type: "server_error", code: "not_renewed", "the certificate could not be renewed: \(error)")
        }
    }
}

/// Reports this node's view of the federation, for people and for commands.
extension TrustService {
    /// `GET /mesh/federation`.
    func describeFederation() -> FederationResponse {
        var local = FederationResponse.LocalNode(me)
        local.revoked = ownRevocation
        local.issuer = issuer?.issuer.map { Digest.hex($0.certificate.thumbprint) }
        local.renewals = renewal.renewals
        local.failedRenewals = renewal.failures
        let members = meshState.view.mesh.nodes.map { node in
            let proof = node.identity.flatMap { trust.gate.proof(of: $0) }
            return FederationResponse.Member(node, root: proof.map { Digest.hex($0.root) })
        }
        return FederationResponse(federation: trust.federation, local: local, ledger: ledger, members: members)
    }

    /// Adds metrics on this node's certificate and the federation's trust state.
    func addMetrics(to page: inout MetricsPage) {
        page.gauge(
            "meshnode_certificate_expires_timestamp_seconds", "Expiry of this node's certificate, seconds since 1970.",
            trust.current.certificate.notAfter)
        page.gauge("meshnode_trust_bundle_serial", "Serial of the active trust bundle.", ledger.bundle.serial)
        page.gauge("meshnode_trust_statements", "Stored statements from the federation's founder.", ledger.held.count)
        page.gauge("meshnode_revoked", "1 if this node was revoked.", ownRevocation == nil ? 0 : 1)
        page.counter("meshnode_certificate_renewals_total", "Renewals of this node's certificate.", renewal.renewals)
        page.gauge(
            "meshnode_certificate_renewal_failures", "Failed renewal attempts since the last renewal.", renewal.failures)
        page.family(
            .gauge, "meshnode_peer_certificate_expires_timestamp_seconds",
            "Expiry of another node's certificate, seconds since 1970.", beyond: .minimum
        ) { series in
            for node in meshState.view.mesh.nodes where node.id != me {
                guard let identity = node.identity else { continue }
                series.add(["site": node.id.site, "node": node.id.node], identity.certificateExpires)
            }
        }
    }
}
