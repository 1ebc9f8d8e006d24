import Testing

@testable import Trust

/// The verifier rejects certificates that the ledger revokes, with a distinct reason.
@Suite struct RevokedPeerTests {
    private let now = TestPKI.now

    private func verifier(_ ledger: TrustLedger) -> PeerVerifier {
        PeerVerifier(federation: "demo", bundle: ledger.bundle) { identity, certificate in
            ledger.refusal(of: identity, certificate, now: TestPKI.now)
        }
    }

    private func refusal(_ fixture: LedgerFixture, startedAt: Int64, expected: String? = nil) throws -> PeerRefusal? {
        let leaf = try TestPKI.shared.get().leaf(by: fixture.issuer) { $0.notBefore = startedAt }
        do throws(PeerRefusal) {
            _ = try verifier(fixture.ledger).verify(
                leaf: leaf, intermediates: [fixture.issuer.certificate], now: now,
                expected: expected.map { (site: "alpha", node: $0) })
            return nil
        } catch { return error }
    }

    @Test func earlierCertificateIsRejectedAndANewOneAccepted() throws {
        let fixture = try LedgerFixture()
        #expect(try refusal(fixture, startedAt: now - 100) == nil)
        _ = try fixture.ledger.take(
            LedgerFixture.token(LedgerFixture.revocation("alpha", "a1"), by: fixture.issuer), now: now)
        #expect(try refusal(fixture, startedAt: now - 100) == .revoked(at: now, reason: "lost"))
        #expect(try refusal(fixture, startedAt: now) == nil, "a certificate that was issued after it")
        // A revocation takes precedence over a mismatch with the expected name.
        #expect(try refusal(fixture, startedAt: now - 100, expected: "a2") == .revoked(at: now, reason: "lost"))
    }

    @Test func siteIsRejectedUntilReadmitted() throws {
        let fixture = try LedgerFixture()
        _ = try fixture.ledger.take(
            LedgerFixture.token(LedgerFixture.revocation("alpha"), serial: 5, by: fixture.issuer), now: now)
        #expect(try refusal(fixture, startedAt: now + 1) != nil || refusal(fixture, startedAt: now) != nil)
        _ = try fixture.ledger.take(
            LedgerFixture.token(LedgerFixture.admission("alpha"), serial: 6, by: fixture.issuer), now: now)
        #expect(try refusal(fixture, startedAt: now) == nil)
        #expect(try refusal(fixture, startedAt: now - 1) == .revoked(at: now, reason: "lost"))
    }

    @Test func anotherSiteIsNotTouched() throws {
        let fixture = try LedgerFixture()
        _ = try fixture.ledger.take(LedgerFixture.token(LedgerFixture.revocation("beta"), by: fixture.issuer), now: now)
        _ = try fixture.ledger.take(
            LedgerFixture.token(LedgerFixture.revocation("alpha", "a2"), by: fixture.issuer), now: now)
        #expect(try refusal(fixture, startedAt: now - 100) == nil)
    }

    @Test func reasonHasNoControlCharacters() {
        let refusal = PeerRefusal.revoked(at: 0, reason: "gone\u{1b}[2J\nfor good")
        #expect(refusal.description.utf8.allSatisfy { $0 >= 0x20 && $0 < 0x7f })
    }
}
