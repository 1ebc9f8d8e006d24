import Base

/// JSON Web Signatures in compact form (RFC 7515 §3.1), restricted to ES256 (RFC 7518 §3.4).
public enum JWS {
    /// Hard limit on a token's size, regardless of the caller's limit.
    public static let maximumBytes = 16 << 20

    /// A parsed but unverified token. Trust none of it before `verify`.
    public struct Parsed: Sendable {
        /// `typ`: the kind of statement. Callers must check it, so that one kind cannot pass for another.
        public let type: String?
        /// `kid`: the key that the token claims to be signed with.
        public let keyID: String?
        public let payload: [UInt8]
        /// The whole token, whose first `signedByteCount` bytes are what was signed.
        public let token: [UInt8]
        public let signedByteCount: Int
        /// r and s, 64 bytes.
        public let signature: [UInt8]
    }

    /// - Parameters:
    ///   - type: `typ` of the header, which keeps kinds of statements apart; visible ASCII.
    ///   - keyID: `kid` of the header, the thumbprint of the signer's certificate in hexadecimal.
    /// - Returns: the token, ASCII.
    public static func sign(payload: [UInt8], type: String, key: PrivateKey, keyID: String) throws(TrustError) -> [UInt8] {
        guard payload.count <= maximumBytes / 2 else { throw TrustError(.limitExceeded, "too much to sign at once") }
        var token = Array(Base64.encodeURL(try JWSHeader.encode(type: type, keyID: keyID)).utf8)
        token.append(dot)
        token += Base64.encodeURL(payload).utf8
        let signature = try key.signES256(token)
        token.append(dot)
        token += Base64.encodeURL(signature).utf8
        return token
    }

    /// Parses a token without verifying it.
    ///
    /// - Throws: `.limitExceeded` above `maxBytes`; `.malformedToken` if it is not three parts of canonical base64url, if its header has anything
    ///   but ES256, `kid` and `typ`, or if the signature is not 64 bytes.
    public static func parse(_ token: [UInt8], maxBytes: Int) throws(TrustError) -> Parsed {
        guard token.count <= min(maxBytes, maximumBytes) else {
            throw TrustError(.limitExceeded, "a token of \(token.count) bytes, \(min(maxBytes, maximumBytes)) allowed")
        }
        let parts = token.split(separator: dot, maxSplits: 3, omittingEmptySubsequences: false)
        guard parts.count == 3 else { throw TrustError(.malformedToken, "a token has three parts joined by dots") }
        // Reject an oversized header before allocating memory to decode it.
        guard parts[0].count <= JWSHeader.maximumBytes * 2 else { throw JWSHeader.refused("it is too long") }
        let header = try JWSHeader(try decoded(parts[0], "header"))
        let payload = try decoded(parts[1], "payload")
        let signature = try decoded(parts[2], "signature")
        guard signature.count == ES256.signatureByteCount else {
            throw TrustError(.malformedToken, "an ES256 signature has 64 bytes, this one \(signature.count)")
        }
        return Parsed(
            type: header.type, keyID: header.keyID, payload: payload, token: token, signedByteCount: parts[1].endIndex,
            signature: signature)
    }

    /// Verifies the token's signature with a certificate's key. The caller must have verified the certificate.
    ///
    /// - Throws: `.badSignature`.
    public static func verify(_ parsed: Parsed, certificate: Certificate) throws(TrustError) {
        try verify(parsed, key: certificate.publicKey)
    }

    /// Verifies the token's signature with a key that is trusted by other means.
    public static func verify(_ parsed: Parsed, key: PublicKey) throws(TrustError) {
        let isValid = parsed.token.withUnsafeBytes {
            key.verifiesES256(parsed.signature, over: UnsafeRawBufferPointer(rebasing: $0[..<parsed.signedByteCount]))
        }
        guard isValid else { throw TrustError(.badSignature, "the token's signature was not made with the expected key") }
    }

    private static let dot = UInt8(ascii: ".")

    private static func decoded(_ part: ArraySlice<UInt8>, _ name: String) throws(TrustError) -> [UInt8] {
        guard let bytes = Base64.decodeURL(part) else {
            throw TrustError(.malformedToken, "the token's \(name) is not canonical base64 (RFC 4648)")
        }
        return bytes
    }
}

/// A token's protected header (RFC 7515 §4), restricted to what MeshNode writes: `alg`, `kid` and `typ`, each at most once, as visible ASCII
/// strings without escapes or whitespace. Anything else is rejected, not ignored: an embedded key, a key URL or an extension can only be an
/// attack here.
struct JWSHeader {
    var keyID: String?
    var type: String?

    static let algorithm = "ES256"
    static let maximumBytes = 1024
    static let maxValueBytes = 256

    /// The header as JSON.
    ///
    /// - Throws: `.malformedToken` for values that would need escapes.
    static func encode(type: String, keyID: String) throws(TrustError) -> [UInt8] {
        for (name, value) in [("typ", type), ("kid", keyID)] where !isPlain(value) {
            throw TrustError(
                .malformedToken, "\(name) must be 1 to \(maxValueBytes) visible ASCII characters without quotes")
        }
        return Array(#"{"alg":"\#(algorithm)","kid":"\#(keyID)","typ":"\#(type)"}"#.utf8)
    }

    /// - Throws: `.malformedToken` naming what is wrong.
    init(_ bytes: [UInt8]) throws(TrustError) {
        guard bytes.count <= Self.maximumBytes else { throw Self.refused("it is longer than \(Self.maximumBytes) bytes") }
        var members = JWSHeaderMembers(bytes)
        var algorithm: String?
        while let (name, value) = try members.next() {
            switch name {
            case "alg" where algorithm == nil: algorithm = value
            case "kid" where keyID == nil: keyID = value
            case "typ" where type == nil: type = value
            case "alg", "kid", "typ": throw Self.refused("\(name) appears twice")
            default: throw Self.refusedMember(name)
            }
        }
        guard let algorithm else { throw Self.refused("it names no algorithm") }
        guard algorithm == Self.algorithm else {
            throw Self.refused("the algorithm is \(printable(algorithm.utf8, limit: 32)), only ES256 is accepted")
        }
    }

    static func refused(_ reason: String) -> TrustError { TrustError(.malformedToken, "token header refused: \(reason)") }

    static func refusedMember(_ name: String) -> TrustError {
        let printableName = printable(name.utf8, limit: 32)
        switch name {
        case "jwk", "jku", "x5c", "x5u", "x5t", "x5t#S256": return refused("\(printableName) carries its own key")
        case "crit", "b64": return refused("\(printableName) asks for an extension")
        default: return refused("\(printableName) is not expected there")
        }
    }

    static func isPlain(_ value: String) -> Bool {
        (1...maxValueBytes).contains(value.utf8.count)
            && value.utf8.allSatisfy { (0x21...0x7e).contains($0) && $0 != UInt8(ascii: "\"") && $0 != UInt8(ascii: "\\") }
    }
}

/// Parses a flat JSON object of plain strings, one member at a time. A member with a non-string value is rejected by name.
struct JWSHeaderMembers {
    private let bytes: [UInt8]
    private var position = 0
    private var count = 0

    init(_ bytes: [UInt8]) { self.bytes = bytes }

    /// The next member; nil at the end of the object, which must also be the end of the input.
    mutating func next() throws(TrustError) -> (name: String, value: String)? {
        if count == 0 { try expect(UInt8(ascii: "{")) }
        if take(UInt8(ascii: "}")) {
            guard position == bytes.count else { throw malformed }
            return nil
        }
        if count > 0 { try expect(UInt8(ascii: ",")) }
        count += 1
        let name = try string()
        try expect(UInt8(ascii: ":"))
        guard position < bytes.count, bytes[position] == UInt8(ascii: "\"") else {
            switch name {
            case "alg", "kid", "typ": throw JWSHeader.refused("\(name) is not a string")
            default: throw JWSHeader.refusedMember(name)
            }
        }
        return (name, try string())
    }

    private mutating func string() throws(TrustError) -> String {
        try expect(UInt8(ascii: "\""))
        let start = position
        while position < bytes.count, bytes[position] != UInt8(ascii: "\"") {
            // Escapes could hide a duplicate name.
            guard (0x21...0x7e).contains(bytes[position]), bytes[position] != UInt8(ascii: "\\") else { throw malformed }
            position += 1
        }
        let text = bytes[start..<position]
        try expect(UInt8(ascii: "\""))
        guard text.count <= JWSHeader.maxValueBytes else {
            throw JWSHeader.refused("a value is longer than \(JWSHeader.maxValueBytes) bytes")
        }
        return String(decoding: text, as: UTF8.self)
    }

    private mutating func take(_ byte: UInt8) -> Bool {
        guard position < bytes.count, bytes[position] == byte else { return false }
        position += 1
        return true
    }

    private mutating func expect(_ byte: UInt8) throws(TrustError) {
        guard take(byte) else { throw malformed }
    }

    private var malformed: TrustError {
        JWSHeader.refused("it is not a JSON object of plain strings (byte \(position))")
    }
}
