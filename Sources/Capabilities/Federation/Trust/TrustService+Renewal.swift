import Base
import CLinux
import Configuration
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Routing
import Storage
import Transport
import Trust

extension TrustService {
    private static let renewalSeconds = 10.0
    /// Seconds over which renewals are spread when all nodes of a federation must renew.
    private static let rolloverSpreadSeconds = 5.0
    /// Seconds until the next renewal if the last one did not satisfy the bundle.
    private static let rolloverRetrySeconds = 5.0

    private var wallSeconds: Double { Double(mesh_realtime_ns()) / 1e9 }

    // MARK: Scheduling

    /// Starts a renewal if it is time for one.
    func renewIfDue() {
        guard !renewal.isInFlight else { return }
        scheduleRenewal()
        guard let next = renewal.nextAttemptAt, next <= wallSeconds else { return }
        // This verifies signatures, so it comes last.
        guard ownRevocation == nil else { return }
        renewal.isInFlight = true
        Task(executorPreference: loop) { await self.tryToRenew() }
    }

    nonisolated var hasExpired: Bool { PeerGate.now >= trust.current.certificate.notAfter }

    /// `federation join` replaces an expired certificate while the node runs.
    func adoptJoinedCertificate() async {
        guard hasExpired, !renewal.isInFlight, trust.adoptReplacedCertificate() else { return }
        renewal.failures = 0
        renewal.nextAttemptAt = nil
        log.info("a new certificate is in use, valid until \(Self.timestamp(trust.current.certificate.notAfter))")
        await publish()
    }

    nonisolated var liveAuthorities: [NodeView] {
        meshState.view.mesh.nodes.filter {
            $0.id != me && $0.identity?.issues == true && ($0.state == .alive || $0.state == .suspect)
        }
    }

    private func scheduleRenewal() {
        // If the clock was set back, the schedule is void, and a certificate that is not valid yet is replaced immediately.
        let isFromFuture = issuer != nil && PeerGate.now < trust.current.certificate.notBefore
        if isFromFuture && renewal.failures == 0 || renewal.failures > 0 && renewal.nextAttemptAt ?? 0 > wallSeconds + 3600 {
            renewal.nextAttemptAt = wallSeconds
        }
        if renewal.nextAttemptAt == nil {
            renewal.nextAttemptAt = RenewalSchedule(trust.current.certificate).firstTry(spread: randomFraction())
        }
        if !renewal.hasAskedForLongerLife, canGetLongerLife {
            renewal.hasAskedForLongerLife = true
            renewal.nextAttemptAt = wallSeconds
        }
        // A new bundle may require all certificates that are too old, or under another root, to be renewed now.
        let serial = ledger.bundle.serial
        guard serial != renewal.plannedForBundle else { return }
        renewal.plannedForBundle = serial
        guard isOutdated else { return }
        renewal.nextAttemptAt = min(
            renewal.nextAttemptAt ?? .infinity, wallSeconds + Self.rolloverSpreadSeconds * randomFraction())
    }

    /// After an upgrade, the node should not wait for its next renewal to outlast a holiday.
    private var canGetLongerLife: Bool {
        let schedule = RenewalSchedule(trust.current.certificate)
        guard schedule.hasFormerLifetime else { return false }
        guard issuer == nil else { return true }
        // An authority's own certificate shows which lifetime it gives.
        let formerEnd = UInt64(clamping: PeerGate.now + 2 * RenewalSchedule.formerLifetimeSeconds)
        return liveAuthorities.contains { $0.identity?.certificateExpires ?? 0 > formerEnd }
    }

    /// Whether the current bundle requires a newer certificate than ours.
    private var isOutdated: Bool {
        let bundle = ledger.bundle
        guard let before = bundle.renewBefore else { return false }
        if RenewalSchedule(trust.current.certificate).issuedAt < Int64(clamping: before) { return true }
        return bundle.roots.count > 1 && trust.ownRoot != bundle.roots.last?.thumbprint
    }

    private func tryToRenew() async {
        do throws(RenewalFailure) {
            _ = try await renew()
        } catch {
            renewal.failures += 1
            separation.withLock { $0.lastRenewalFailure = error.description }
            let schedule = RenewalSchedule(trust.current.certificate)
            // Without a valid certificate the node is cut off, so retry within a minute.
            let maxDelay = hasExpired ? min(Double(renewal.failures) * 2, 60) : .infinity
            renewal.nextAttemptAt = wallSeconds + min(schedule.retry(spread: randomFraction()), maxDelay)
            logRenewalFailure(error, schedule)
        }
        renewal.isInFlight = false
    }

    private func logRenewalFailure(_ failure: RenewalFailure, _ schedule: RenewalSchedule) {
        let now = PeerGate.now
        let expiryText =
            "this node's certificate expires on \(Self.timestamp(schedule.endsAt)) (\(Int(schedule.spent(now: now) * 100)) % of its lifetime has passed)"
        let message = "\(expiryText) and could not be renewed: \(failure)"
        switch schedule.urgency(now: now) {
        case .none, .due: log.warnThrottled("renewal", message)
        case .pressing:
            log.error("RENEW SOON: \(message); ask for a registration authority, or run: meshnode federation renew")
        case .over:
            let advice = Recovery.advice(site: me.site, certificateFile: trust.files.certificateFile)
            log.error(
                "CERTIFICATE EXPIRED: \(message). The node serves its own users and keeps trying. If it stays refused: \(advice)"
            )
        }
    }

    // MARK: Renewing

    /// Renews now, from the first registration authority that does it.
    ///
    /// - Returns: who issued it.
    func renew() async throws(RenewalFailure) -> String {
        let key: PrivateKey
        let request: CertificateRequest
        let current = trust.current.certificate
        do throws(TrustError) {
            key = try trust.files.stageKey()
            request = try CertificateRequest(
                key: key, id: try SPIFFEID(federation: trust.federation, site: me.site, node: me.node),
                dnsNames: current.dnsNames, addresses: current.addresses)
        } catch { throw RenewalFailure(description: "\(error)") }
        let authority = try await obtainCertificate(request, key)
        let leaf = trust.current.certificate
        renewal.failures = 0
        renewal.renewals += 1
        separation.withLock { $0.lastRenewalFailure = nil }
        renewal.nextAttemptAt = RenewalSchedule(leaf).firstTry(spread: randomFraction())
        if isOutdated { renewal.nextAttemptAt = wallSeconds + Self.rolloverRetrySeconds * (0.8 + 0.4 * randomFraction()) }
        log.info("certificate renewed by \(authority), valid until \(Self.timestamp(leaf.notAfter))")
        audit.record(
            .renewal, actor: authority, subject: "\(me)", detail: "certificate good until \(Self.timestamp(leaf.notAfter))")
        // Publish immediately: peers verify signatures by the new key against this record.
        await publish()
        return authority
    }

    /// Obtains and activates a certificate for the request.
    ///
    /// - Returns: Who issued it.
    private func obtainCertificate(_ request: CertificateRequest, _ key: PrivateKey) async throws(RenewalFailure) -> String {
        if let issuer = issuer?.issuer {
            do throws(TrustError) {
                try adopt(
                    try Renewal.issue(
                        request, like: trust.current.certificate, adding: newOwnAddress + ownNames, of: me, by: issuer,
                        revokedAt: revokedAt(me)), key)
                return "this node"
            } catch { throw RenewalFailure(description: "\(error)") }
        }
        if hasExpired { return try await obtainCertificateAfterExpiry(request, key) }
        let authorities = liveAuthorities
        guard !authorities.isEmpty else {
            throw RenewalFailure(description: "no registration authority is currently in the mesh")
        }
        var lastFailure = ""
        for node in authorities.shuffled(using: &random).prefix(8) {
            guard let address = node.identity?.mesh else { continue }
            do throws(TransportError) {
                let response = try await mesh.post(
                    Renewal.path, to: node.id, at: address, body: request.der, limit: Renewal.maxResponseBytes,
                    seconds: Self.renewalSeconds)
                guard response.status == 200 else {
                    lastFailure = "\(node.id) refused: \(ErrorBody.message(response.body) ?? "status \(response.status)")"
                    continue
                }
                // Any node can claim to be an authority, so an unusable response must not stop us from trying the others.
                do throws(TrustError) {
                    try adopt(try Certificate.load(pem: response.body), key)
                    return "\(node.id)"
                } catch { lastFailure = "\(node.id): \(error)" }
            } catch { lastFailure = "\(node.id): \(error.message)" }
        }
        throw RenewalFailure(description: lastFailure)
    }

    /// Obtains a certificate after ours has expired, when no peer accepts a link.
    private func obtainCertificateAfterExpiry(_ request: CertificateRequest, _ key: PrivateKey) async throws(RenewalFailure)
        -> String
    {
        let authorities = otherAuthorities.addresses.shuffled().compactMap { HostAndPort(meshURL: $0) }
        let addresses = (separation.withLock { $0.learned.map(\.address) } + authorities + recovery.addresses).uniqued
        var reasons: [String] = []
        for address in addresses.prefix(4) + addresses.dropFirst(4).shuffled().prefix(4) {
            do {
                let response = try await recover(at: address, request: request).get()
                if let refusal = response.refusal {
                    throw RenewalFailure(description: "\(address): \(Quoting.cut(refusal, scalars: 300))")
                }
                if let bundle = response.bundle { _ = await importStatements([Array(bundle.utf8)], from: nil) }
                try adopt(
                    try EncodedCertificates.decode(response.certificates ?? [], atMost: JoinResponse.maxCertificates),
                    key)
                return "\(address)"
            } catch { reasons.append("\(error)") }
        }
        throw RenewalFailure(
            description: reasons.isEmpty
                ? "no registration authority is known: name one in seeds" : reasons.joined(separator: "; "))
    }

    private func adopt(_ chain: [Certificate], _ key: PrivateKey) throws(TrustError) {
        guard let leaf = chain.first else { throw TrustError(.unusableCertificate, "there is no certificate in the answer") }
        try trust.adopt(IdentityFiles.Identity(certificate: leaf, issuers: Array(chain.dropFirst()), key: key))
    }

    // MARK: Issuing for peers

    /// When this name was last revoked; a new certificate is not backdated before that.
    private nonisolated func revokedAt(_ node: NodeID) -> Int64? {
        ledger.revocation(site: node.site, node: node.node, notBefore: .min, now: PeerGate.now).map {
            Int64(clamping: $0.revokedAt)
        }
    }

    /// Handles a peer's renewal request.
    nonisolated func certify(_ call: MeshCall) async -> MeshResponse {
        guard let issuer = issuer?.issuer else {
            return .refusal(409, "no_authority", "this node is not a registration authority")
        }
        do throws(TrustError) {
            let previous = try Certificate(der: call.certificate)
            // The link may predate the revocation.
            if let revocation = ledger.revocation(
                site: call.peer.site, node: call.peer.node, notBefore: previous.notBefore, now: PeerGate.now)
            {
                return .refusal(403, "revoked", "\(call.peer) was revoked: \(revocation.reason)")
            }
            guard trust.gate.chainsToFederationRoot(previous, of: call.peer) else {
                return .refusal(
                    403, "own_authority",
                    "the certificate of \(call.peer) was issued by its site's own authority, which must renew it")
            }
            guard renewals.allow(call.peer, now: mesh_monotonic_ns()) else {
                return .refusal(429, "too_many", "\(call.peer) renews its certificate too often: try again in a minute")
            }
            let request = try CertificateRequest(der: call.body)
            let added = await provenAddress(of: call.peer, missingFrom: previous)
            // The proof takes time, and a certificate issued after a revocation would escape it.
            guard
                ledger.revocation(
                    site: call.peer.site, node: call.peer.node, notBefore: previous.notBefore, now: PeerGate.now) == nil
            else { return .refusal(403, "revoked", "\(call.peer) was revoked") }
            let chain = try issue(request, like: previous, adding: added, of: call.peer, by: issuer)
            return MeshResponse(200, Renewal.contentType, chain.flatMap(\.pem))
        } catch {
            log.warnThrottled("renewal \(call.peer)", "the certificate of \(call.peer) is not renewed: \(error)")
            return .refusal(400, "bad_request", "\(error)")
        }
    }

    nonisolated func issue(
        _ request: CertificateRequest, like previous: Certificate, adding names: [String] = [], of node: NodeID,
        by issuer: Issuer
    )
        throws(TrustError) -> [Certificate]
    {
        let chain = try Renewal.issue(
            request, like: previous, adding: names, of: node, by: issuer, revokedAt: revokedAt(node))
        log.info("certificate of \(node) renewed, valid until \(Self.timestamp(chain[0].notAfter))")
        audit.record(
            .renewal, actor: "\(me)", subject: "\(node)",
            detail: "certificate good until \(Self.timestamp(chain[0].notAfter))")
        return chain
    }

    static func timestamp(_ seconds: Int64) -> String { Timestamp.text(seconds: UInt64(max(0, seconds))) }
}

/// Certificate renewal over the mesh. The node generates a new key and sends a request signed with it to a registration authority, over a link
/// authenticated by its current certificate. It receives a certificate with exactly the same name.
enum Renewal {
    /// The path on the mesh port. Request: PKCS #10 in DER. Response: the certificate and its issuers in PEM.
    static let path: StaticString = "/meshnode/v1/renew"
    static let maxRequestBytes = CertificateRequest.maximumBytes
    static let maxResponseBytes = 256 << 10
    static let contentType: StaticString = "application/pem-certificate-chain"

    /// Issues a certificate with the previous certificate's names and the new key.
    ///
    /// - Parameters:
    ///   - previous: The certificate that authenticates the link; its names are copied.
    ///   - names: Further names: an authority's own, or an address at which the node has answered.
    ///   - revokedAt: The new certificate is not backdated before this time.
    static func issue(
        _ request: CertificateRequest, like previous: Certificate, adding names: [String] = [], of node: NodeID,
        by issuer: Issuer, revokedAt: Int64?
    ) throws(TrustError) -> [Certificate] {
        let id = try SPIFFEID(federation: issuer.federation, site: node.site, node: node.node)
        let added = names.filter { HostAndPort.isAddress($0) || Names.isFederation($0) }
        var all = (added + previous.dnsNames + previous.addresses).uniqued
        while all.count > Issuer.maximumNames, let oldest = all.lastIndex(where: { !SharedNames.isLoopback($0) }) {
            all.remove(at: oldest)
        }
        let leaf = try issuer.issue(
            id: id, publicKey: request.publicKey, dnsNames: all.filter { !HostAndPort.isAddress($0) },
            addresses: all.filter(HostAndPort.isAddress),
            now: PeerGate.now, notBefore: revokedAt)
        return [leaf] + issuer.chain
    }
}

/// The renewal state of this node's certificate.
struct RenewalState {
    /// Time of the next attempt, in seconds since 1970; nil if it must be computed from the certificate.
    var nextAttemptAt: Double?
    var isInFlight = false
    /// Failed attempts since the certificate was issued.
    var failures = 0
    var renewals = 0
    var hasAskedForLongerLife = false
    /// The serial of the last bundle whose renewal request was scheduled.
    var plannedForBundle: UInt64 = 0
}

/// Why a certificate was not renewed.
struct RenewalFailure: Error, CustomStringConvertible {
    var description: String
    /// The statement that revokes this node, if a peer has sent one. It is not verified.
    var revocation: String?
}
