import API
import APITypes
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

/// Admits nodes to the federation: creates invitations, and issues certificates to their holders.
final class Registrar: Enrolment {
    private let me: NodeID
    /// Holds the current issuer.
    let authority: RegistrationAuthority
    let ledger: TrustLedger
    private let store: InviteStore
    /// The mesh as this node sees it.
    let mesh: @Sendable () -> MeshView
    /// The address of this node's mesh port at its start, as `HOST:PORT`.
    private let initialAddress: String
    /// The same now: a reload can open the port to the network.
    private var address: String {
        mesh()[me]?.identity.flatMap { HostAndPort(meshURL: $0.mesh)?.description } ?? initialAddress
    }
    /// Whether a node is alive by what this one hears of it, or answers a call.
    private let answers: @Sendable (NodeID) async -> Bool
    /// This machine's host names, once they are looked up. No join waits for a name server.
    private let hostNames = Snapshot<[String]?>(nil)
    /// Distributes a statement signed here to all nodes.
    private let publish: @Sendable ([UInt8]) async -> Void
    private let recordEvent: FederationEventRecorder

    init(
        me: NodeID, authority: RegistrationAuthority, ledger: TrustLedger, store: InviteStore, address: String,
        mesh: @escaping @Sendable () -> MeshView, answers: @escaping @Sendable (NodeID) async -> Bool,
        hostNames: @escaping @Sendable () -> [String],
        publish: @escaping @Sendable ([UInt8]) async -> Void, recordEvent: @escaping FederationEventRecorder
    ) {
        self.me = me
        self.authority = authority
        self.ledger = ledger
        self.store = store
        initialAddress = address
        self.mesh = mesh
        self.answers = answers
        self.publish = publish
        self.recordEvent = recordEvent
        Task { [names = self.hostNames] in names.replace(with: await onThread(hostNames)) }
    }

    // MARK: Inviting

    func invite(_ request: InviteRequest, by caller: String) async throws(APIError) -> Invitation {
        let now = PeerGate.now
        let token = try token(for: request)
        try await checkSite(request, now: now)
        let domains = request.domains ?? ledger.admission(of: request.site)?.domains ?? []
        // Date the invitation after any revocation in the same second.
        let createdAt = max(now, lastRevocation(in: request.site).map { $0 + 1 } ?? now)
        let expiresAt = now + request.expiresInSeconds
        let created = Invitation(
            token: token.text, site: request.site, nodes: request.nodes, domains: domains,
            expiresAt: expiresAt, address: token.address)
        do throws(StorageError) {
            try await store.add(
                InviteStore.Invite(
                    digest: token.digest.bytes, site: request.site, nodes: request.nodes, domains: request.domains,
                    addsNodes: request.addsNodes, expiresAt: expiresAt, createdAt: createdAt, createdBy: caller))
        } catch {
            throw APIError(
                503, type: "server_error", code: "storage_unavailable",
                "the invitation could not be stored: \(error.message)")
        }
        recordEvent(
            .invite, caller, request.site,
            "\(request.nodes) node\(request.nodes == 1 ? "" : "s"), until \(created.expiresAt), domains: "
                + (domains.isEmpty ? "none" : domains.joined(separator: ", ")))
        return created
    }

    func openInvitations() async throws(APIError) -> [OpenInvitation] {
        do throws(StorageError) { return try await store.openInvitations(now: PeerGate.now) } catch {
            throw Self.unavailable(error)
        }
    }

    func withdraw(_ id: String, by caller: String) async throws(APIError) -> OpenInvitation? {
        do throws(StorageError) {
            guard let withdrawn = try await store.withdraw(id, now: PeerGate.now) else { return nil }
            recordEvent(.invite, caller, withdrawn.site, "withdrawn: invitation \(id)")
            return withdrawn
        } catch { throw Self.unavailable(error) }
    }

    private static func unavailable(_ error: StorageError) -> APIError {
        APIError(
            503, type: "server_error", code: "storage_unavailable", "invitations cannot be read or written: \(error.message)"
        )
    }

    private func token(for request: InviteRequest) throws(APIError) -> InviteToken {
        for domain in request.domains ?? [] where domain != Admission.anyDomain && !Names.isFederation(domain) {
            throw .invalidParameter(
                "domains", "\(Quoting.excerpt(domain)) is not an identity provider's domain such as anl.gov")
        }
        guard Names.isLabel(request.site) else {
            throw .invalidParameter(
                "site", "\(Quoting.excerpt(request.site)) is not a valid site name: a-z, 0-9 and - inside, at most 63")
        }
        let requestedAddress = request.address ?? address
        guard let target = HostAndPort(requestedAddress), target.port > 0 else {
            throw .invalidParameter("address", "\(Quoting.excerpt(requestedAddress)) is not an address: expected HOST:PORT")
        }
        guard let root = ledger.bundle.roots.first(where: { $0.notAfter > PeerGate.now }) else {
            throw APIError(503, type: "server_error", code: "authority_unavailable", "no root of the federation is valid")
        }
        do throws(TrustError) {
            return try InviteToken(
                root: root, federation: ledger.federation, site: request.site, authority: (me.site, me.node),
                address: target.description)
        } catch { throw .invalidParameter("address", error.message) }
    }

    /// Prevents assigning a site name twice by mistake.
    private func checkSite(_ request: InviteRequest, now: Int64) async throws(APIError) {
        let isRevoked = ledger.isRevoked(site: request.site, now: now)
        var isKnown = ledger.admission(of: request.site) != nil && !isRevoked
        isKnown = isKnown || mesh().nodes.contains { $0.id.site == request.site && $0.state == .alive }
        if !isKnown, !isRevoked { isKnown = (try? await store.hasMembers(site: request.site)) ?? false }
        guard isKnown == request.addsNodes else {
            throw APIError(
                409, code: isKnown ? "site_exists" : "site_unknown", parameter: "site",
                isKnown
                    ? "\(request.site) is already a member; --add-nodes (addsNodes) invites more nodes of it"
                    : "\(request.site) is not a member yet; omit --add-nodes (addsNodes)")
        }
    }

    // MARK: Joining

    func bundle() async -> EnrolmentResponse {
        let statement = ledger.held.first { $0.statement.subject == "bundle" }?.token
        return EnrolmentResponse(
            body: JoinJSON.encode(
                JoinBundle(
                    federation: ledger.federation, roots: EncodedCertificates.encode(ledger.bundle.roots),
                    statement: statement.map { String(decoding: $0, as: UTF8.self) })))
    }

    func join(_ body: [UInt8], from address: SocketAddress?) async -> EnrolmentResponse {
        let source = address?.host ?? "unknown"
        var subject = "unknown"
        do throws(JoinRefusal) {
            let (candidate, key) = try candidate(body, from: source)
            subject = candidate.node
            let grant = try await admit(try await takingOverName(candidate), key)
            subject = "\(grant.site)/\(grant.node)"
            for statement in [grant.revocation, grant.admission].compactMap(\.self) { await publish(Array(statement.utf8)) }
            recordEvent(
                .join, source, subject,
                grant.isRepeated ? "the same certificate again, to the same key" : "certificate issued")
            var response = response(grant)
            response.hostNames = hostNames.current
            return EnrolmentResponse(body: JoinJSON.encode(response))
        } catch {
            // Put the cause in the subject, because the audit log merges identical entries.
            recordEvent(.joinRefused, source, "\(error.code.text) \(subject)", "\(error.code.text): \(error.message)")
            return .refusal(error.code.status, error.code.text, error.message)
        }
    }

    private func candidate(
        _ body: [UInt8], from source: String
    ) throws(JoinRefusal) -> (InviteStore.Candidate, PublicKey) {
        guard let join = JSONCoding.decode(JoinRequest.self, body) else { throw .badRequest("the body is malformed") }
        guard Names.isLabel(join.node) else { throw .badRequest("invalid node name") }
        guard join.names.count <= JoinRequest.maxNames else { throw .badRequest("too many host names") }
        for name in join.names where HostAndPort.host(name.contains(":") ? "[\(name)]" : name) == nil {
            throw .badRequest("invalid host name or address")
        }
        guard let secret = Base64.decodeURL(join.secret), secret.count == InviteToken.secretBytes else {
            throw .unknownInvite
        }
        let request: CertificateRequest
        do throws(TrustError) {
            request = try CertificateRequest(base64: join.request)
        } catch { throw .badRequest(error.message) }
        let key = request.publicKey
        let names = join.names.map { $0.lowercased() }.filter { !SharedNames.isLoopback($0) }
        return (
            InviteStore.Candidate(
                digest: Digest.sha256(secret), key: Digest.sha256(key.subjectPublicKeyInfo), node: join.node,
                names: names, address: source, now: PeerGate.now), key
        )
    }

    /// An invitation that adds nodes takes over a name whose holder does not answer, such as one whose certificate has expired.
    private func takingOverName(_ candidate: InviteStore.Candidate) async throws(JoinRefusal) -> InviteStore.Candidate {
        let claim: (site: String, holder: InviteStore.Holder?)?
        do throws(StorageError) { claim = try await store.claim(of: candidate) } catch { throw .failed(error.message) }
        guard let (site, stored) = claim else { return candidate }
        guard !(await answers(NodeID(site: site, node: candidate.node))) else {
            throw .nameInUse(site: site, node: candidate.node)
        }
        var candidate = candidate
        candidate.now = PeerGate.now
        if !holders(site: site, node: candidate.node, stored: stored).isEmpty {
            candidate.takeover = InviteStore.Takeover(lastRevokedAt: lastRevocation(in: site) ?? .min)
        }
        return candidate
    }

    private func admit(
        _ candidate: InviteStore.Candidate, _ key: PublicKey
    ) async throws(JoinRefusal) -> InviteStore.Grant {
        let result: Result<InviteStore.Grant, JoinRefusal>
        do throws(StorageError) {
            result = try await store.admit(
                candidate, findRefusal: { self.findRefusal(candidate, $0, holder: $1) },
                issue: { invite, isFirst in
                    Result { () throws(JoinRefusal) in try self.issue(candidate, key, invite, isFirst: isFirst) }
                })
        } catch { throw .failed(error.message) }
        return try result.get()
    }

    /// The join response: the certificate, seeds to find the mesh, and the current trust statements.
    private func response(_ grant: InviteStore.Grant) -> JoinResponse {
        JoinResponse(
            federation: ledger.federation, site: grant.site, node: grant.node, certificates: grant.certificates,
            roots: EncodedCertificates.encode(ledger.bundle.roots), statements: Self.statements(of: ledger, for: grant.site),
            seeds: seeds)
    }

    private var seeds: [String] {
        let others = mesh().nodes.filter { $0.state == .alive && $0.identity?.via == nil }.compactMap { node in
            node.identity.flatMap { HostAndPort(meshURL: $0.mesh)?.description }
        }
        return Array(([address] + others.filter { $0 != address }).prefix(JoinResponse.maxSeeds / 2))
    }

    // MARK: Checks and certificates

    /// Checks a join for problems other than the invitation's own validity.
    ///
    /// - Parameter holder: the owner of the name in this authority's own database.
    func findRefusal(
        _ candidate: InviteStore.Candidate, _ invite: InviteStore.Invite, holder: InviteStore.Holder?
    ) -> JoinRefusal? {
        // An invitation must not outlive a revocation, so the operator has to invite the site again. This includes the revocation of a node,
        // because a thief of its key may also have the invitation.
        if let last = lastRevocation(in: invite.site), last >= invite.createdAt { return .revokedSite(invite.site) }
        if let name = candidate.names.first(where: { mesh().hasAddress($0, outside: invite.site) }) {
            return .addressTaken(name)
        }
        let others = holders(site: invite.site, node: candidate.node, stored: holder).filter { $0.key != candidate.key }
        return others.isEmpty || candidate.takeover != nil ? nil : .nameTaken(site: invite.site, node: candidate.node)
    }

    /// The owners of a name. One that is revoked has lost its claim.
    private func holders(site: String, node: String, stored: InviteStore.Holder?) -> [InviteStore.Holder] {
        let floor = [nil, node].compactMap { revokedAt(site: site, node: $0) }.max() ?? .min
        return [stored, holderInMesh(site: site, node: node)].compactMap(\.self).filter { $0.since >= floor }
    }

    /// The owner of a name according to gossip.
    private func holderInMesh(site: String, node: String) -> InviteStore.Holder? {
        guard let encoded = mesh()[NodeID(site: site, node: node)]?.identity?.certificate,
            let certificate = PeerGate.decode(encoded)
        else { return nil }
        return InviteStore.Holder(
            key: Digest.sha256(certificate.publicKey.subjectPublicKeyInfo), since: certificate.notBefore)
    }

    /// Seconds since 1970 of the last revocation of a site or of any of its nodes.
    func lastRevocation(in site: String) -> Int64? { revocations(in: site).map { Int64(clamping: $0.revokedAt) }.max() }

    /// Time of the last revocation of the given node or, if `node` is nil, of the site itself, in seconds since 1970.
    func revokedAt(site: String, node: String?) -> Int64? {
        revocations(in: site).filter { $0.node == node }.map { Int64(clamping: $0.revokedAt) }.max()
    }

    private func revocations(in site: String) -> [Revocation] {
        TrustService.revocations(ledger.held.map(\.statement)).filter { $0.site == site }
    }

    /// Issues the certificate and, for the first node of an invitation, the site's admission.
    func issue(
        _ candidate: InviteStore.Candidate, _ key: PublicKey, _ invite: InviteStore.Invite, isFirst: Bool
    ) throws(JoinRefusal) -> (grant: InviteStore.Grant, validity: Range<Int64>) {
        guard let issuer = authority.issuer else { throw .failed("the issuer cannot be used") }
        do throws(TrustError) {
            let replaces = candidate.takeover != nil
            let floors =
                replaces ? [candidate.now] : [nil, candidate.node].compactMap { revokedAt(site: invite.site, node: $0) }
            let certificate = try issuer.issue(
                id: try SPIFFEID(federation: issuer.federation, site: invite.site, node: candidate.node), publicKey: key,
                dnsNames: candidate.names.filter { !HostAndPort.isAddress($0) } + ["localhost"],
                addresses: candidate.names.filter(HostAndPort.isAddress) + ["127.0.0.1", "::1"], now: candidate.now,
                notBefore: floors.max())
            var grant = InviteStore.Grant(
                site: invite.site, node: candidate.node,
                certificates: EncodedCertificates.encode([certificate] + issuer.chain))
            if replaces { grant.revocation = try revocation(of: candidate, in: invite.site, by: issuer) }
            if isFirst {
                grant.admission = try admission(
                    invite, adding: invite.nodes - (replaces ? 1 : 0), by: issuer, now: candidate.now)
            }
            return (grant, certificate.notBefore..<max(certificate.notAfter, certificate.notBefore))
        } catch {
            if error.code == .malformedName { throw .badRequest(error.message) }
            throw .failed(error.message)
        }
    }

    /// Revokes all earlier certificates of the candidate's name.
    private func revocation(of candidate: InviteStore.Candidate, in site: String, by issuer: Issuer) throws(TrustError)
        -> String
    {
        let former = mesh()[NodeID(site: site, node: candidate.node)]?.identity
        let revocation = Revocation(
            site: site, node: candidate.node, revokedAt: UInt64(clamping: candidate.now),
            expires: UInt64(clamping: TrustService.expiry(of: [former].compactMap(\.self), now: candidate.now)),
            reason: Revocation.replacementReason)
        let token = try issuer.sign(.revocation(revocation), now: candidate.now, previous: ledger.highestSerial(about: site))
        return String(decoding: token, as: UTF8.self)
    }

    /// Signs a site's admission: a new one, or one with more nodes or other domains.
    private func admission(
        _ invite: InviteStore.Invite, adding added: Int, by issuer: Issuer, now: Int64
    ) throws(TrustError) -> String? {
        let before = ledger.admission(of: invite.site)
        let domains = invite.domains ?? before?.domains ?? []
        let admitted = invite.addsNodes ? before?.nodes ?? 0 : 0
        let nodes = min(max(admitted + added, 1), Statement.maximumNodes)
        // The serial must also exceed that of a preceding revocation, even within the same second.
        let previous = ledger.highestSerial(about: invite.site)
        let token = try issuer.sign(
            .admission(Admission(site: invite.site, domains: domains, nodes: nodes)), now: now, previous: previous)
        return String(decoding: token, as: UTF8.self)
    }

    /// The trust statements for a new node: its site's admission and the bundle first, then as many others as fit.
    static func statements(of ledger: TrustLedger, for site: String) -> [String] {
        let held = ledger.held
        let essential = ["bundle", "admission/\(site)"]
        let first = held.filter { essential.contains($0.statement.subject) }
        let rest = held.filter { !essential.contains($0.statement.subject) }
        var remainingBytes = JoinResponse.maximumBytes / 2
        var chosen: [String] = []
        for entry in first + rest {
            guard entry.token.count + 4 <= remainingBytes, chosen.count < JoinResponse.maxStatements else { break }
            remainingBytes -= entry.token.count + 4
            chosen.append(String(decoding: entry.token, as: UTF8.self))
        }
        return chosen
    }
}
