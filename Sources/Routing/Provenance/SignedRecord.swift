import Base
public import Trust

/// A record with the signature of the node that ran the request, as people keep it in a file:
/// `{"record":{…},"jws":"…","chain":["…"]}`.
///
/// What counts is in `jws` (ES256); `record` is the same for people to read. `chain` is what leads from the signer's certificate, which
/// stands first, to the federation's root, which does not: whoever checks it must have that from elsewhere. Where several nodes gave parts
/// of one answer, `earlier` has the records of those before the last.
public enum SignedRecord {
    /// `typ` of the signature's header: no other statement of a node passes for a record.
    static let type = "meshnode-provenance+jws"
    /// Bytes of one signed record, and of a whole file.
    public static let bytes = 65_536
    public static let fileBytes = 1 << 20

    /// - Parameters:
    ///   - record: as `RequestRun.record` made it.
    ///   - now: seconds since 1970.
    /// - Throws: what cannot be signed, or is no record.
    public static func sign(
        _ record: String, by identity: IdentityFiles.Identity, now: UInt64
    ) throws(TrustError) -> String {
        guard case .dictionary(let pairs)? = try? WireJSON.parse(record) else {
            throw TrustError(.malformedEncoding, "this is no record of a request")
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

    /// Puts together what several nodes signed for one answer.
    ///
    /// - Returns: nil where one of them is no signed record.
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
