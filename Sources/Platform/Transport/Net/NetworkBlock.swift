/// A block of IP addresses in CIDR notation (RFC 4632, RFC 4291 §2.3), from which a key may be used.
package struct NetworkBlock: Sendable, Hashable {
    private let bytes: [UInt8]
    private let bits: Int

    /// Parses `10.0.0.0/8` or a single address. Returns nil for anything else, or if a bit past the prefix is set.
    package init?(_ text: String) {
        let parts = text.split(separator: "/", maxSplits: 1, omittingEmptySubsequences: false)
        guard text.utf8.count <= 64, let first = parts.first, let address = SocketAddress(literal: String(first), port: 0)
        else {
            return nil
        }
        var bits = address.bytes.count * 8
        if parts.count == 2 {
            guard parts[1].utf8.count <= 3, parts[1].utf8.allSatisfy({ (48...57).contains($0) }),
                let prefixLength = Int(parts[1])
            else { return nil }
            bits = prefixLength
        }
        self.init(bytes: address.bytes, bits: bits)
    }

    /// Returns nil if the prefix is longer than the address, or if a bit past it is set.
    package init?(bytes: [UInt8], bits: Int) {
        guard bits <= bytes.count * 8 else { return nil }
        for bit in bits..<bytes.count * 8 where bytes[bit / 8] & (0x80 >> UInt8(bit % 8)) != 0 { return nil }
        self.bytes = bytes
        self.bits = bits
    }

    /// IPv4-mapped IPv6 addresses (RFC 4291 §2.5.5.2) count as IPv4.
    package func contains(_ address: SocketAddress) -> Bool { contains(bytes: address.bytes) }

    package func contains(bytes address: [UInt8]) -> Bool {
        var other = address
        if other.count == 16, other[..<10].allSatisfy({ $0 == 0 }), other[10] == 0xff, other[11] == 0xff {
            other = Array(other[12...])
        }
        guard other.count == bytes.count else { return false }
        let fullBytes = bits / 8
        guard other[..<fullBytes] == bytes[..<fullBytes] else { return false }
        let rest = UInt8(bits % 8)
        return rest == 0 || (other[fullBytes] ^ bytes[fullBytes]) >> (8 - rest) == 0
    }
}
