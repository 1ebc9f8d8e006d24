import COpenSSL
import Testing

@testable import Trust

/// Runs the table of valid and invalid certificate chains (`PeerCase`).
@Suite struct PeerVerifierTests {
    @Test(arguments: PeerCase.all)
    func verifies(_ row: PeerCase) throws {
        let pki = try TestPKI.shared.get()
        // Start from DER bytes, as a handshake does.
        let bytes = try row.make(pki)
        if row.isUnreadable {
            #expect(throws: TrustError.self) { try bytes.map { try Certificate(der: $0) } }
            return
        }
        let presented = try bytes.map { try Certificate(der: $0) }
        let verifier = try pki.verifier()
        do throws(PeerRefusal) {
            let identity = try verifier.verify(
                chain: presented, now: TestPKI.now + row.later, expected: row.expected.map { (site: "alpha", node: $0) })
            #expect(row.refusal == nil, "accepted as \(identity)")
            #expect(identity.uri == row.identity)
        } catch {
            #expect(row.refusal == error.withoutReason, "\(error)")
            #expect(error.description.contains("certificate"))
        }
    }

    @Test func everyKindOfRefusalIsInTheTable() {
        let kinds = Set(PeerCase.all.compactMap { $0.refusal.map { "\(String(reflecting: $0).prefix { $0 != "(" })" } })
        #expect(kinds.count >= 16, "\(kinds.sorted())")
        #expect(Set(PeerCase.all.map(\.name)).count == PeerCase.all.count, "two rows have one name")
        #expect(PeerCase.all.count >= 45)
    }

    /// Two roots are trusted during a rollover. Without roots, nobody is trusted.
    @Test func severalRootsAndNone() throws {
        let pki = try TestPKI.shared.get()
        let leaf = try pki.leaf()
        let both = PeerVerifier(federation: "demo", roots: [pki.stranger.certificate, pki.root.certificate])
        #expect(try both.verify(leaf: leaf, intermediates: [], now: TestPKI.now).uri == TestPKI.uri)
        let none = PeerVerifier(federation: "demo", roots: [])
        #expect(throws: PeerRefusal.self) { try none.verify(leaf: leaf, intermediates: [], now: TestPKI.now) }
    }

    /// A verifier is shared by all loops.
    @Test func manyTasksAtOnce() async throws {
        let pki = try TestPKI.shared.get()
        let leaf = try pki.leaf()
        let verifier = PeerVerifier(federation: "demo", roots: [pki.root.certificate])
        await withTaskGroup(of: Bool.self) { group in
            for _ in 0..<8 {
                group.addTask {
                    (0..<25).allSatisfy { _ in
                        (try? verifier.verify(leaf: leaf, intermediates: [], now: TestPKI.now))?.uri == TestPKI.uri
                    }
                }
            }
            for await isAccepted in group { #expect(isAccepted) }
        }
    }
}

extension PeerRefusal {
    /// The refusal without OpenSSL's text, which differs between versions.
    var withoutReason: PeerRefusal {
        switch self {
        case .untrustedChain: .untrustedChain(reason: "")
        case .wrongUsage: .wrongUsage(reason: "")
        case .unsuitableKey: .unsuitableKey(reason: "")
        // The URI was truncated for display.
        case .malformedIdentity(let uri) where uri.hasSuffix("..."): .malformedIdentity(uri: "")
        default: self
        }
    }
}
