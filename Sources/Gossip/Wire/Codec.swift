/// Writes big-endian integers and length-prefixed bytes.
struct WireWriter {
    private(set) var bytes: [UInt8] = []

    init(capacity: Int) { bytes.reserveCapacity(capacity) }

    /// Writes the low `width` bytes of `value`. The higher bytes must be zero.
    mutating func integer(_ value: UInt64, width: Int) {
        precondition(width == 8 || value >> UInt64(width * 8) == 0, "value wider than its field")
        for index in (0..<width).reversed() { bytes.append(UInt8(truncatingIfNeeded: value >> UInt64(index * 8))) }
    }

    /// Writes LEB128: seven bits per byte, low bits first, with the high bit set if more follow.
    mutating func variable(_ value: UInt64) {
        var left = value
        while left >= 0x80 {
            bytes.append(UInt8(truncatingIfNeeded: left) | 0x80)
            left >>= 7
        }
        bytes.append(UInt8(left))
    }

    mutating func raw(_ more: [UInt8]) { bytes.append(contentsOf: more) }

    mutating func buckets(_ hashes: [UInt64]) {
        precondition(hashes.count == 64, "there are 64 buckets")
        for hash in hashes { integer(hash, width: 8) }
    }

    mutating func label(_ text: String) {
        precondition((1...63).contains(text.utf8.count), "label length")
        integer(UInt64(text.utf8.count), width: 1)
        bytes.append(contentsOf: text.utf8)
    }

    mutating func node(_ id: NodeID) {
        label(id.site)
        label(id.node)
    }
}

/// Reads what `WireWriter` wrote from untrusted input. Every length is checked against the remaining bytes before allocating.
struct WireReader {
    private let bytes: [UInt8]
    private var position = 0
    /// Whether the message has version 1.
    var hasFixedWidths = false

    init(_ bytes: [UInt8]) { self.bytes = bytes }

    var remaining: Int { bytes.count - position }

    mutating func integer(width: Int) throws(CodecError) -> UInt64 {
        guard remaining >= width else { throw .truncated }
        var value: UInt64 = 0
        for _ in 0..<width {
            value = value << 8 | UInt64(bytes[position])
            position += 1
        }
        return value
    }

    /// Reads LEB128, rejecting non-minimal encodings and values above `limit`.
    mutating func variable(atMost limit: UInt64) throws(CodecError) -> UInt64 {
        var value: UInt64 = 0
        for shift in stride(from: UInt64(0), through: 56, by: 7) {
            let byte = try integer(width: 1)
            value |= (byte & 0x7f) << shift
            guard byte & 0x80 == 0 else { continue }
            guard byte != 0 || shift == 0, value <= limit else { throw .badValue }
            return value
        }
        throw .badValue
    }

    /// - Parameter fixedWidth: its bytes in version 1.
    mutating func number(atMost limit: UInt64, fixedWidth: Int) throws(CodecError) -> UInt64 {
        guard hasFixedWidths else { return try variable(atMost: limit) }
        let value = try integer(width: fixedWidth)
        guard value <= limit else { throw .badValue }
        return value
    }

    /// Reads a count of elements that take at least `elementBytes` each.
    mutating func count(limit: Int, elementBytes: Int) throws(CodecError) -> Int {
        let value = Int(try number(atMost: UInt64(limit), fixedWidth: 2))
        guard value * elementBytes <= remaining else { throw .truncated }
        return value
    }

    mutating func flag() throws(CodecError) -> Bool {
        switch try integer(width: 1) {
        case 0: return false
        case 1: return true
        default: throw .badValue
        }
    }

    mutating func buckets() throws(CodecError) -> [UInt64] {
        guard remaining >= 512 else { throw .truncated }
        var hashes: [UInt64] = []
        hashes.reserveCapacity(64)
        for _ in 0..<64 { hashes.append(try integer(width: 8)) }
        return hashes
    }

    mutating func node() throws(CodecError) -> NodeID {
        let id = NodeID(site: try label(), node: try label())
        guard id.isValid else { throw .badValue }
        return id
    }

    private mutating func label() throws(CodecError) -> String {
        let length = Int(try integer(width: 1))
        guard let text = String(validating: try take(length), as: UTF8.self) else { throw .badValue }
        return text
    }

    mutating func take(_ length: Int) throws(CodecError) -> [UInt8] {
        guard length <= remaining else { throw .truncated }
        defer { position += length }
        return Array(bytes[position..<position + length])
    }
}

extension UInt64 {
    /// The length of the value's LEB128 encoding.
    var variableByteCount: Int { self == 0 ? 1 : (bitWidth - leadingZeroBitCount + 6) / 7 }
}

// The wire format. The first byte is its version.

extension Message {
    /// Traps if the machine exceeded the wire limits, since the receiver would reject it.
    public func encode() -> [UInt8] {
        var writer = WireWriter(capacity: encodedByteCount)
        writer.integer(UInt64(WireLimits.version), width: 1)
        writer.message(self)
        precondition(writer.bytes.count <= WireLimits.messageBytes, "message larger than the wire form allows")
        return writer.bytes
    }

    /// Decodes a message from untrusted input.
    public static func decode(_ bytes: [UInt8]) throws(CodecError) -> Message {
        guard bytes.count <= WireLimits.messageBytes else { throw .tooLarge }
        var reader = WireReader(bytes)
        let version = UInt8(try reader.integer(width: 1))
        guard (1...WireLimits.version).contains(version) else { throw .unknownVersion(version) }
        reader.hasFixedWidths = version == 1
        let message = try reader.message()
        guard reader.remaining == 0 else { throw .trailingBytes }
        return message
    }
}

extension Message.Body {
    var code: UInt8 {
        switch self {
        case .summary: 1
        case .buckets: 2
        case .digest: 3
        case .delta: 4
        case .announce: 5
        case .ping: 6
        case .probe: 7
        case .probeResult: 8
        case .ack: 9
        }
    }
}

extension NodeState {
    var code: UInt64 {
        switch self {
        case .alive: 0
        case .suspect: 1
        case .unreachable: 2
        case .dead: 3
        case .left: 4
        }
    }

    init?(code: UInt64) {
        switch code {
        case 0: self = .alive
        case 1: self = .suspect
        case 2: self = .unreachable
        case 3: self = .dead
        case 4: self = .left
        default: return nil
        }
    }
}

extension NodeID {
    var wireByteCount: Int { 2 + site.utf8.count + node.utf8.count }
}
