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

    /// The tokens of the users' page. Each has its word where a key has its ID, which is hexadecimal.
    enum PageToken: String {
        /// Lasts an hour.
        case session = "page"
        /// A local user's lasting login.
        case login
    }

    static func make(_ kind: PageToken, site: String) -> String { "\(prefix)\(site)_\(kind.rawValue)_\(Random.token())" }

    /// Nil for any other token.
    static func pageToken(_ token: some Collection<UInt8>) -> PageToken? {
        guard token.starts(with: prefix.utf8) else { return nil }
        let parts = token.split(separator: UInt8(ascii: "_"), maxSplits: 3)
        return parts.count == 4 ? PageToken(rawValue: String(decoding: parts[2], as: UTF8.self)) : nil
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
