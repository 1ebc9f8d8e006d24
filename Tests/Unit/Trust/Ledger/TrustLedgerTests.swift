import Base
import COpenSSL
import Testing

@testable import Trust

/// The ledger accepts the operator's statements, and nobody else's.
@Suite struct TrustLedgerTests {
    private typealias Fixture = LedgerFixture
    private let now = LedgerFixture.now

    @Test func newestAdmissionWins() throws {
        let fixture = try Fixture()
        #expect(fixture.ledger.admission(of: "argonne") == nil)
        let first = try Fixture.token(Fixture.admission("argonne"), by: fixture.issuer)
        #expect(try fixture.ledger.take(first, now: now)?.subject == "admission/argonne")
        #expect(try fixture.ledger.take(first, now: now) == nil)
        _ = try fixture.ledger.take(
            Fixture.token(Fixture.admission("argonne", ["lbl.gov"]), serial: 3, by: fixture.issuer), now: now)
        #expect(
            try fixture.ledger.take(Fixture.token(Fixture.admission("argonne", []), serial: 2, by: fixture.issuer), now: now)
                == nil)
        #expect(fixture.ledger.admission(of: "argonne")?.domains == ["lbl.gov"])
        #expect(fixture.ledger.admission(of: "nersc") == nil)
    }

    /// If two statements have the same serial, every node keeps the same one, regardless of their order.
    @Test func contentsDoNotDependOnArrivalOrder() throws {
        let fixture = try Fixture()
        let tokens = try [["a.org"], ["b.org"], ["c.org"]].map {
            try Fixture.token(Fixture.admission("argonne", $0), by: fixture.issuer)
        }
        let other = TrustLedger(federation: Fixture.federation, roots: [fixture.root.certificate])
        for token in tokens { _ = try fixture.ledger.take(token, now: now) }
        for token in tokens.reversed() { _ = try other.take(token, now: now) }
        #expect(fixture.ledger.digest == other.digest && !other.digest.isEmpty)
        #expect(fixture.ledger.held == other.held)
    }

    enum Forger: CaseIterable { case stranger, siteIssuer, node, otherRoot, rootOfAnother, altered, unsignedChain }

    @Test(arguments: Forger.allCases) func forgedStatementsAreRejected(_ forger: Forger) throws {
        let fixture = try Fixture()
        let body = Fixture.admission("argonne")
        let stranger = try Fixture.root("demo root")
        let token: [UInt8]
        var expected = StatementRefusal.notAuthorised
        switch forger {
        case .stranger: token = try Fixture.token(body, by: try Fixture.issuer(below: stranger))
        case .siteIssuer:
            token = try Fixture.token(body, by: try Fixture.issuer(below: fixture.root, uri: "spiffe://demo/site/argonne"))
        case .node:
            let pki = try TestPKI.shared.get()
            let leaf = try pki.leaf(by: fixture.issuer)
            token = try Fixture.token(body, by: TestPKI.Signer(certificate: leaf, key: pki.nodeKey))
        case .otherRoot: token = try Fixture.token(body, by: stranger, asRoot: true)
        case .rootOfAnother:
            token = try Fixture.token(body, by: try Fixture.issuer(below: fixture.root, uri: "spiffe://other"))
        case .altered:
            var good = String(decoding: try Fixture.token(body, by: fixture.issuer), as: UTF8.self)
            let last = try #require(good.lastIndex(of: "."))
            let position = good.index(last, offsetBy: 5)
            good.replaceSubrange(position...position, with: good[position] == "A" ? "B" : "A")
            token = Array(good.utf8)
            expected = .badSignature
        case .unsignedChain:
            // The statement names the issuer's certificate, but is signed with another key.
            let key = try PrivateKey.generate()
            token = try Fixture.token(body, by: TestPKI.Signer(certificate: fixture.issuer.certificate, key: key))
            expected = .badSignature
        }
        #expect(throws: expected) { try fixture.ledger.take(token, now: now) }
        #expect(fixture.ledger.held.isEmpty)
    }

    @Test func foreignAndFutureDatedStatementsAreRejected() throws {
        let fixture = try Fixture()
        let body = Fixture.admission("argonne")
        #expect(throws: StatementRefusal.foreignFederation) {
            try fixture.ledger.take(Fixture.token(body, by: fixture.issuer, federation: "other"), now: now)
        }
        #expect(throws: StatementRefusal.futureDated) {
            try fixture.ledger.take(Fixture.token(body, by: fixture.issuer, issuedAt: now + 301), now: now)
        }
        #expect(try fixture.ledger.take(Fixture.token(body, by: fixture.issuer, issuedAt: now + 300), now: now) != nil)
    }

    @Test func revocationAppliesToEarlierCertificates() throws {
        let fixture = try Fixture()
        _ = try fixture.ledger.take(Fixture.token(Fixture.admission("argonne"), serial: 1, by: fixture.issuer), now: now)
        _ = try fixture.ledger.take(
            Fixture.token(Fixture.revocation("argonne", "a1"), serial: 2, by: fixture.issuer), now: now)
        func revoked(_ node: String, _ notBefore: Int64, at time: Int64) -> Bool {
            fixture.ledger.revocation(site: "argonne", node: node, notBefore: notBefore, now: time) != nil
        }
        #expect(revoked("a1", now - 1, at: now))
        #expect(!revoked("a1", now, at: now))
        #expect(!revoked("a2", now - 1, at: now))
        #expect(!revoked("a1", now - 1, at: now + 7 * TestPKI.day))
        #expect(fixture.ledger.expire(now: now + 7 * TestPKI.day))
        #expect(fixture.ledger.held.count == 1)
    }

    /// A revoked site cannot use certificates from its own authority until it is admitted again.
    @Test func siteStaysRevokedUntilReadmitted() throws {
        let fixture = try Fixture()
        _ = try fixture.ledger.take(Fixture.token(Fixture.admission("argonne"), serial: 1, by: fixture.issuer), now: now)
        _ = try fixture.ledger.take(Fixture.token(Fixture.revocation("argonne"), serial: 2, by: fixture.issuer), now: now)
        func revoked(_ notBefore: Int64) -> Bool {
            fixture.ledger.revocation(site: "argonne", node: "a1", notBefore: notBefore, now: now) != nil
        }
        #expect(revoked(now - 1) && revoked(now + 60))
        _ = try fixture.ledger.take(Fixture.token(Fixture.admission("argonne"), serial: 3, by: fixture.issuer), now: now)
        #expect(revoked(now - 1) && !revoked(now + 60))
    }

    @Test func expiredRevocationIsRejected() throws {
        let fixture = try Fixture()
        let token = try Fixture.token(Fixture.revocation("argonne", "a1", at: now - 8 * TestPKI.day), by: fixture.issuer)
        #expect(throws: StatementRefusal.expired) { try fixture.ledger.take(token, now: now) }
    }

    /// Replaying an earlier admission does not restore a revoked site, even after the revocation's expiry.
    @Test func anOldAdmissionDoesNotBringARevokedSiteBack() throws {
        let fixture = try Fixture()
        let admission = try Fixture.token(Fixture.admission("argonne"), serial: 1, by: fixture.issuer)
        let revocation = try Fixture.token(Fixture.revocation("argonne"), serial: 2, by: fixture.issuer)
        _ = try fixture.ledger.take(admission, now: now)
        _ = try fixture.ledger.take(revocation, now: now)
        let later = now + 8 * TestPKI.day
        func revoked(_ ledger: TrustLedger) -> Bool {
            ledger.revocation(site: "argonne", node: "a1", notBefore: later - 60, now: later) != nil
        }
        #expect(!fixture.ledger.expire(now: later))
        #expect(revoked(fixture.ledger))
        // A node that starts later reaches the same state.
        let other = TrustLedger(federation: Fixture.federation, roots: [fixture.root.certificate])
        _ = try other.take(admission, now: later)
        _ = try other.take(revocation, now: later)
        #expect(revoked(other) && other.digest == fixture.ledger.digest)
        // A new admission restores the site and removes the revocation.
        let again = try Fixture.token(Fixture.admission("argonne"), serial: 3, by: fixture.issuer)
        _ = try fixture.ledger.take(again, now: later)
        #expect(!revoked(fixture.ledger) && fixture.ledger.expire(now: later) && fixture.ledger.held.count == 1)
        #expect(throws: StatementRefusal.expired) { try fixture.ledger.take(revocation, now: later) }
    }

    /// An authority limited to one site tries to create a federation-wide issuer below itself.
    @Test func siteAuthorityCannotCreateAFederationIssuer() throws {
        let fixture = try Fixture()
        let site = try TestPKI.authority("argonne authority", below: fixture.root) {
            $0.uris = ["spiffe://demo/site/argonne"]
            $0.set(NID_basic_constraints, "critical,CA:TRUE,pathlen:1")
        }
        let forged = try Fixture.issuer(below: site)
        let token = try Statement(
            federation: Fixture.federation, serial: 1, issuedAt: UInt64(now),
            signers: [forged, site].map { Base64.encode($0.certificate.der) }, body: Fixture.admission("argonne", ["*"])
        ).signed(key: forged.key, certificate: forged.certificate)
        #expect(throws: StatementRefusal.notAuthorised) { try fixture.ledger.take(token, now: now) }
        // An intermediate without a narrower scope, such as a facility's authority, is allowed.
        let facility = try TestPKI.authority("facility", below: fixture.root)
        let issuer = try Fixture.issuer(below: facility)
        let good = try Statement(
            federation: Fixture.federation, serial: 1, issuedAt: UInt64(now),
            signers: [issuer, facility].map { Base64.encode($0.certificate.der) }, body: Fixture.admission("argonne")
        ).signed(key: issuer.key, certificate: issuer.certificate)
        #expect(try fixture.ledger.take(good, now: now) != nil)
    }

    /// During a rollover both roots are trusted, then only the new one. Re-signed statements stay valid.
    @Test func rootsRollOver() throws {
        let fixture = try Fixture()
        let next = try Fixture.root("demo root 2")
        let nextIssuer = try Fixture.issuer(below: next)
        _ = try fixture.ledger.take(Fixture.token(Fixture.admission("argonne"), serial: 1, by: fixture.issuer), now: now)
        _ = try fixture.ledger.take(Fixture.token(Fixture.admission("nersc"), serial: 1, by: fixture.issuer), now: now)
        #expect(throws: StatementRefusal.notAuthorised) {
            try fixture.ledger.take(Fixture.token(Fixture.admission("argonne"), serial: 2, by: nextIssuer), now: now)
        }
        _ = try fixture.ledger.take(
            Fixture.token(Fixture.bundle([fixture.root, next]), serial: 10, by: fixture.root, asRoot: true), now: now)
        #expect(fixture.ledger.bundle.serial == 10 && fixture.ledger.bundle.roots.count == 2)
        _ = try fixture.ledger.take(Fixture.token(Fixture.admission("argonne"), serial: 11, by: nextIssuer), now: now)
        _ = try fixture.ledger.take(Fixture.token(Fixture.bundle([next]), serial: 12, by: next, asRoot: true), now: now)
        #expect(fixture.ledger.bundle.roots.map(\.thumbprint) == [next.certificate.thumbprint])
        #expect(fixture.ledger.admission(of: "argonne") != nil)
        // Signed under the removed root and never re-signed.
        #expect(fixture.ledger.admission(of: "nersc") == nil)
        #expect(throws: StatementRefusal.notAuthorised) {
            try fixture.ledger.take(Fixture.token(Fixture.admission("nersc"), serial: 20, by: fixture.issuer), now: now)
        }
    }

    /// The holder of an issuing key, such as a registration authority, cannot change the trusted roots.
    @Test func anIssuerCannotChangeTheRoots() throws {
        let fixture = try Fixture()
        let mine = try Fixture.root("mine")
        #expect(throws: StatementRefusal.notAuthorised) {
            try fixture.ledger.take(Fixture.token(Fixture.bundle([mine]), by: fixture.issuer), now: now)
        }
        #expect(throws: StatementRefusal.notAuthorised) {
            try fixture.ledger.take(Fixture.token(Fixture.bundle([mine]), by: mine, asRoot: true), now: now)
        }
        #expect(fixture.ledger.bundle.serial == 0)
    }

    @Test(arguments: [
        Admission(site: "Argonne", domains: [], nodes: 1), Admission(site: "argonne", domains: ["anl gov"], nodes: 1),
        Admission(site: "argonne", domains: [], nodes: -1),
        Admission(site: "argonne", domains: Array(repeating: "a.org", count: 257), nodes: 1),
    ]) func statementBeyondLimitsIsNotSigned(_ admission: Admission) throws {
        let fixture = try Fixture()
        #expect(throws: TrustError.self) { try Fixture.token(.admission(admission), by: fixture.issuer) }
    }
}
