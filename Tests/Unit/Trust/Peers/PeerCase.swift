import Testing

@testable import Trust

/// One row of the certificate table.
struct PeerCase: Sendable, CustomTestStringConvertible {
    let name: String
    /// The expected refusal, without its reason text, or nil if the peer is accepted as alpha/a1.
    let refusal: PeerRefusal?
    /// Whether the presented bytes fail to parse as certificates.
    var isUnreadable = false
    /// The time of the check, in seconds after `TestPKI.now`.
    var later: Int64 = 0
    /// The identity that is expected if the peer is accepted.
    var identity = TestPKI.uri
    /// The node of site alpha that was dialed.
    var expected: String?
    /// Builds the peer's chain as DER, leaf first.
    let make: @Sendable (TestPKI) throws -> [[UInt8]]

    var testDescription: String { name }

    init(
        _ name: String, _ refusal: PeerRefusal?, later: Int64 = 0, expected: String? = nil,
        make: @escaping @Sendable (TestPKI) throws -> [Certificate]
    ) {
        self.name = name
        self.refusal = refusal
        self.later = later
        self.expected = expected
        self.make = { try make($0).map(\.der) }
    }

    /// A case with bytes that are not a certificate.
    init(unreadable name: String, make: @escaping @Sendable (TestPKI) throws -> [[UInt8]]) {
        self.name = name
        refusal = nil
        isUnreadable = true
        self.make = make
    }

    /// A case with a certificate that has exactly one defect.
    static func leaf(
        _ name: String, _ refusal: PeerRefusal?, change: @escaping @Sendable (inout CertificateBuilder) -> Void
    ) -> PeerCase { PeerCase(name, refusal) { [try $0.leaf(change: change)] } }

    static let all: [PeerCase] =
        good + times + identities + usages + issuers + chains + constraints + strengths + encodings
        + federations

    func accepted(as uri: String) -> PeerCase {
        var other = self
        other.identity = uri
        return other
    }

    func at(_ seconds: Int64) -> PeerCase {
        var moved = self
        moved.later = seconds
        return moved
    }
}

/// Valid peers, and those rejected only for their identity.
extension PeerCase {
    static let good: [PeerCase] = [
        PeerCase("good", nil) { [try $0.leaf()] },
        PeerCase("good and the one expected", nil, expected: "a1") { [try $0.leaf()] },
        PeerCase("good, with one issuer between", nil) {
            let intermediate = try TestPKI.authority("between", below: $0.root)
            return [try $0.leaf(by: intermediate), intermediate.certificate]
        },
        PeerCase("good, with two issuers in the wrong order", nil) {
            let upper = try TestPKI.authority("upper", below: $0.root)
            let lower = try TestPKI.authority("lower", below: upper)
            return [try $0.leaf(by: lower), upper.certificate, lower.certificate]
        },
        PeerCase("good, with strange certificates beside", nil) {
            [try $0.leaf(), $0.stranger.certificate, $0.root.certificate]
        },
        leaf("good, without other names than the URI", nil) {
            $0.dnsNames = []
            $0.addresses = []
        },
        PeerCase("no certificate", .noCertificate) { _ in [] },
        PeerCase("another node than was called", .unexpectedNode(found: "alpha/a1", expected: "alpha/a2"), expected: "a2") {
            [try $0.leaf()]
        },
    ]
}

/// Validity periods and clock skew.
extension PeerCase {
    static let times: [PeerCase] = [
        PeerCase("a second before its end", nil, later: TestPKI.day - 1) { [try $0.leaf()] },
        PeerCase("at its end", .expired(notAfter: TestPKI.now + TestPKI.day), later: TestPKI.day) { [try $0.leaf()] },
        PeerCase("in its first second", nil, later: -TestPKI.day) { [try $0.leaf()] },
        PeerCase("a second early", .notYetValid(notBefore: TestPKI.now - TestPKI.day), later: -TestPKI.day - 1) {
            [try $0.leaf()]
        },
        PeerCase("expired issuer", .untrustedChain(reason: "")) {
            let intermediate = try TestPKI.authority("between", below: $0.root) { $0.notAfter = TestPKI.now - 1 }
            return [try $0.leaf(by: intermediate), intermediate.certificate]
        },
        leaf("expired root", .untrustedChain(reason: "")) { $0.notAfter = TestPKI.now + 200 * TestPKI.day }.at(
            101 * TestPKI.day),
        leaf("expired long ago", .expired(notAfter: TestPKI.now - TestPKI.day / 2)) {
            $0.notAfter = TestPKI.now - TestPKI.day / 2
        },
        leaf("valid from tomorrow", .notYetValid(notBefore: TestPKI.now + TestPKI.day)) {
            $0.notBefore = TestPKI.now + TestPKI.day
            $0.notAfter = TestPKI.now + 2 * TestPKI.day
        },
        leaf("made by a clock 5 min ahead, as far as certificates are backdated", nil) { $0.notBefore = TestPKI.now },
        leaf("made by a clock a second more ahead", .notYetValid(notBefore: TestPKI.now + 1)) {
            $0.notBefore = TestPKI.now + 1
        },
        PeerCase("issuer not valid yet", .untrustedChain(reason: "")) {
            let intermediate = try TestPKI.authority("between", below: $0.root) { $0.notBefore = TestPKI.now + 1 }
            return [try $0.leaf(by: intermediate), intermediate.certificate]
        },
        leaf("root not valid yet", .untrustedChain(reason: "")) { $0.notBefore = TestPKI.now - 300 * TestPKI.day }.at(
            -101 * TestPKI.day),
        leaf("it ends before it begins", .expired(notAfter: TestPKI.now - 60)) {
            $0.notBefore = TestPKI.now - 30
            $0.notAfter = TestPKI.now - 60
        },
    ]
}

/// Bytes that are not certificates.
extension PeerCase {
    static let encodings: [PeerCase] = [
        PeerCase(unreadable: "no bytes") { _ in [[]] },
        PeerCase(unreadable: "text") { _ in [Array("hello, I am alpha/a1".utf8)] },
        PeerCase(unreadable: "PEM where DER should be") { [try $0.leaf().pem] },
        PeerCase(unreadable: "a certificate cut short") { [Array(try $0.leaf().der.dropLast())] },
        PeerCase(unreadable: "bytes behind the certificate") { [try $0.leaf().der + [0]] },
        PeerCase(unreadable: "two certificates in one") { [try $0.leaf().der + $0.root.certificate.der] },
        PeerCase(unreadable: "a key instead") { [try $0.nodeKey.pem()] },
        PeerCase(unreadable: "more than 64 KiB") { _ in
            [[0x30, 0x83, 0x01, 0x00, 0x00] + [UInt8](repeating: 0, count: 65_536)]
        },
        PeerCase(unreadable: "a length that lies") { _ in [[0x30, 0x84, 0x7f, 0xff, 0xff, 0xff, 0x02, 0x01]] },
        PeerCase(unreadable: "nested 5000 deep") { _ in [(0..<5000).flatMap { _ in [UInt8(0x30), 0x80] }] },
        PeerCase(unreadable: "an issuer that is none") { [try $0.leaf().der, [0x30, 0x00]] },
        PeerCase(unreadable: "a date that is none") {
            // Set the month of the leaf's notBefore (UTCTime) to 99.
            var der = try $0.leaf().der
            let date = der.indices.dropLast(2).first { der[$0] == 0x17 && der[$0 + 1] == 0x0d }
            if let date { der.replaceSubrange(date + 4..<date + 6, with: Array("99".utf8)) }
            return [der]
        },
    ]
}
