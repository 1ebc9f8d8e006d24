import APITypes
import Base
import Gossip
import LocalModels
import Routing
import TestSupport
import Testing

@testable import ClientCommands
@testable import Trust

/// What a signed record shows, and that it proves nothing once anything is changed.
@Suite struct VerifiedRecordTests {
    private static let day: Int64 = 86_400
    private let directory: TemporaryDirectory
    private let authority: FederationAuthority
    private let now = FederationAuthority.currentSeconds()

    init() throws {
        directory = try TemporaryDirectory()
        authority = try FederationAuthority.create(
            federation: "demo", directory: directory.path + "/demo", now: now - 100 * Self.day)
    }

    private func identity(
        _ authority: FederationAuthority? = nil, site: String = "beta", from: Int64? = nil
    ) throws -> IdentityFiles.Identity {
        let authority = authority ?? self.authority
        let key = try PrivateKey.generate()
        let certificate = try authority.issue(
            id: try SPIFFEID(federation: authority.federation, site: site, node: "b1"), key: key, dnsNames: [],
            addresses: [], validSeconds: Int(7 * Self.day), now: from ?? now)
        return IdentityFiles.Identity(certificate: certificate, issuers: authority.issuer.chain, key: key)
    }

    private func record(at seconds: Int64? = nil, federation: String = "demo", site: String = "beta") -> String {
        var variant = Variant(id: "org/llama", state: .running, backend: "openai")
        variant.revision = .declared("abc")
        variant.engine = .observed("vLLM")
        let labels = RequestLabels(
            user: "alice@anl.gov", subject: "static:alice", model: "org/llama", route: .chat,
            entry: NodeID(site: "alpha", node: "a1"), server: nil, outcome: .answered, status: 200)
        let run = RequestRun(
            variant: ServedVariant(variant), parameters: ParameterText(json: Array(#"{"temperature":0.5,"seed":7}"#.utf8)),
            finish: "stop")
        let text = RecordText(federation: federation, node: NodeID(site: site, node: "b1"))
        return RecordText.whole(
            requestID: "req_7", at: UInt64(seconds ?? now) * 1000, sharedMembers: text.sharedMembers(of: labels, run),
            inputTokens: 31, outputTokens: nil)
    }

    private func check(_ text: String, at seconds: Int64? = nil) throws(RecordFault) -> [VerifiedRecord] {
        try VerifiedRecord.check(Array(text.utf8), roots: [authority.root], now: UInt64(seconds ?? now))
    }

    /// The verification error, or nil if the record is valid.
    private func fault(_ text: String, at seconds: Int64? = nil) -> String? {
        do throws(RecordFault) {
            _ = try check(text, at: seconds)
            return nil
        } catch {
            switch error {
            case .wrong(let problem): return problem
            case .noRecord(let problem): return "no record: \(problem)"
            }
        }
    }

    private func signed() throws -> String { try SignedRecord.sign(record(), by: try identity(), now: UInt64(now)) }

    @Test func verifiesASignedRecord() throws {
        let text = try signed()
        let proven = try #require(try check(text).first)
        #expect(proven.signer.uri == "spiffe://demo/site/beta/node/b1" && proven.requestID == "req_7")
        #expect(proven.model == "org/llama" && proven.variant == "revision=abc; dtype=unknown")
        #expect(proven.parameters == RequestParameters(json: Array(#"{"seed":7,"temperature":0.5}"#.utf8))?.sha256)
        #expect(!text.contains("alice"), "made to be shown to others")
        let line = VerifyCommand.line(proven)
        #expect(line.hasPrefix("proven: org/llama (revision=abc; dtype=unknown) is the model claimed by the node that "))
        #expect(line.contains("answered the request req_7 of "))
        #expect(line.contains("at site beta; signed by beta/b1 of the federation demo"))
        // Formatting and the order of members do not matter.
        guard case .dictionary(let pairs) = try WireJSON.parse(text) else { return #expect(Bool(false)) }
        let reordered = WireValue.dictionary(pairs.reversed())
        #expect(try check(WireJSON.write(reordered, style: .python, ascii: false)).count == 1)
    }

    @Test func detectsAChangeToAnyField() throws {
        let document = try WireJSON.parse(try signed())
        let changed = try #require(document["record"]).mutations
        #expect(changed.count > 25)
        for record in changed {
            let forged = document.with("record", record)
            let problem = fault(WireJSON.write(forged, style: .compact))
            #expect(problem?.hasSuffix("was changed: it is not what was signed") == true, "\(problem ?? "accepted")")
        }
    }

    @Test func detectsAChangedPayload() throws {
        let document = try WireJSON.parse(try signed())
        let token = try #require(document["jws"]?.text)
        let parts = token.split(separator: ".").map(String.init)
        let payload = try #require(Base64.decodeURL(parts[1]))
        let other = WireJSON.write(
            try WireJSON.parse(payload).with("model", .string("org/another")), style: .compact)
        let forged = [parts[0], Base64.encodeURL(Array(other.utf8)), parts[2]].joined(separator: ".")
        let both = document.with("jws", .string(forged)).with("record", try WireJSON.parse(other))
        #expect(fault(WireJSON.write(both, style: .compact))?.hasPrefix("the signature is invalid") == true)
    }

    @Test func rejectsOtherSigners() throws {
        let one = try WireJSON.parse(try signed())
        // The right certificate beside another key's signature.
        let other = try WireJSON.parse(try SignedRecord.sign(record(), by: try identity(), now: UInt64(now)))
        let mixed = one.with("chain", try #require(other["chain"]))
        #expect(fault(WireJSON.write(mixed, style: .compact))?.contains("signing key does not match") == true)
        // A node of another site.
        let gamma = try SignedRecord.sign(record(), by: try identity(site: "gamma"), now: UInt64(now))
        #expect(fault(gamma)?.contains("the node gamma/b1, not to beta/b1") == true)
        // Another statement of the same node.
        let signer = try identity()
        let token = try JWS.sign(
            payload: Array(record().utf8), type: "meshnode-record+jws", key: signer.key,
            keyID: Digest.hex(signer.certificate.thumbprint))
        let statement = WireValue.dictionary([
            WirePair("record", try WireJSON.parse(record())),
            WirePair("jws", .string(String(decoding: token, as: UTF8.self))),
            WirePair("chain", .list([.string(Base64.encode(signer.certificate.der))])),
        ])
        #expect(fault(WireJSON.write(statement, style: .compact))?.contains("another kind") == true)
    }

    /// Certificates last days, but records are checked years later.
    @Test func certificateMustBeValidAtSigningTime() throws {
        let then = now - 50 * Self.day
        let old = try identity(from: then)
        let text = try SignedRecord.sign(record(at: then), by: old, now: UInt64(then + Self.day))
        #expect(fault(text) == nil, "it has expired since")
        let late = try SignedRecord.sign(record(at: then), by: old, now: UInt64(then + 8 * Self.day))
        #expect(fault(late)?.contains("the certificate expired on") == true)
        let early = try SignedRecord.sign(record(at: then - Self.day), by: old, now: UInt64(then - Self.day))
        #expect(fault(early)?.contains("the certificate is not valid before") == true)
        #expect(fault(try signed(), at: now - 3600)?.contains("in the future") == true)
        let premature = try SignedRecord.sign(record(at: now), by: try identity(), now: UInt64(now - 3600))
        #expect(fault(premature) != nil, "signed before the request came")
    }

    @Test func rejectsOtherFederations() throws {
        let foreign = try FederationAuthority.create(federation: "other", directory: directory.path + "/other")
        let theirs = try SignedRecord.sign(record(federation: "other"), by: try identity(foreign), now: UInt64(now))
        #expect(fault(theirs)?.contains("not trusted") == true)
        // Another federation with the same name.
        let twin = try FederationAuthority.create(federation: "demo", directory: directory.path + "/twin")
        let forged = try SignedRecord.sign(record(), by: try identity(twin), now: UInt64(now))
        #expect(fault(forged)?.contains("not trusted") == true)
        let claimed = try SignedRecord.sign(record(federation: "other"), by: try identity(), now: UInt64(now))
        #expect(fault(claimed)?.contains("belongs to the federation demo") == true)
    }

    @Test func severalSitesSignTheirParts() throws {
        let gamma = try SignedRecord.sign(record(site: "gamma"), by: try identity(site: "gamma"), now: UInt64(now))
        let joined = try #require(SignedRecord.join([gamma, try signed()]))
        #expect(try check(joined).map(\.signer.site) == ["gamma", "beta"])
        let one = try signed()
        #expect(SignedRecord.join([one]) == one)
        #expect(SignedRecord.join([]) == nil && SignedRecord.join([one, "{}"]) == nil)
    }

    @Test(arguments: [
        "", "{", "[]", "{}", "null", #"{"record":{},"jws":"a.b.c"}"#, #"{"record":1,"jws":"a.b.c","chain":["AA=="]}"#,
        #"{"record":{},"jws":7,"chain":[]}"#,
    ])
    func rejectsInputThatIsNotARecord(text: String) { #expect(fault(text)?.hasPrefix("no record: ") == true) }

    @Test(arguments: [
        #"{"record":{},"jws":"a.b.c","chain":[]}"#, #"{"record":{},"jws":"a.b.c","chain":["AAAA"]}"#,
        #"{"record":{},"jws":"a.b.c","chain":[7]}"#,
    ])
    func rejectsAnInvalidChain(text: String) { #expect(fault(text)?.contains("its chain") == true) }
}

extension WireValue {
    /// Returns a copy with one member replaced.
    fileprivate func with(_ name: String, _ value: WireValue) -> WireValue {
        .dictionary((pairs ?? []).map { $0.key.text == name ? WirePair(name, value) : $0 })
    }

    /// Every copy in which exactly one nested value is changed or removed.
    fileprivate var mutations: [WireValue] {
        guard let pairs else { return [self == .string("x") ? .string("y") : .string("x")] }
        return pairs.indices.flatMap { index -> [WireValue] in
            var without = pairs
            without.remove(at: index)
            return [.dictionary(without)]
                + pairs[index].value.mutations.map { value in
                    var changed = pairs
                    changed[index].value = value
                    return .dictionary(changed)
                }
        }
    }
}
