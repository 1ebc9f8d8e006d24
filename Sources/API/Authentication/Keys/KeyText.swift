import Trust

/// The form of a key: `mk_SITE_ID_SECRET`, the secret 256 bits in base64url.
enum KeyText {
    static let prefix = "mk_"
    /// Hexadecimal digits in an ID: 48 bits, enough to be unique within a site.
    static let idDigits = 12
    static let maxBytes = 256

    static func make(site: String) -> (id: String, text: String) {
        let id = Digest.hex(Random.bytes(idDigits / 2))
        return (id, "\(prefix)\(site)_\(id)_\(Random.token())")
    }

    /// The site that issued a key; nil if the token is not a key.
    static func site(_ token: UnsafeRawBufferPointer) -> String? {
        guard token.count <= maxBytes, token.starts(with: prefix.utf8) else { return nil }
        let rest = token.dropFirst(prefix.utf8.count)
        guard let end = rest.firstIndex(of: UInt8(ascii: "_")) else { return nil }
        let site = rest[rest.startIndex..<end]
        let isLabel = site.allSatisfy { (97...122).contains($0) || (48...57).contains($0) || $0 == UInt8(ascii: "-") }
        return isLabel && (1...63).contains(site.count) ? String(decoding: site, as: UTF8.self) : nil
    }
}
