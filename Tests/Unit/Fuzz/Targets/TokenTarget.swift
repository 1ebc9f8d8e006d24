import Base
import FoundationEssentials

@testable import API
@testable import Logins
@testable import Trust

/// Reads the input as each kind of token. Identity assertions, gossip's records and signed statements are all JWS.
enum TokenTarget {
    static func run(_ input: [UInt8]) throws {
        try checkBase64(input)
        try checkKey(input)
        if let id = try? SPIFFEID(uri: input.string) { try check(input.equals(id.uri), "a node's name has one spelling") }
        // The fuzzer cannot see through base64 and checksums, so the input is also taken as what a token encodes.
        let (header, claims) = input[...].cut(at: "\n") ?? (input[...], [])
        let signature = Bytes(repeating: 1, count: 64)
        let encoded = [header, claims, signature].map { Base64.encodeURL(Array($0)) }.joined(separator: ".")
        for token in [input, Array(encoded.utf8)] {
            try checkSigned(token)
            try checkWebToken(token)
        }
        let checksum = Digest.sha256(input).prefix(InviteToken.checksumBytes)
        for text in [input.string, InviteToken.prefix + Base64.encodeURL(input + checksum)] {
            guard let invitation = try? InviteToken(text) else { continue }
            try check(
                try InviteToken(invitation.text), equals: invitation, "reading an invitation is the reverse of writing")
        }
    }

    private static func checkBase64(_ input: [UInt8]) throws {
        try check(Base64.decodeURL(Base64.encodeURL(input)), equals: input, "decoding is the reverse of encoding")
        if let bytes = Base64.decode(input.string) {
            try check(input.equals(Base64.encode(bytes)), "bytes have one encoding")
        }
    }

    private static func checkKey(_ input: [UInt8]) throws {
        guard let site = input.withExactCopy(KeyText.site) else { return }
        try check(input.starts(with: "mk_\(site)_".utf8), "a key begins with its site")
        let key = Array(KeyText.make(site: site).text.utf8)
        try check(key.withExactCopy(KeyText.site), equals: site, "a new key names its site")
    }

    /// The three parts of a compact token (RFC 7515 §7.1), decoded by Foundation.
    private static func parts(of token: [UInt8]) -> [[UInt8]?] {
        token[...].components(separatedBy: ".").map { part in
            let standard = part.map { $0.isOne(of: "-") ? UInt8(ascii: "+") : $0.isOne(of: "_") ? UInt8(ascii: "/") : $0 }
            let padding = repeatElement(UInt8(ascii: "="), count: -part.count & 3)
            return Data(base64Encoded: Data(standard + padding)).map { Array($0) }
        }
    }

    private static func checkSigned(_ token: [UInt8]) throws {
        guard let parsed = try? JWS.parse(token, maxBytes: .max) else { return }
        let parts = parts(of: token)
        try check(Array(parts.dropFirst()), equals: [parsed.payload, parsed.signature], "Foundation decodes the same parts")
        try check(parsed.signedByteCount, equals: token.lastIndex(of: UInt8(ascii: ".")), "header and payload are signed")
        let header = try WireJSON.parseStrictly(parts[0] ?? [])
        let found = ["alg": "ES256", "kid": parsed.keyID, "typ": parsed.type].compactMapValues { $0 }
        let expected = Dictionary(uniqueKeysWithValues: (header.pairs ?? []).map { ($0.name, $0.value.text) })
        try check(found, equals: expected, "the JSON reader finds the same header")
    }

    private static func checkWebToken(_ text: [UInt8]) throws {
        guard let token = WebToken(text) else { return }
        let decoded = try parts(of: text).dropLast().map { try WireJSON.parse($0 ?? []) }
        try check([token.header, token.claims], equals: decoded, "Foundation decodes the same header and claims")
        let isAllowed = ["RS256", "PS256", "ES256"].contains(token.header["alg"]?.text) && token.header["crit"] == nil
        try check(token.algorithm != nil, equals: isAllowed, "three algorithms are accepted, without extensions")
        _ = token.isAccessToken
        // The claims are also read as the one key of a provider.
        let keys = SigningKey.all(in: [token.claims], announced: [])
        _ = token.isSigned(byAnyOf: keys)
    }
}
