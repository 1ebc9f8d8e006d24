/// The ID of a request. Inside the node it is a number; it becomes text where it is written. Only an ID in another format, which a peer may
/// send, is kept as text.
public struct RequestID: Sendable, Equatable, CustomStringConvertible {
    private enum Form: Equatable {
        case number(RequestNumber)
        indirect case text(String)
    }

    private let form: Form

    public init(_ number: RequestNumber) { form = .number(number) }

    public init(_ text: String) { form = RequestNumber(text).map { .number($0) } ?? .text(text) }

    public init(utf8 bytes: UnsafeRawBufferPointer) {
        form = RequestNumber(utf8: bytes).map { .number($0) } ?? .text(String(decoding: bytes, as: UTF8.self))
    }

    /// The ID of a request that has none.
    public static let empty = RequestID("")

    /// Nil unless the ID is in MeshNode's format.
    public var number: RequestNumber? { if case .number(let number) = form { number } else { nil } }

    public var description: String { withBytes { String(decoding: $0, as: UTF8.self) } }

    /// Calls `body` with the text, without allocating. The bytes are valid during the call only.
    @inlinable
    public func withBytes<Result>(_ body: (UnsafeRawBufferPointer) -> Result) -> Result {
        guard let number else {
            var text = foreignText
            return text.withUTF8 { body(UnsafeRawBufferPointer($0)) }
        }
        return withUnsafeTemporaryAllocation(byteCount: RequestNumber.textBytes, alignment: 8) { bytes in
            number.write(to: bytes)
            return body(UnsafeRawBufferPointer(bytes))
        }
    }

    @usableFromInline
    var foreignText: String { if case .text(let text) = form { text } else { "" } }
}

/// A request ID in MeshNode's format: `req_` and 32 hex digits, of which the first 12 are milliseconds since 1970.
///
/// Formatting and parsing are on the request path, so both process eight digits per machine word.
public struct RequestNumber: Sendable, Hashable {
    public var high: UInt64
    public var low: UInt64

    public var milliseconds: UInt64 { high >> 16 }

    @inlinable
    static var textBytes: Int { 36 }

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
        guard let number = text.withUTF8({ Self(utf8: UnsafeRawBufferPointer($0)) }) else { return nil }
        self = number
    }

    fileprivate init?(utf8 bytes: UnsafeRawBufferPointer) {
        guard bytes.count == Self.textBytes, UInt32(littleEndian: bytes.loadUnaligned(as: UInt32.self)) == Self.prefix else {
            return nil
        }
        func part(_ index: Int) -> UInt64? {
            Self.value(ofDigits: UInt64(bigEndian: bytes.loadUnaligned(fromByteOffset: 4 + 8 * index, as: UInt64.self)))
        }
        guard let first = part(0), let second = part(1), let third = part(2), let fourth = part(3) else { return nil }
        self.init(high: first << 32 | second, low: third << 32 | fourth)
    }

    public var text: String { RequestID(self).description }

    /// - Parameter bytes: room for `textBytes`.
    @usableFromInline
    func write(to bytes: UnsafeMutableRawBufferPointer) {
        bytes.storeBytes(of: Self.prefix.littleEndian, as: UInt32.self)
        let parts: InlineArray<4, UInt64> = [high >> 32, high & 0xFFFF_FFFF, low >> 32, low & 0xFFFF_FFFF]
        for index in parts.indices {
            bytes.storeBytes(of: Self.digits(of: parts[index]).bigEndian, toByteOffset: 4 + 8 * index, as: UInt64.self)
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
