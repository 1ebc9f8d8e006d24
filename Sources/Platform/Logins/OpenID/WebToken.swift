import Base
import Trust

/// A JSON Web Token (RFC 7519) whose signature has not been checked.
public struct WebToken: Sendable {
    let header: WireValue
    let claims: WireValue
    private let signed: [UInt8]
    private let signature: [UInt8]

    /// Maximum size of a token, in bytes. Entra's tokens contain up to 200 groups.
    static let maxBytes = 16_384

    /// nil for an opaque token.
    public init?(_ token: [UInt8]) {
        guard token.count <= Self.maxBytes else { return nil }
        let parts = token.split(separator: UInt8(ascii: "."), maxSplits: 3, omittingEmptySubsequences: false)
        func decoded(_ index: Int) -> [UInt8]? { Base64.decodeURL(ArraySlice(parts[index])) }
        guard parts.count == 3, let header = decoded(0).flatMap(WireValue.parseClaims), header.pairs != nil,
            let claims = decoded(1).flatMap(WireValue.parseClaims)
        else { return nil }
        self.header = header
        self.claims = claims
        signed = Array(token[..<parts[1].endIndex])
        signature = decoded(2) ?? []
    }

    /// The issuer that the token claims; nil unless it is safe to quote in messages.
    public var issuer: String? { claims["iss"]?.text.flatMap { isVisibleASCII($0, atMost: 256) ? $0 : nil } }

    /// The signature algorithm; nil for `none`, HMAC, or any critical extension, since none is supported (RFC 7515 §4.1.11).
    var algorithm: WebSignatureAlgorithm? {
        header["crit"] == nil ? header["alg"]?.text.flatMap { WebSignatureAlgorithm(rawValue: $0) } : nil
    }

    /// Whether this is an access token. Providers sign ID, refresh and logout tokens with the same keys.
    var isAccessToken: Bool {
        let type = header["typ"]?.text?.lowercased() ?? "jwt"
        guard type == "jwt" else { return ["at+jwt", "application/at+jwt"].contains(type) }
        guard claims["c_hash"] == nil, claims["events"] == nil, claims["typ"]?.text?.lowercased() ?? "bearer" == "bearer"
        else { return false }
        // Dex makes its access tokens as ID tokens. authentik copies the nonce into them, and adds `uid`.
        return isFromDex
            || claims["at_hash"] == nil
                && (claims["nonce"] == nil || ["scope", "scp", "uid"].contains { claims[$0] != nil })
    }

    /// Dex's subject is a protocol buffer of two strings, a user and a connector, in base64url.
    private var isFromDex: Bool {
        guard var rest = claims["sub"]?.text.flatMap({ Base64.decodeURL($0)?[...] }) else { return false }
        for tag: UInt8 in [0x0A, 0x12] {
            guard rest.popFirst() == tag, let low = rest.popFirst() else { return false }
            let length = Int(low & 0x7F) | (low < 0x80 ? 0 : Int(rest.popFirst() ?? 0) << 7)
            guard rest.count >= length else { return false }
            rest.removeFirst(length)
        }
        return rest.isEmpty
    }

    /// Keys that the token itself carries or points to are ignored.
    func isSigned(byAnyOf keys: [SigningKey]) -> Bool {
        guard let algorithm else { return false }
        let id = header["kid"]?.text
        return keys.contains {
            (id == nil || $0.id == nil || $0.id == id) && $0.algorithms.contains(algorithm.rawValue)
                && $0.key.verifies(signature, over: signed, by: algorithm)
        }
    }
}

/// One key of a provider's key set (RFC 7517).
struct SigningKey: Sendable {
    let id: String?
    /// The key's own `alg`, or else those of the discovery document.
    let algorithms: [String]
    let key: PublicKey

    static let maxKeys = 64

    /// Parses a key set, skipping encryption keys, weak keys and unsupported key types.
    static func all(in set: [WireValue], announced: [String]) -> [SigningKey] {
        set.prefix(maxKeys).compactMap { entry in
            func number(_ name: String) -> [UInt8] {
                entry[name]?.text.flatMap { Base64.decodeURL(String($0.prefix { $0 != "=" })) } ?? []
            }
            let key: PublicKey? =
                switch (entry["kty"]?.text, entry["crv"]?.text) {
                case ("RSA", _): .rsa(modulus: number("n"), exponent: number("e"))
                case ("EC", "P-256"): .p256(x: number("x"), y: number("y"))
                default: nil
                }
            guard let key, entry["use"]?.text ?? "sig" == "sig" else { return nil }
            let fallback = announced.isEmpty ? [WebSignatureAlgorithm.rs256.rawValue] : announced
            return SigningKey(id: entry["kid"]?.text, algorithms: entry["alg"]?.texts ?? fallback, key: key)
        }
    }
}
