import Base
import Trust

/// The file format of a record signed by the node that ran the request: `{"record":{…},"jws":"…","chain":["…"]}`.
///
/// `jws` (ES256) is authoritative, and `record` is a readable copy. `chain` starts with the signer's certificate and leads to the federation's
/// root, which is omitted and must come from elsewhere. If several nodes produced parts of one response, `earlier` has the records of all but the
/// last.
public enum SignedRecord {
    /// The `typ` of the JWS header, so that no other statement of a node passes for a record.
    static let type = "meshnode-provenance+jws"
    /// Maximum size of one signed record and of a whole file, in bytes.
    public static let bytes = 65_536
    public static let fileBytes = 1 << 20

    /// - Parameters:
    ///   - record: the JSON from `RecordText.whole`.
    ///   - now: seconds since 1970.
    /// - Throws: if signing fails or the input is not a record.
    public static func sign(
        _ record: String, by identity: IdentityFiles.Identity, now: UInt64
    ) throws(TrustError) -> String {
        guard case .dictionary(let pairs)? = try? WireJSON.parse(record) else {
            throw TrustError(.malformedEncoding, "not a request record")
        }
        let signed = WireValue.dictionary(pairs + [WirePair("signedAt", .string(Timestamp.text(milliseconds: now * 1000)))])
        let token = try JWS.sign(
            payload: Array(WireJSON.write(signed, style: .compact).utf8), type: type, key: identity.key,
            keyID: Digest.hex(identity.certificate.thumbprint))
        let chain = ([identity.certificate] + identity.issuers).map { WireValue.string(Base64.encode($0.der)) }
        return WireJSON.write(
            .dictionary([
                WirePair("record", signed), WirePair("jws", .string(String(decoding: token, as: UTF8.self))),
                WirePair("chain", .list(chain)),
            ]), style: .compact)
    }

    /// Combines the records that several nodes signed for one response.
    ///
    /// - Returns: nil if one of them is not a signed record.
    public static func join(_ texts: [String]) -> String? {
        var documents: [WireValue] = []
        for text in texts {
            guard let document = try? WireJSON.parse(text), document["jws"] != nil else { return nil }
            documents.append(document)
        }
        guard case .dictionary(let last)? = documents.popLast() else { return nil }
        let earlier = documents.isEmpty ? [] : [WirePair("earlier", .list(documents))]
        return WireJSON.write(.dictionary(last + earlier), style: .compact)
    }
}

/// A verified record: its node signed it, and that node's certificate chains to the federation's root.
public struct VerifiedRecord: Sendable, Equatable {
    /// Who signed it.
    public let signer: SPIFFEID
    public let requestID: String
    /// Times of the request and of the signature in UTC, as in the record.
    public let at: String
    public let signedAt: String
    public let model: String
    /// `revision=…; dtype=…`, as in the `X-Mesh-Variant` response header.
    public let variant: String
    /// The site whose endpoint ran it, where that was not the signer's own.
    public let endpointSite: String?
    /// The SHA-256 digest of the parameters, or nil if the record has none.
    public let parameters: String?
}

/// Why a record failed verification.
public enum RecordFault: Error, Sendable, Equatable {
    /// The input is not a record.
    case noRecord(String)
    /// The input is a record, but it is invalid.
    case wrong(String)
}

extension VerifiedRecord {
    /// Seconds by which clocks may differ.
    static let leewaySeconds: UInt64 = 300
    private static let maxEarlierRecords = 16

    /// Verifies a file of signed records offline. Returns them with the earliest part of the response first.
    ///
    /// - Parameters:
    ///   - roots: the federation's roots at the time of the record.
    ///   - now: seconds since 1970.
    public static func check(
        _ file: [UInt8], roots: [Certificate], now: UInt64
    ) throws(RecordFault) -> [VerifiedRecord] {
        guard file.count <= SignedRecord.fileBytes, let document = try? WireJSON.parse(file) else {
            throw .noRecord("expected JSON of at most \(SignedRecord.fileBytes) bytes")
        }
        let earlier = document["earlier"]?.items ?? []
        guard earlier.count <= maxEarlierRecords else { throw .noRecord("more than \(maxEarlierRecords) earlier records") }
        var verifiedRecords: [VerifiedRecord] = []
        for part in earlier + [document] { verifiedRecords.append(try check(part, roots, now)) }
        guard verifiedRecords.allSatisfy({ $0.requestID == verifiedRecords[0].requestID }) else {
            throw .wrong("the records are of different requests")
        }
        return verifiedRecords
    }

    private static func check(
        _ document: WireValue, _ roots: [Certificate], _ now: UInt64
    ) throws(RecordFault) -> VerifiedRecord {
        guard let readable = document["record"], readable.pairs != nil, let token = document["jws"]?.text,
            let encoded = document["chain"]?.items
        else { throw .noRecord("not a signed record: it needs record, jws and chain") }

        // 1) Check the signature against the enclosed certificate.
        let chain = try certificates(encoded)
        let parsed: JWS.Parsed
        do throws(TrustError) {
            parsed = try JWS.parse(Array(token.utf8), maxBytes: SignedRecord.bytes)
            guard parsed.type == SignedRecord.type else {
                throw TrustError(.malformedToken, "it is a signed statement of another kind")
            }
            guard parsed.keyID == Digest.hex(chain[0].thumbprint) else {
                throw TrustError(.badSignature, "the signing key does not match the attached certificate")
            }
            try JWS.verify(parsed, certificate: chain[0])
        } catch { throw .wrong("the signature is invalid: \(error.message)") }

        // 2) Check that the readable copy matches the signed payload.
        guard let signed = try? WireJSON.parse(parsed.payload), let signedPairs = signed.pairs else {
            throw .wrong("the signed payload is not a record")
        }
        for name in (signedPairs + (readable.pairs ?? [])).compactMap(\.key.text)
        where !isSame(signed[name], readable[name]) {
            throw .wrong("\(printed(name)) was changed: it is not what was signed")
        }

        // 3) Check that, when it signed, the federation certified the signer as the named node.
        return try verifiedRecord(signed, by: chain, roots, now)
    }

    private static func verifiedRecord(
        _ record: WireValue, by chain: [Certificate], _ roots: [Certificate], _ now: UInt64
    ) throws(RecordFault) -> VerifiedRecord {
        func text(_ name: String) throws(RecordFault) -> String {
            guard let text = record[name]?.text else { throw .wrong("the record lacks \(name)") }
            return text
        }
        let (at, signedAt) = (try text("at"), try text("signedAt"))
        guard let arrivedAt = Timestamp.milliseconds(at), let moment = Timestamp.milliseconds(signedAt) else {
            throw .wrong("the record has an invalid timestamp")
        }
        let seconds = moment / 1000
        guard seconds <= now + leewaySeconds else { throw .wrong("it was signed in the future, at \(signedAt)") }
        guard arrivedAt / 1000 <= seconds + leewaySeconds else { throw .wrong("it was signed before the request arrived") }
        let (federation, site, node) = (try text("federation"), try text("site"), try text("node"))
        let signer: SPIFFEID
        do throws(PeerRefusal) {
            signer = try PeerVerifier(federation: federation, roots: roots).verify(
                chain: chain, now: Int64(seconds), expected: (site: site, node: node))
        } catch {
            throw .wrong("\(printed("\(site)/\(node)")) is not proven to have signed it at \(signedAt): \(error)")
        }
        func fact(_ name: String) -> String { record["variant"]?[name]?["value"]?.text ?? "unknown" }
        return VerifiedRecord(
            signer: signer, requestID: try text("requestId"), at: at, signedAt: signedAt, model: try text("model"),
            variant: "revision=\(fact("revision")); dtype=\(fact("dtype"))", endpointSite: record["endpointSite"]?.text,
            parameters: record["parameters"]?["sha256"]?.text)
    }

    private static func certificates(_ encoded: [WireValue]) throws(RecordFault) -> [Certificate] {
        guard (1...PeerVerifier.maxPresentedIntermediates + 1).contains(encoded.count) else {
            throw .wrong("its chain has \(encoded.count) certificates")
        }
        var chain: [Certificate] = []
        do throws(TrustError) {
            for entry in encoded { chain.append(try Certificate(base64: entry.text ?? "-")) }
        } catch { throw .wrong("certificate \(chain.count + 1) of its chain is damaged: \(error.message)") }
        return chain
    }

    /// Whether two values are equivalent. Tools that reformat JSON may write 1.0 for 1 and reorder members.
    private static func isSame(_ one: WireValue?, _ other: WireValue?) -> Bool {
        guard let one, let other else { return one == nil && other == nil }
        if let pairs = one.pairs, let others = other.pairs {
            return pairs.count == others.count && pairs.allSatisfy { isSame($0.value, other[$0.key.text ?? ""]) }
        }
        if let items = one.items, let others = other.items {
            return items.count == others.count && zip(items, others).allSatisfy { isSame($0, $1) }
        }
        return one == other || one.number != nil && one.number == other.number
    }

    /// Truncates and sanitizes text for a terminal.
    private static func printed(_ text: String) -> String { printable(text.utf8, limit: 64) }
}
