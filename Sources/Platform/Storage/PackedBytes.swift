/// Packs numbers and strings into one database value. Numbers are LEB128 (seven bits per byte, lowest first); strings have a length prefix.
extension [UInt8] {
    public mutating func append(packed number: UInt64) {
        var rest = number
        while rest >= 0x80 {
            append(UInt8(truncatingIfNeeded: rest) | 0x80)
            rest >>= 7
        }
        append(UInt8(rest))
    }

    public mutating func append(packed text: String) {
        var text = text
        text.withUTF8 {
            append(packed: UInt64($0.count))
            append(contentsOf: $0)
        }
    }
}

/// Reads what `append(packed:)` wrote. Each method returns nil if the data is corrupt.
public struct PackedReader {
    private let bytes: [UInt8]
    /// Number of bytes read.
    public private(set) var offset = 0

    public init(_ bytes: [UInt8]) { self.bytes = bytes }

    public var isAtEnd: Bool { offset == bytes.count }

    public mutating func byte() -> UInt8? {
        guard offset < bytes.count else { return nil }
        defer { offset += 1 }
        return bytes[offset]
    }

    /// Reads a little-endian 64-bit word.
    public mutating func word() -> UInt64? {
        guard bytes.count - offset >= 8 else { return nil }
        defer { offset += 8 }
        return bytes.withUnsafeBytes { UInt64(littleEndian: $0.loadUnaligned(fromByteOffset: offset, as: UInt64.self)) }
    }

    public mutating func number() -> UInt64? {
        var number: UInt64 = 0
        for shift in stride(from: UInt64(0), to: 64, by: 7) {
            guard let byte = byte() else { return nil }
            number |= UInt64(byte & 0x7F) << shift
            if byte < 0x80 { return number }
        }
        return nil
    }

    public mutating func text() -> String? {
        guard let count = number(), count <= bytes.count - offset else { return nil }
        defer { offset += Int(count) }
        return String(decoding: bytes[offset..<offset + Int(count)], as: UTF8.self)
    }
}
