import Membership
import TestSupport
import Testing
import Trust

@testable import FederationCommands
@testable import Transport

@Suite struct JoinCheckTests {
    /// Checks a response for the node `stated`, whose certificate is for the node `certified`. Returns the node's name.
    private func check(expected: String?, stated: String, certified: String) throws -> String {
        let folder = try Folder()
        defer { withExtendedLifetime(folder) {} }
        let authority = try FederationAuthority.create(federation: "demo", directory: folder.path + "/federation")
        let key = try PrivateKey.generate()
        let request = try CertificateRequest(key: key, id: try SPIFFEID(federation: "demo", site: "beta", node: "b1"))
        let certificate = try authority.issuer.issue(
            id: try SPIFFEID(federation: "demo", site: "beta", node: certified), publicKey: request.publicKey)
        let response = JoinResponse(
            federation: "demo", site: "beta", node: stated,
            certificates: EncodedCertificates.encode([certificate] + authority.issuer.chain),
            roots: EncodedCertificates.encode([authority.root]), statements: [], seeds: [])
        let token = try InviteToken(
            root: authority.root, federation: "demo", site: "beta", authority: ("alpha", "a1"),
            address: "alpha.example.org:8201")
        return try JoinCheck(token: token).verifiedResponse(
            BufferedHTTPResponse(status: 200, body: JoinJSON.encode(response)),
            TrustLedger(federation: "demo", roots: [authority.root]), request: request, node: expected
        ).node
    }

    @Test func acceptsTheRequestedName() throws {
        #expect(try check(expected: "b1", stated: "b1", certified: "b1") == "b1")
    }

    @Test func rejectsAnotherName() throws {
        let failure = try #require(throws: JoinFailure.self) { try check(expected: "b1", stated: "b2", certified: "b2") }
        #expect(failure.message.contains("a certificate for beta/b2 instead of beta/b1"))
        #expect(failure.message.contains("--node b2"))
        #expect(!failure.isRetryable)
    }

    @Test func acceptsTheNameOfAnEarlierAttemptIfNoneIsExpected() throws {
        #expect(try check(expected: nil, stated: "b2", certified: "b2") == "b2")
    }

    @Test(arguments: ["b1", nil])
    func rejectsACertificateThatContradictsTheResponse(expected: String?) throws {
        let failure = try #require(throws: JoinFailure.self) { try check(expected: expected, stated: "b1", certified: "b2") }
        #expect(failure.message.hasPrefix("the issued certificate cannot be used"))
    }
}
