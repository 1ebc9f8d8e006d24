import Base
import Trust

/// A JSON Web Token (RFC 7519) whose signature has not been checked.
public struct WebToken: Sendable {
    let header: WireValue
    let claims: WireValue
    private let signed: [UInt8]
    private let signature: [UInt8]

    /// nil for an opaque token.
    public init?(_ token: [UInt8]) {
        guard token.count <= OpenIDService.tokenBytes else { return nil }
        let parts = token.split(separator: UInt8(ascii: "."), maxSplits: 3, omittingEmptySubsequences: false)
        func decoded(_ index: Int) -> [UInt8]? { try? Base64.decodeURL(String(decoding: parts[index], as: UTF8.self)) }
        guard parts.count == 3, let header = decoded(0).flatMap(WireValue.parseClaims), header.pairs != nil,
            let claims = decoded(1).flatMap(WireValue.parseClaims)
        else { return nil }
        self.header = header
        self.claims = claims
        signed = Array(token[..<parts[1].endIndex])
        signature = decoded(2) ?? []
    }

    /// The issuer that the token claims to come from; nil unless it can be quoted.
    public var issuer: String? { claims["iss"]?.text.flatMap { isVisibleASCII($0, atMost: 256) ? $0 : nil } }

    /// nil for `none`, HMAC, and critical extensions, of which none is understood (RFC 7515 §4.1.11).
    var algorithm: WebSignatureAlgorithm? {
        header["crit"] == nil ? header["alg"]?.text.flatMap { WebSignatureAlgorithm(rawValue: $0) } : nil
    }

    /// Providers sign ID, refresh and logout tokens with the same keys.
    var isAccessToken: Bool {
        switch header["typ"]?.text?.lowercased() ?? "jwt" {
        case "at+jwt", "application/at+jwt": true
        case "jwt":
            ["at_hash", "c_hash", "events"].allSatisfy { claims[$0] == nil }
                && claims["typ"]?.text?.lowercased() ?? "bearer" == "bearer"
                && (claims["nonce"] == nil || claims["scope"] != nil || claims["scp"] != nil)
        default: false
        }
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

    static let limit = 64

    /// Leaves out keys for encryption, weak ones, and kinds that are not supported.
    static func all(in set: [WireValue], announced: [String]) -> [SigningKey] {
        set.prefix(limit).compactMap { entry in
            func number(_ name: String) -> [UInt8] {
                entry[name]?.text.flatMap { try? Base64.decodeURL(String($0.prefix { $0 != "=" })) } ?? []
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
