/// A request ID in MeshNode's format: `req_` and 32 hex digits, of which the first 12 are milliseconds since 1970.
///
/// Every ID is formatted once and parsed several times, so both operations process eight digits per machine word.
public struct RequestNumber: Equatable {
    public var high: UInt64
    public var low: UInt64

    public var milliseconds: UInt64 { high >> 16 }

    /// `req_` in little-endian order.
    private static let prefix: UInt32 = 0x5F71_6572
    private static let ones: UInt64 = 0x0101_0101_0101_0101
    private static let lowNibbles: UInt64 = 0x0F0F_0F0F_0F0F_0F0F

    public init(high: UInt64, low: UInt64) {
        self.high = high
        self.low = low
    }

    /// Fails if the ID is not in MeshNode's format.
    public init?(_ text: String) {
        var text = text
        guard let number = text.withUTF8({ Self.read(UnsafeRawBufferPointer($0)) }) else { return nil }
        self = number
    }

    private static func read(_ bytes: UnsafeRawBufferPointer) -> RequestNumber? {
        guard bytes.count == 36, UInt32(littleEndian: bytes.loadUnaligned(as: UInt32.self)) == prefix else { return nil }
        func part(_ index: Int) -> UInt64? {
            value(ofDigits: UInt64(bigEndian: bytes.loadUnaligned(fromByteOffset: 4 + 8 * index, as: UInt64.self)))
        }
        guard let first = part(0), let second = part(1), let third = part(2), let fourth = part(3) else { return nil }
        return RequestNumber(high: first << 32 | second, low: third << 32 | fourth)
    }

    public var text: String {
        String(unsafeUninitializedCapacity: 36) { buffer in
            let bytes = UnsafeMutableRawBufferPointer(buffer)
            bytes.storeBytes(of: Self.prefix.littleEndian, as: UInt32.self)
            let parts: InlineArray<4, UInt64> = [high >> 32, high & 0xFFFF_FFFF, low >> 32, low & 0xFFFF_FFFF]
            for index in parts.indices {
                bytes.storeBytes(of: Self.digits(of: parts[index]).bigEndian, toByteOffset: 4 + 8 * index, as: UInt64.self)
            }
            return 36
        }
    }

    /// The eight lowercase hex digits of a 32-bit value, with the first digit in the highest byte.
    private static func digits(of value: UInt64) -> UInt64 {
        var nibbles = (value | value << 16) & 0x0000_FFFF_0000_FFFF
        nibbles = (nibbles | nibbles << 8) & 0x00FF_00FF_00FF_00FF
        nibbles = (nibbles | nibbles << 4) & lowNibbles
        let letters = (nibbles &+ ones &* 6) >> 4 & ones
        return nibbles &+ ones &* 48 &+ letters &* 39
    }

    /// The inverse of `digits(of:)`; nil unless all eight bytes are lowercase hex digits.
    private static func value(ofDigits word: UInt64) -> UInt64? {
        var value = (word &+ 9 &* (word >> 6 & ones)) & lowNibbles
        value = (value | value >> 4) & 0x00FF_00FF_00FF_00FF
        value = (value | value >> 8) & 0x0000_FFFF_0000_FFFF
        value = (value | value >> 16) & 0xFFFF_FFFF
        return digits(of: value) == word ? value : nil
    }
}
