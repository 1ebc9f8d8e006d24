import Gossip

/// A simulated signed record: certificate, signature, the record in canonical form, and zero padding.
struct Token: Sendable {
    var certificate: Certificate
    /// The root's signature on the certificate.
    var certification: UInt64
    /// The token's serial number, which locates it in the registry's cache.
    var number: UInt64
    var record: Record

    private static let magic: UInt64 = 0x6d73
    private static let signatureOffset = 36
    private static let recordOffset = 44

    /// - Parameters:
    ///   - key: the signing key. Only the certificate's own key verifies.
    ///   - byteCount: the token's total size. It grows if the record needs more.
    func bytes(signedWith key: UInt64, byteCount: Int) -> [UInt8] {
        var writer = ByteWriter(capacity: max(byteCount, 256))
        writer.integer(Token.magic, width: 2)
        writer.integer(UInt64(certificate.node), width: 4)
        writer.integer(UInt64(certificate.key), width: 4)
        writer.integer(UInt64(certificate.root.rawValue), width: 2)
        writer.integer(certificate.notAfter, width: 8)
        writer.integer(certification, width: 8)
        writer.integer(number, width: 8)
        writer.integer(0, width: 8)
        CanonicalRecord.write(record, to: &writer)
        writer.pad(to: byteCount)
        let signature = Token.signature(of: writer.bytes, key: key)
        writer.replace(at: Token.signatureOffset, with: signature)
        return writer.bytes
    }

    /// Parses an untrusted token without verifying it.
    static func read(_ bytes: [UInt8]) throws(RecordRefusal) -> (token: Token, signature: UInt64) {
        var reader = ByteReader(bytes)
        guard try reader.integer(width: 2) == magic else { throw .malformed }
        let node = UInt32(try reader.integer(width: 4))
        let key = UInt32(try reader.integer(width: 4))
        guard let root = Root(rawValue: UInt8(truncatingIfNeeded: try reader.integer(width: 2))) else { throw .malformed }
        let certificate = Certificate(node: node, key: key, root: root, notAfter: try reader.integer(width: 8))
        let certification = try reader.integer(width: 8)
        let number = try reader.integer(width: 8)
        let signature = try reader.integer(width: 8)
        let record = try CanonicalRecord.read(&reader)
        let token = Token(certificate: certificate, certification: certification, number: number, record: record)
        return (token, signature)
    }

    /// Extracts a token's serial number; nil if the bytes are too short to be a token.
    static func number(in bytes: [UInt8]) -> UInt64? {
        guard bytes.count > recordOffset else { return nil }
        var value: UInt64 = 0
        for byte in bytes[28..<36] { value = value << 8 | UInt64(byte) }
        return value
    }

    /// Computes the signature over all bytes except the signature field.
    static func signature(of bytes: [UInt8], key: UInt64) -> UInt64 {
        var hash = KeyedHash(key: key)
        hash.add(bytes[..<signatureOffset])
        hash.add(bytes[recordOffset...])
        return hash.value
    }
}

/// The canonical binary encoding of simulated nodes' records.
enum CanonicalRecord {
    static func write(_ record: Record, to writer: inout ByteWriter) {
        writer.text(record.federation)
        writer.text(record.origin.site)
        writer.text(record.origin.node)
        writer.integer(record.version.generation, width: 8)
        writer.integer(record.version.sequence, width: 8)
        writer.integer(record.issuedAt, width: 8)
        writer.integer(UInt64(record.body.kind.rawValue), width: 1)
        switch record.body {
        case .identity(let identity): write(identity, to: &writer)
        case .catalog(let catalog):
            writer.integer(UInt64(catalog.models.count), width: 2)
            for model in catalog.models { writer.text(model.id) }
        case .load(let load):
            writer.integer(UInt64(load.models.count), width: 2)
            for model in load.models {
                writer.text(model.id)
                for number in [model.slots, model.running, model.waiting] {
                    writer.integer(UInt64(truncatingIfNeeded: number), width: 8)
                }
            }
        }
    }

    static func read(_ reader: inout ByteReader) throws(RecordRefusal) -> Record {
        let federation = try reader.text()
        let origin = NodeID(site: try reader.text(), node: try reader.text())
        let version = Version(generation: try reader.integer(width: 8), sequence: try reader.integer(width: 8))
        let issuedAt = try reader.integer(width: 8)
        guard let kind = RecordKind(rawValue: UInt8(try reader.integer(width: 1))) else { throw .malformed }
        let body: RecordBody
        switch kind {
        case .identity: body = .identity(try readIdentity(&reader))
        case .catalog:
            var models: [Variant] = []
            for _ in 0..<(try reader.integer(width: 2)) { models.append(.simulated(try reader.text())) }
            body = .catalog(Catalog(models: models))
        case .load:
            var models: [ModelLoad] = []
            for _ in 0..<(try reader.integer(width: 2)) {
                let id = try reader.text()
                models.append(
                    ModelLoad(
                        id: id, slots: try reader.count(), running: try reader.count(), waiting: try reader.count()))
            }
            body = .load(Load(models: models))
        }
        return Record(federation: federation, origin: origin, version: version, issuedAt: issuedAt, body: body)
    }

    private static func write(_ identity: Identity, to writer: inout ByteWriter) {
        for text in [identity.api, identity.mesh, identity.certificate, identity.software] { writer.text(text) }
        writer.integer(identity.certificateExpires, width: 8)
        writer.integer((identity.draining ? 1 : 0) | (identity.left ? 2 : 0), width: 1)
        writer.integer(UInt64(identity.gossip ?? 0), width: 1)
    }

    private static func readIdentity(_ reader: inout ByteReader) throws(RecordRefusal) -> Identity {
        let api = try reader.text()
        let mesh = try reader.text()
        let certificate = try reader.text()
        let software = try reader.text()
        let expires = try reader.integer(width: 8)
        let flags = try reader.integer(width: 1)
        guard flags < 4 else { throw .malformed }
        var identity = Identity(
            api: api, mesh: mesh, certificate: certificate, certificateExpires: expires, software: software,
            draining: flags & 1 != 0, left: flags & 2 != 0)
        let gossip = UInt8(try reader.integer(width: 1))
        identity.gossip = gossip == 0 ? nil : gossip
        return identity
    }
}

extension Variant {
    /// A running model, as simulated nodes offer it.
    static func simulated(_ id: String) -> Variant { Variant(id: id, state: .running, backend: "simulated") }
}

/// Writes big-endian integers and short strings.
struct ByteWriter {
    private(set) var bytes: [UInt8] = []

    init(capacity: Int) { bytes.reserveCapacity(capacity) }

    mutating func integer(_ value: UInt64, width: Int) {
        for index in (0..<width).reversed() { bytes.append(UInt8(truncatingIfNeeded: value >> UInt64(index * 8))) }
    }

    mutating func text(_ text: String) {
        precondition(text.utf8.count < 256, "string longer than 255 bytes")
        bytes.append(UInt8(text.utf8.count))
        bytes.append(contentsOf: text.utf8)
    }

    /// Pads with zeros to this length.
    mutating func pad(to length: Int) {
        while bytes.count < length { bytes.append(0) }
    }

    /// Overwrites an eight-byte placeholder.
    mutating func replace(at offset: Int, with value: UInt64) {
        for index in 0..<8 { bytes[offset + index] = UInt8(truncatingIfNeeded: value >> UInt64((7 - index) * 8)) }
    }
}

/// Reads what `ByteWriter` wrote from untrusted input.
struct ByteReader {
    private let bytes: [UInt8]
    private(set) var position = 0

    init(_ bytes: [UInt8]) { self.bytes = bytes }

    mutating func integer(width: Int) throws(RecordRefusal) -> UInt64 {
        guard bytes.count - position >= width else { throw .malformed }
        var value: UInt64 = 0
        for byte in bytes[position..<position + width] { value = value << 8 | UInt64(byte) }
        position += width
        return value
    }

    mutating func count() throws(RecordRefusal) -> Int { Int(truncatingIfNeeded: try integer(width: 8)) }

    mutating func text() throws(RecordRefusal) -> String {
        let length = Int(try integer(width: 1))
        guard bytes.count - position >= length,
            let text = String(validating: bytes[position..<position + length], as: UTF8.self)
        else { throw .malformed }
        position += length
        return text
    }
}
