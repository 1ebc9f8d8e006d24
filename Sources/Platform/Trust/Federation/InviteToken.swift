import Base

/// A one-line invitation that a federation's operator gives to a joining facility.
///
/// It names the site, the address to contact and the root to trust, and carries a single-use secret that authorizes the join. It is useless
/// afterwards.
public struct InviteToken: Sendable, Equatable {
    /// SHA-256 of the root certificate (DER). The server must present a certificate under this root before the secret is sent.
    public let pin: SHA256Digest
    /// 16 random bytes.
    public let secret: [UInt8]
    /// The mesh port to contact, as `HOST:PORT`.
    public let address: String
    /// The federation, and the site in it, that the invitation is for.
    public let federation: String
    public let site: String
    /// The registration authority's identity. The secret is sent to no one else, not even another node of the federation.
    public let authoritySite: String
    public let authorityNode: String

    public static let prefix = "mnj1_"
    static let version: UInt8 = 1
    static let pinBytes = 32
    public static let secretBytes = 16
    static let checksumBytes = 4
    /// Maximum length of the address in bytes, and of the token in characters.
    public static let maxAddressBytes = 260
    public static let maximumCharacters = 512

    /// - Throws: `.limitExceeded`, or `.malformedName` for an invalid address or name.
    public init(
        root: Certificate, secret: [UInt8] = Random.bytes(secretBytes), federation: String, site: String,
        authority: (site: String, node: String), address: String
    ) throws(TrustError) {
        guard secret.count == Self.secretBytes else {
            throw TrustError(.limitExceeded, "a secret of an invitation has \(Self.secretBytes) bytes")
        }
        guard Self.isAddress(address.utf8) else {
            throw TrustError(
                .malformedName, "\"\(printable(address.utf8, limit: 64))\" is not a valid address: expected HOST:PORT")
        }
        guard SPIFFEID.isLabel(site), SPIFFEID.isFederation(federation), SPIFFEID.isLabel(authority.site),
            SPIFFEID.isLabel(authority.node)
        else {
            throw TrustError(
                .malformedName,
                "\"\(printable("\(federation)/\(site)".utf8, limit: 64))\" is not a valid federation and site name")
        }
        pin = root.der.withUnsafeBytes { Digest.sha256($0) }
        self.secret = secret
        self.address = address
        self.federation = federation
        self.site = site
        authoritySite = authority.site
        authorityNode = authority.node
    }

    /// Parses a token, ignoring surrounding whitespace. A checksum verifies its integrity offline.
    ///
    /// - Throws: `.malformedToken`, saying whether the text is not a token, is from a later version, or was truncated or altered.
    public init(_ text: String) throws(TrustError) {
        let trimmed = text.utf8.drop { $0 <= 0x20 }
        let bytes = Array(trimmed.reversed().drop { $0 <= 0x20 }.reversed())
        guard bytes.count <= Self.maximumCharacters else {
            throw TrustError(
                .malformedToken, "this is not an invitation: it is longer than \(Self.maximumCharacters) characters")
        }
        guard bytes.starts(with: Self.prefix.utf8) else {
            throw TrustError(.malformedToken, "this is not an invitation: one begins with \(Self.prefix)")
        }
        let altered = TrustError(
            .malformedToken, "this invitation was truncated or altered: copy all of it again, on one line")
        guard let decoded = Base64.decodeURL(bytes[Self.prefix.utf8.count...]) else { throw altered }
        let minBytes = 1 + Self.pinBytes + Self.secretBytes + Self.checksumBytes
        guard decoded.count > minBytes else { throw altered }
        let body = Array(decoded.dropLast(Self.checksumBytes))
        guard Self.checksum(of: body) == Array(decoded.suffix(Self.checksumBytes)) else { throw altered }
        guard body[0] == Self.version else {
            throw TrustError(.malformedToken, "this invitation is from a later version of meshnode: install that one")
        }
        let pinEnd = 1 + Self.pinBytes
        let secretEnd = pinEnd + Self.secretBytes
        let parts = body[secretEnd...].split(separator: UInt8(ascii: "@"), maxSplits: 1)
        guard let pin = SHA256Digest(hex: Digest.hex(Array(body[1..<pinEnd]))), parts.count == 2, Self.isAddress(parts[1])
        else { throw altered }
        let names = parts[0].split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false).map {
            String(decoding: $0, as: UTF8.self)
        }
        guard names.count == 4, SPIFFEID.isFederation(names[0]), names[1...].allSatisfy(SPIFFEID.isLabel) else {
            throw altered
        }
        self.pin = pin
        secret = Array(body[pinEnd..<secretEnd])
        address = String(decoding: parts[1], as: UTF8.self)
        federation = names[0]
        site = names[1]
        authoritySite = names[2]
        authorityNode = names[3]
    }

    /// The encoded token. Give it to the facility over a confidential channel.
    public var text: String {
        let names = "\(federation)/\(site)/\(authoritySite)/\(authorityNode)"
        let body = [Self.version] + pin.bytes + secret + Array("\(names)@\(address)".utf8)
        return Self.prefix + Base64.encodeURL(body + Self.checksum(of: body))
    }

    /// The hash of the secret, which the node that accepts the join stores.
    public var digest: SHA256Digest { secret.withUnsafeBytes { Digest.sha256($0) } }
    /// Its name in the list of open invitations.
    public var id: String { Digest.hex(Array(digest.bytes.prefix(6))) }

    private static func checksum(of body: [UInt8]) -> [UInt8] { Array(Digest.sha256(body).prefix(checksumBytes)) }

    /// A loose check for visible ASCII with a port. The address is parsed strictly when it is dialed.
    private static func isAddress(_ bytes: some Collection<UInt8>) -> Bool {
        (3...maxAddressBytes).contains(bytes.count) && bytes.allSatisfy { (0x21...0x7e).contains($0) }
            && bytes.contains(UInt8(ascii: ":"))
    }
}
