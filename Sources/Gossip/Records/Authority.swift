/// Signs our records and verifies those of other nodes. The I/O shell implements it with JWS ES256, JSON and certificates.
public protocol RecordAuthority {
    /// Signs one of our own records with the node's key.
    func sign(_ record: Record) throws(SigningFailure) -> [UInt8]

    /// Verifies a token and returns its record.
    ///
    /// - Parameters:
    ///   - token: untrusted input of at most `Settings.maximumRecordBytes` bytes.
    ///   - identity: the origin's previously verified identity, whose certificate signs its other records; nil if the token should be an identity
    ///     record, which carries its own certificate.
    /// - Throws: `malformed`, `badSignature`, `wrongOrigin` (signed by a key that is not the origin's), `unknownOrigin`, `foreignFederation`,
    ///   `expired` or `revoked`. The machine itself checks the rest (stale, future-dated, …).
    func open(_ token: [UInt8], identity: Identity?) throws(RecordRefusal) -> Record

    /// Like `open`, but returns the record with its token. An authority that serves many machines may return the same object to all.
    func openShared(_ token: [UInt8], identity: SignedRecord?) throws(RecordRefusal) -> SignedRecord
}

extension RecordAuthority {
    public func openShared(_ token: [UInt8], identity: SignedRecord?) throws(RecordRefusal) -> SignedRecord {
        SignedRecord(record: try open(token, identity: identity?.record.identity), token: token)
    }
}

/// Signing with this node's key failed.
public struct SigningFailure: Error, Hashable, Sendable {
    public var reason: String
    public init(_ reason: String) { self.reason = reason }
}

/// Why a record was rejected. Each cause has its own counter.
public enum RecordRefusal: String, Error, Hashable, CaseIterable, Sendable {
    /// Not a valid record, or its header does not match its body.
    case malformed
    case badSignature
    /// A catalog or load that arrived before its origin's identity of that generation.
    case unknownOrigin
    case foreignFederation
    /// The origin's certificate does not (yet) chain to anything trusted here.
    case untrusted
    /// A record by one node about another.
    case wrongOrigin
    case oversized
    /// Issued more than `Settings.futureLeewaySeconds` ahead of our clock.
    case futureDated
    /// The certificate has expired.
    case expired
    /// The certificate or its site's admission was revoked.
    case revoked
    /// The same version was signed with other contents.
    case equivocation
    /// Older than what we hold.
    case stale
    /// The record's generation is dead or has left. Only a higher one can return.
    case buried
    /// No room for another node, or for more bytes.
    case full
}

/// A record and the signed token that proves it to others. Shared, never copied: a node holds thousands.
public final class SignedRecord: Sendable, Equatable {
    public let record: Record
    public let token: [UInt8]
    /// For an identity, its origin's mesh address. Cached here because every message needs it and an identity is large to copy.
    let mesh: String?
    package let certificate: String?

    public init(record: Record, token: [UInt8]) {
        self.record = record
        self.token = token
        let identity = record.identity
        mesh = identity?.mesh
        certificate = identity?.certificate
    }

    public static func == (a: SignedRecord, b: SignedRecord) -> Bool {
        a === b || (a.token == b.token && a.record == b.record)
    }
}

/// A cache of recent tokens that are inherently invalid, so that a repeat from the same peer is not verified again. Entries are per peer, so a
/// crafted hash collision only affects the peer that crafted it.
struct RefusedTokens: Sendable {
    private var ring: [(key: UInt64, cause: RecordRefusal)] = []
    private var next = 0
    static let capacity = 64

    func cause(of token: [UInt8], from peer: UInt64) -> RecordRefusal? {
        guard !ring.isEmpty else { return nil }
        let key = RefusedTokens.key(token, peer)
        return ring.first { $0.key == key }?.cause
    }

    mutating func insert(_ token: [UInt8], from peer: UInt64, _ cause: RecordRefusal) {
        // Do not cache rejections that depend on our state or the time; the token may be accepted later.
        guard cause.penalty > 0, cause != .oversized else { return }
        let entry = (RefusedTokens.key(token, peer), cause)
        if ring.count < RefusedTokens.capacity {
            ring.append(entry)
        } else {
            ring[next] = entry
            next = (next + 1) % RefusedTokens.capacity
        }
    }

    private static func key(_ token: [UInt8], _ peer: UInt64) -> UInt64 {
        var hash = mix64(peer)
        for byte in token { hash = (hash ^ UInt64(byte)) &* 0x100_0000_01b3 }
        return mix64(hash)
    }
}
