import Base
public import Trust

/// A record that holds: its node signed it, and the federation's root stands behind that node.
public struct ProvenRecord: Sendable, Equatable {
    /// Who signed it.
    public let signer: SPIFFEID
    public let requestID: String
    /// As the record has them, in UTC.
    public let at: String
    public let signedAt: String
    public let model: String
    /// `revision=…; dtype=…`, as answers have it in `X-Mesh-Variant`.
    public let variant: String
    /// The site whose endpoint ran it, where that was not the signer's own.
    public let endpointSite: String?
    /// Of the parameters; nil: it tells none.
    public let parameters: String?
}

/// Why a record proves nothing.
public enum RecordFault: Error, Sendable, Equatable {
    /// It is none at all.
    case noRecord(String)
    /// It is one, and something is wrong with it.
    case wrong(String)
}

extension ProvenRecord {
    /// Seconds by which clocks may differ.
    static let leewaySeconds: UInt64 = 300
    private static let earlierAllowed = 16

    /// Checks a file of signed records, the earliest part of the answer first. Asks nobody.
    ///
    /// - Parameters:
    ///   - roots: of the federation, at the time of the record.
    ///   - now: seconds since 1970.
    public static func check(
        _ file: [UInt8], roots: [Certificate], now: UInt64
    ) throws(RecordFault) -> [ProvenRecord] {
        guard file.count <= SignedRecord.fileBytes, let document = try? WireJSON.parse(file) else {
            throw .noRecord("this is no JSON of at most \(SignedRecord.fileBytes) bytes")
        }
        let earlier = document["earlier"]?.items ?? []
        guard earlier.count <= earlierAllowed else { throw .noRecord("more than \(earlierAllowed) earlier records") }
        var proven: [ProvenRecord] = []
        for part in earlier + [document] { proven.append(try check(part, roots, now)) }
        guard proven.allSatisfy({ $0.requestID == proven[0].requestID }) else {
            throw .wrong("the records are of different requests")
        }
        return proven
    }

    private static func check(
        _ document: WireValue, _ roots: [Certificate], _ now: UInt64
    ) throws(RecordFault) -> ProvenRecord {
        guard let readable = document["record"], readable.pairs != nil, let token = document["jws"]?.text,
            let encoded = document["chain"]?.items
        else { throw .noRecord("this is no signed record: it needs record, jws and chain") }

        // 1) Who is said to have signed it, and whether that key did.
        let chain = try certificates(encoded)
        let parsed: JWS.Parsed
        do throws(TrustError) {
            parsed = try JWS.parse(Array(token.utf8), maxBytes: SignedRecord.bytes)
            guard parsed.type == SignedRecord.type else {
                throw TrustError(.malformedToken, "it is a signed statement of another kind")
            }
            guard parsed.keyID == Digest.hex(chain[0].thumbprint) else {
                throw TrustError(.badSignature, "it was signed by another key than that of the certificate beside it")
            }
            try JWS.verify(parsed, certificate: chain[0])
        } catch { throw .wrong("the signature does not hold: \(error.message)") }

        // 2) Whether people read what was signed.
        guard let signed = try? WireJSON.parse(parsed.payload), let signedPairs = signed.pairs else {
            throw .wrong("what was signed is no record")
        }
        for name in (signedPairs + (readable.pairs ?? [])).compactMap(\.key.text)
        where !isSame(signed[name], readable[name]) {
            throw .wrong("\(printed(name)) was changed: it is not what was signed")
        }

        // 3) Whether the signer was, then, the node that is named, by the federation's word.
        return try proven(signed, by: chain, roots, now)
    }

    private static func proven(
        _ record: WireValue, by chain: [Certificate], _ roots: [Certificate], _ now: UInt64
    ) throws(RecordFault) -> ProvenRecord {
        func text(_ name: String) throws(RecordFault) -> String {
            guard let text = record[name]?.text else { throw .wrong("the record does not tell \(name)") }
            return text
        }
        let (at, signedAt) = (try text("at"), try text("signedAt"))
        guard let came = Timestamp.milliseconds(at), let moment = Timestamp.milliseconds(signedAt) else {
            throw .wrong("the record's times are none")
        }
        let seconds = moment / 1000
        guard seconds <= now + leewaySeconds else { throw .wrong("it was signed in the future, at \(signedAt)") }
        guard came / 1000 <= seconds + leewaySeconds else { throw .wrong("it was signed before the request came") }
        let (federation, site, node) = (try text("federation"), try text("site"), try text("node"))
        let signer: SPIFFEID
        do throws(PeerRefusal) {
            signer = try PeerVerifier(federation: federation, roots: roots).verify(
                chain: chain, now: Int64(seconds), expected: (site: site, node: node))
        } catch {
            throw .wrong("\(printed("\(site)/\(node)")) is not proven to have signed it at \(signedAt): \(error)")
        }
        func fact(_ name: String) -> String { record["variant"]?[name]?["value"]?.text ?? "unknown" }
        return ProvenRecord(
            signer: signer, requestID: try text("requestId"), at: at, signedAt: signedAt, model: try text("model"),
            variant: "revision=\(fact("revision")); dtype=\(fact("dtype"))", endpointSite: record["endpointSite"]?.text,
            parameters: record["parameters"]?["sha256"]?.text)
    }

    private static func certificates(_ encoded: [WireValue]) throws(RecordFault) -> [Certificate] {
        guard (1...PeerVerifier.maximumIntermediatesShown + 1).contains(encoded.count) else {
            throw .wrong("its chain has \(encoded.count) certificates")
        }
        var chain: [Certificate] = []
        do throws(TrustError) {
            for entry in encoded { chain.append(try Certificate(der: try Base64.decode(entry.text ?? "-"))) }
        } catch { throw .wrong("certificate \(chain.count + 1) of its chain is damaged: \(error.message)") }
        return chain
    }

    /// Whether two values say the same: tools that lay JSON out anew may write 1.0 for 1 and order members in their own way.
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

    /// For a line on a terminal.
    private static func printed(_ text: String) -> String { printable(text.utf8, limit: 64) }
}
