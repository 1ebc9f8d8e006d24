import Base
import Glibc
import Testing
import Transport
import Trust

@testable import Configuration
@testable import Federation
@testable import Gossip
@testable import Membership
@testable import OperatingSystem

/// Which peers are admitted as the ledger changes.
@Suite final class PeerGateTests {
    let folder: String
    let authority: FederationAuthority
    let gate: PeerGate
    let node = NodeID(site: "alpha", node: "a1")
    private let now = FederationAuthority.currentSeconds()

    init() throws {
        var template = Array("/tmp/meshnode-gate-XXXXXX".utf8CString)
        try #require(mkdtemp(&template) != nil)
        folder = String(decoding: template.dropLast().map(UInt8.init(bitPattern:)), as: UTF8.self)
        authority = try FederationAuthority.create(federation: "demo", directory: folder + "/federation")
        gate = PeerGate(TrustLedger(federation: "demo", roots: [authority.root]))
    }

    deinit { removeTree(folder) }

    private func leaf(_ site: String = "alpha") throws -> Certificate {
        try authority.issuer.issue(
            id: try SPIFFEID(federation: "demo", site: site, node: "a1"), publicKey: try PrivateKey.generate().publicKey())
    }

    private func presented(_ leaf: Certificate) -> PeerCertificates {
        PeerCertificates(leaf: leaf.der, intermediates: authority.issuer.chain.map(\.der))
    }

    private func identity(_ leaf: Certificate) -> Identity {
        var identity = Identity(
            api: "", mesh: "", certificate: Base64.encode(leaf.der), certificateExpires: UInt64(leaf.notAfter), software: "")
        identity.issuers = authority.issuer.chain.map { Base64.encode($0.der) }
        return identity
    }

    private func revoke() throws {
        let revocation = Revocation(
            site: "alpha", revokedAt: UInt64(now), expires: UInt64(now + 1000), reason: "lost")
        _ = try gate.ledger.take(authority.issuer.sign(.revocation(revocation)), now: now)
        gate.refresh()
    }

    @Test func anAuthorityThatJoinedAgainStaysKnownWhileItIsDown() throws {
        let me = NodeID(site: "beta", node: "b1")
        let certificate = try leaf()
        // Of two statements with one serial, either may win.
        func revoke(at time: Int64, after serial: UInt64) throws {
            let revocation = Revocation(
                site: "alpha", node: "a1", revokedAt: UInt64(time), expires: UInt64(now + 1000), reason: "lost")
            _ = try gate.ledger.take(authority.issuer.sign(.revocation(revocation), now: now, previous: serial), now: now)
        }
        try revoke(at: certificate.notBefore - 10, after: 0)
        var issuing = identity(certificate)
        (issuing.issues, issuing.mesh) = (true, "https://alpha:8201")
        let instant = Instant(nanoseconds: 0)
        var alive = NodeView(id: node, state: .alive, generation: 1, lastContactAt: instant, stateSince: instant)
        alive.identityRecord = SignedRecord(
            record: Record(
                federation: "demo", origin: node, version: Version(generation: 1, sequence: 1), issuedAt: 0,
                body: .identity(issuing)), token: [])
        try KnownAuthorities(directory: folder).update(
            from: MeshView(at: instant, nodes: [alive]), me: me, ledger: gate.ledger)

        let restarted = KnownAuthorities(directory: folder)
        try restarted.update(from: MeshView(at: instant, nodes: []), me: me, ledger: gate.ledger)
        #expect(restarted.names == ["alpha/a1"] && restarted.addresses == ["https://alpha:8201"])
        try revoke(at: certificate.notBefore + 10, after: Statement.serial(now: now, previous: 0))
        try restarted.update(from: MeshView(at: instant, nodes: []), me: me, ledger: gate.ledger)
        #expect(restarted.names.isEmpty)
    }

    /// While a node renews, signatures by either key are accepted.
    @Test func knowsBothCertificatesOfARenewingNode() throws {
        let (old, new) = (try leaf(), try leaf())
        #expect(gate.certificate(of: node, keyID: Digest.hex(old.thumbprint)) == nil)
        #expect(try gate.admit(presented(old), isDialed: false) == node)
        _ = try gate.certificate(identity(new).certificate, issuers: identity(new).issuers ?? [], of: node)
        for certificate in [old, new] {
            let keyID = Digest.hex(certificate.thumbprint)
            #expect(gate.certificate(of: node, keyID: keyID)?.thumbprint == certificate.thumbprint)
            #expect(gate.certificate(of: NodeID(site: "beta", node: "a1"), keyID: keyID) == nil, "of another node")
        }
    }

    @Test func aCachedChainIsValidForOneSecondAndRound() {
        var recent = RecentChains()
        let moment = RecentChains.Moment(round: 1, second: 100)
        for leaf in 0...RecentChains.limit { recent.add([[UInt8(leaf)], [9]], of: node, at: moment) }
        #expect(recent.node(of: [[0], [9]], at: moment) == node)
        #expect(recent.node(of: [[0], [8]], at: moment) == nil, "with another issuer")
        #expect(recent.node(of: [[UInt8(RecentChains.limit)], [9]], at: moment) == nil, "beyond the limit")
        for later in [RecentChains.Moment(round: 2, second: 100), RecentChains.Moment(round: 1, second: 101)] {
            #expect(recent.node(of: [[0], [9]], at: later) == nil)
            recent.add([[1]], of: node, at: later)
            #expect(recent.node(of: [[0], [9]], at: later) == nil)
        }
    }

    @Test func rejectsARevokedNodeAndItsRecords() throws {
        let certificate = try leaf()
        _ = try gate.admit(presented(certificate), isDialed: false)
        #expect(gate.isWithdrawn(node, identity(certificate)) == false)
        try revoke()
        #expect(gate.certificate(of: node, keyID: Digest.hex(certificate.thumbprint)) == nil)
        #expect(gate.isWithdrawn(node, identity(certificate)))
        #expect {
            try self.gate.admit(self.presented(certificate), isDialed: true)
        } throws: { ($0 as? TransportError)?.code == .revoked }
        #expect(throws: RecordRefusal.revoked) {
            try self.gate.certificate(
                self.identity(certificate).certificate, issuers: self.identity(certificate).issuers ?? [], of: self.node)
        }
    }

    /// A revoked node may be dialed to notify it, but may not connect itself.
    @Test func aRevocationNoticeAllowsOnlyOutboundConnections() throws {
        let certificate = try leaf()
        try revoke()
        gate.beginRevocationNotice(to: [node])
        #expect(try gate.admit(presented(certificate), isDialed: true) == node)
        #expect(throws: TransportError.self) { try self.gate.admit(self.presented(certificate), isDialed: false) }
        gate.endRevocationNotice(to: [node])
        #expect(throws: TransportError.self) { try self.gate.admit(self.presented(certificate), isDialed: true) }
    }

    /// A certificate verified during a ledger change is not dropped with those being rechecked.
    @Test func retainKeepsCertificatesAddedConcurrently() throws {
        let verifiedCertificates = VerifiedCertificates()
        let (old, new) = (try leaf(), try leaf("beta"))
        let other = NodeID(site: "beta", node: "a1")
        verifiedCertificates.add(old, intermediates: [], of: node)
        verifiedCertificates.retain { _, _ in
            verifiedCertificates.add(new, intermediates: [], of: other)
            return false
        }
        #expect(verifiedCertificates.entry(of: node, keyID: Digest.hex(old.thumbprint)) == nil)
        #expect(verifiedCertificates.entry(of: other, keyID: Digest.hex(new.thumbprint)) != nil)
    }

    /// The federation's authority must not renew names that a site's own authority certified.
    @Test func aSiteIssuedCertificateDoesNotChainToTheFederationRoot() throws {
        let own = try FederationAuthority.create(federation: "demo", directory: folder + "/own")
        let bundle = BundleStatement(
            roots: [Base64.encode(authority.root.der)], siteRoots: ["alpha": [Base64.encode(own.root.der)]])
        let token = try Statement(
            federation: "demo", serial: UInt64(now) * 1000 + 1, issuedAt: UInt64(now), signers: [], body: .bundle(bundle)
        ).signed(key: try PrivateKey(pemFile: folder + "/federation/root.key"), certificate: authority.root)
        _ = try gate.ledger.take(token, now: now)
        gate.refresh()
        let theirs = try own.issuer.issue(
            id: try SPIFFEID(federation: "demo", site: "alpha", node: "a1"),
            publicKey: try PrivateKey.generate().publicKey(), dnsNames: ["api.beta.example"])
        let chain = PeerCertificates(leaf: theirs.der, intermediates: own.issuer.chain.map(\.der))
        #expect(try gate.admit(chain, isDialed: false) == node)
        #expect(!gate.chainsToFederationRoot(theirs, of: node))
        let ours = try leaf()
        #expect(!gate.chainsToFederationRoot(ours, of: node), "never shown")
        _ = try gate.admit(presented(ours), isDialed: false)
        #expect(gate.chainsToFederationRoot(ours, of: node))
    }

    /// A node that advertises an impossible expiry can be revoked like any other.
    @Test(arguments: [UInt64.max, UInt64(Int64.max), 0]) func revocationExpiryIgnoresTheAdvertisedExpiry(
        _ claimedExpiry: UInt64
    )
        throws
    {
        var liar = identity(try leaf())
        liar.certificateExpires = claimedExpiry
        let end = TrustService.expiry(of: [liar], now: now)
        let expectedEnd = now + Int64(Issuer.validSeconds) + Int64(TrustConfiguration.maximumRenewalDays) * 86_400
        #expect((expectedEnd...expectedEnd + 1000).contains(end))
        let long = try authority.issuer.issue(
            id: try SPIFFEID(federation: "demo", site: "alpha", node: "a1"),
            publicKey: try PrivateKey.generate().publicKey(), validSeconds: 2 * Issuer.validSeconds)
        #expect(TrustService.expiry(of: [liar, identity(long)], now: now) > long.notAfter)
    }

    // MARK: Registration authorities

    /// The limit is per node and refills over time.
    @Test func renewalsAreRateLimited() {
        let limiter = RenewalLimiter()
        let start: UInt64 = 1_000_000_000_000
        let allowed = (0..<1000).filter { _ in limiter.allow(node, now: start) }.count
        #expect(allowed == Int(RenewalLimiter.burst))
        #expect(limiter.allow(NodeID(site: "beta", node: "b1"), now: start))
        #expect(!limiter.allow(node, now: start - 1), "a clock that goes back gives nothing")
        #expect(limiter.allow(node, now: start + 60_000_000_000))
    }

    @Test func anotherIssuerTakesOverWhileTheNodeRuns() throws {
        let files = CertificateConfiguration(
            certificateFile: folder + "/federation/issuer.pem", keyFile: folder + "/federation/issuer.key")
        let issuing = try RegistrationAuthority(
            files, federation: "demo", log: Logger(level: .error, json: false, source: "test"))
        let first = try #require(issuing.issuer).certificate.thumbprint
        // An issuer under a root that is not trusted yet is not used.
        var rollover = try RootRollover(directory: folder + "/federation")
        try rollover.makeRoot(passphrase: nil)
        let next = try rollover.switchIssuer(key: try PrivateKey(pemFile: folder + "/federation/root.next.key"))
        issuing.reload(gate)
        #expect(issuing.issuer?.certificate.thumbprint == first)
        let both = try rollover.bundleWithBothRoots(
            key: try PrivateKey(pemFile: folder + "/federation/root.key"), present: nil, serial: 0)
        _ = try gate.ledger.take(both, now: now)
        gate.refresh()
        issuing.reload(gate)
        #expect(issuing.issuer?.certificate.thumbprint == next.certificate.thumbprint)
        // Replacing only the key changes nothing.
        try PrivateKey.generate().write(pemFile: files.keyFile)
        issuing.reload(gate)
        #expect(issuing.issuer?.certificate.thumbprint == next.certificate.thumbprint)
    }
}
