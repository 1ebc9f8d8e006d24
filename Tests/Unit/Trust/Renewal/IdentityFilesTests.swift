import Glibc
import Testing

@testable import Trust

/// The certificate and key on disk match, wherever a renewal is interrupted.
@Suite struct IdentityFilesTests {
    let scratch: ScratchDirectory
    let files: IdentityFiles
    let pki: TestPKI
    let first: PrivateKey

    init() throws {
        scratch = try ScratchDirectory()
        pki = try TestPKI.shared.get()
        files = IdentityFiles(certificateFile: scratch.path + "/node.pem", keyFile: scratch.path + "/node.key")
        first = try PrivateKey.generate()
        try first.write(pemFile: files.keyFile)
        try pki.leaf(key: first).write(pemFile: files.certificateFile, issuers: [pki.stranger.certificate])
    }

    @Test func readsCertificateIssuersAndKey() throws {
        let found = try files.load()
        #expect(found.certificate.belongs(to: found.key))
        #expect(found.issuers.map(\.thumbprint) == [pki.stranger.certificate.thumbprint])
    }

    @Test func aRenewalReplacesBoth() throws {
        let key = try files.stageKey()
        #expect(ScratchDirectory.mode(of: files.nextKeyFile) == 0o600)
        let leaf = try pki.leaf(key: key)
        try files.commit(IdentityFiles.Identity(certificate: leaf, issuers: [pki.root.certificate], key: key))
        let found = try files.load()
        #expect(found.certificate.thumbprint == leaf.thumbprint)
        #expect(found.issuers.map(\.thumbprint) == [pki.root.certificate.thumbprint])
        #expect(ScratchDirectory.names(in: scratch.path) == ["node.key", "node.pem"])
        #expect(ScratchDirectory.mode(of: files.keyFile) == 0o600)
    }

    /// The key was staged but never certified. The old pair stays in use, and the next attempt generates another key.
    @Test func interruptedBeforeTheCertificateIsWritten() throws {
        let staged = try files.stageKey()
        #expect(try files.load().certificate.belongs(to: first))
        let again = try files.stageKey()
        #expect(try pki.leaf(key: staged).belongs(to: again) == false)
    }

    /// The certificate was written but the key not yet renamed. The next start completes the renewal.
    @Test func interruptedBeforeTheKeyIsRenamed() throws {
        let key = try files.stageKey()
        let leaf = try pki.leaf(key: key)
        try leaf.write(pemFile: files.certificateFile)
        let found = try files.load()
        #expect(found.certificate.thumbprint == leaf.thumbprint && found.certificate.belongs(to: found.key))
        #expect(access(files.nextKeyFile, F_OK) != 0)
        #expect(try files.load().certificate.thumbprint == leaf.thumbprint, "and the start after that")
    }

    @Test func aCertificateOfAnotherKeyIsNotPutInPlace() throws {
        _ = try files.stageKey()
        let other = try PrivateKey.generate()
        #expect {
            try files.commit(
                IdentityFiles.Identity(certificate: try pki.leaf(key: other), issuers: [], key: other))
        } throws: { ($0 as? TrustError)?.code == .unusableKey }
        #expect(try files.load().certificate.belongs(to: first))
    }

    @Test func mismatchedPairIsReported() throws {
        try PrivateKey.generate().write(pemFile: files.keyFile)
        #expect { try files.load() } throws: {
            let error = $0 as? TrustError
            return error?.code == .unusableKey && error?.message.contains("node.key") == true
        }
    }
}
