import Base
import Configuration
import Gossip
import LocalModels
import Membership
import NodeCore
import OperatingSystem
import Routing
import Storage
import Transport
import Trust

/// How a node talks to its federation when mutual TLS cannot work: its certificate has expired, or its clock is far off.
///
/// It connects like a joining node, without a certificate, and signs its message with its key. The message contains no secret and the response is
/// verified like any certificate, so neither side has to trust the connection.
package struct Recovery: Sendable {
    private static let messageType = "meshnode-recovery+jws"

    private struct Message: Codable {
        /// The sender's certificate and its issuers.
        var certificates: [String]
        /// The sender's clock, in seconds since 1970.
        var at: Int64
        /// A PKCS #10 request in base64; nil to only compare clocks.
        var request: String?
        /// The URL of the sender's mesh port, which may be new to the receiver.
        var address: String?
    }

    struct Response: Codable {
        /// The responding node's clock.
        var at: Int64
        var certificates: [String]?
        /// The current trust bundle, which the new certificate may depend on.
        var bundle: String?
        var refusal: String?
        /// From a node that is no registration authority: the URL of the mesh port of one.
        var authority: String?
    }

    /// The refusal of a revoked node, which may have been down or cut off when its revocation spread.
    private struct Revoked: Codable {
        var error: [String: String]
        var revocation: String
    }

    /// Mesh ports to contact: seeds, relays, and the nodes known before this start.
    let addresses: [HostAndPort]
    package let dialPath: @Sendable (String) -> DialPath
    let renewalDays: Int
    package let stateDirectory: String

    package init(
        _ configuration: NodeConfiguration, remembered: [String], dialPath: @escaping @Sendable (String) -> DialPath
    ) {
        let known =
            configuration.seeds + (configuration.outbound?.carriers ?? [])
            + remembered.compactMap { HostAndPort(meshURL: $0) ?? HostAndPort($0) }
        var visited: Set<String> = []
        addresses = known.filter { visited.insert($0.description).inserted }
        self.dialPath = dialPath
        renewalDays = configuration.trust.renewAfterExpiryDays
        stateDirectory = configuration.stateDirectory
    }

    /// The commands that rejoin a node whose certificate no authority renews.
    package static func advice(site: String, certificateFile: String) -> String {
        let folder = certificateFile[..<(certificateFile.lastIndex(of: "/") ?? certificateFile.endIndex)]
        return
            "with a new invitation (meshnode federation invite \(site) --add-nodes), run: meshnode federation join - --directory \(shellWord(String(folder)))"
    }

    /// Sends this node's message to one address.
    func send(
        to address: HostAndPort, as identity: IdentityFiles.Identity, at ownAddress: String?, request: CertificateRequest?,
        on worker: Worker
    )
        async -> Result<Response, RenewalFailure>
    {
        let message = Message(
            certificates: EncodedCertificates.encode([identity.certificate] + identity.issuers), at: PeerGate.now,
            request: request.map { Base64.encode($0.der) }, address: ownAddress)
        return await worker.run { context in
            do {
                let token = try JWS.sign(
                    payload: JoinJSON.encode(message), type: Self.messageType, key: identity.key,
                    keyID: Digest.hex(identity.certificate.thumbprint))
                let response = try await context.pool.request(
                    Upstream(target: address, tls: try .enrolment(), dialPath: dialPath(address.host)), method: "POST",
                    target: EnrolmentRoutes.recoveryPath.description, body: token, limit: EnrolmentRoutes.maxResponseBytes,
                    deadline: context.loop.now &+ 10_000_000_000)
                if response.status == 200, let decoded = JSONCoding.decode(Response.self, response.body) {
                    return .success(decoded)
                }
                let reason =
                    response.status == 404
                    ? "its version cannot renew expired certificates" : ErrorBody.message(response.body)
                return .failure(
                    RenewalFailure(
                        description: "\(address): \(Quoting.cut(reason ?? "status \(response.status)", scalars: 300))",
                        revocation: JSONCoding.decode(Revoked.self, response.body)?.revocation)
                )
            } catch { return .failure(RenewalFailure(description: "\(address): \(error)")) }
        }
    }

    /// Handles another node's message.
    package func handle(_ token: [UInt8], _ trustService: TrustService) async -> EnrolmentResponse {
        let parsed = try? JWS.parse(token, maxBytes: EnrolmentRoutes.bodyBytes)
        if let parsed, parsed.type == DepartureNotice.messageType { return await trustService.answerDeparture(parsed) }
        guard let parsed, parsed.type == Self.messageType,
            let message = JSONCoding.decode(Message.self, parsed.payload),
            let chain = try? EncodedCertificates.decode(message.certificates, atMost: JoinResponse.maxCertificates),
            let leaf = chain.first, (try? JWS.verify(parsed, certificate: leaf)) != nil
        else { return .refusal(400, "bad_request", "the message is not signed by its certificate's key") }
        let (ledger, now) = (trustService.ledger, PeerGate.now)
        let node: NodeID
        do throws(PeerRefusal) {
            // Accept only the federation's own roots: a certificate from a site's authority must be renewed by that site.
            let verifier = PeerVerifier(federation: ledger.federation, roots: ledger.bundle.roots)
            let id = try verifier.verify(chain: chain, now: min(max(now, leaf.notBefore), leaf.notAfter - 1))
            if let refusal = ledger.refusal(of: id, leaf, now: now) { throw refusal }
            node = NodeID(site: id.site, node: id.node)
        } catch {
            trustService.audit.record(.refusal, actor: "unknown", subject: "late renewal", detail: "\(error)")
            guard case .revoked = error, let id = try? SPIFFEID(of: leaf),
                let statement = trustService.statement(revoking: NodeID(site: id.site, node: id.node), leaf)
            else { return .refusal(403, "not_trusted", "\(error)") }
            let body = Revoked(
                error: ["code": "not_trusted", "message": "\(error)"], revocation: String(decoding: statement, as: UTF8.self)
            )
            return EnrolmentResponse(status: 403, body: JoinJSON.encode(body))
        }
        trustService.trust.clocks.note(node, aheadSeconds: Double(message.at) - Double(now))
        if now < leaf.notAfter, let address = message.address.flatMap({ HostAndPort(meshURL: $0) }) {
            await trustService.learn(address, of: node)
        }
        var response = Response(at: now)
        if trustService.issuer == nil { response.authority = trustService.liveAuthorities.randomElement()?.identity?.mesh }
        do {
            if let request = message.request {
                response.certificates = EncodedCertificates.encode(try await renew(leaf, of: node, request, trustService))
                let bundle = ledger.held.first(where: \.isBundle)
                response.bundle = bundle.map { String(decoding: $0.token, as: UTF8.self) }
            }
        } catch {
            response.refusal = "\(error)"
            trustService.noteRefusal("\(error)", of: node, leaf)
        }
        return EnrolmentResponse(body: JoinJSON.encode(response))
    }

    private func renew(_ leaf: Certificate, of node: NodeID, _ request: String, _ trustService: TrustService) async throws
        -> [Certificate]
    {
        func require(_ condition: Bool, _ message: String) throws {
            if !condition { throw RenewalFailure(description: message) }
        }
        guard let issuer = trustService.issuer?.issuer else {
            throw RenewalFailure(description: "it is not a registration authority")
        }
        let expiredSeconds = PeerGate.now - leaf.notAfter
        try require(expiredSeconds >= 0, "the certificate has not expired by the authority's clock: check both clocks")
        try require(expiredSeconds < renewalDays * 86_400, "\(FinalRefusal.tooOld.rawValue) \(renewalDays) days ago")
        let others = trustService.otherAuthorities.names
        try require(
            others.isEmpty || trustService.agreesWithPeer,
            "the authority has not learned what \(others.listed) may have revoked: start that node, or revoke it if it is gone"
        )
        try require(trustService.hasReceivedRevocations, "the authority has just started")
        try MeshTrust.admit(node, trustService.meshState.blocks)
        // An old key, perhaps from a backup, must not take over the name of a node that has a newer one.
        let newest = trustService.meshState.view.mesh[node]?.identity.flatMap { PeerGate.decode($0.certificate) }
        try require(newest?.notAfter ?? 0 <= leaf.notAfter, "\(node) \(FinalRefusal.superseded.rawValue)")
        try require(trustService.renewals.allow(node, now: monotonicNanoseconds()), "\(node) renews too often")
        // Release ce80511 let revocations expire with the certificate. The audit log still has them.
        // The entry of a takeover is as old as the certificate that it gave, and the ledger has that revocation.
        let latest = trustService.ledger.revocation(site: node.site, node: node.node, notBefore: .min, now: PeerGate.now)
        let wasTakenOver = latest?.reason == Revocation.replacementReason
        for subject in ["revocation/\(node.site)"] + (wasTakenOver ? [] : ["revocation/\(node)"]) {
            let found = await onThread {
                Result {
                    try AuditFiles.contain(.revocation, about: subject, sinceSeconds: leaf.notBefore, in: stateDirectory)
                }
            }
            guard case .success(let isRevoked) = found else {
                throw RenewalFailure(description: "the authority cannot read its audit log")
            }
            try require(!isRevoked, "\(node) was revoked")
        }
        try require(
            trustService.ledger.revocation(site: node.site, node: node.node, notBefore: leaf.notBefore, now: PeerGate.now)
                == nil,
            "\(node) was revoked")
        return try trustService.issue(CertificateRequest(base64: request), like: leaf, of: node, by: issuer)
    }
}
