/// A line of up to 160 bytes of UTF-8 that is put together without allocating: a value of a header field, say. What is longer is cut off.
public struct ShortText: Sendable, CustomStringConvertible {
    private static let most = 160
    private var bytes = InlineArray<160, UInt8>(repeating: 0)
    private var count = 0

    public init() {}

    public mutating func append(_ text: StaticString) {
        append(UnsafeBufferPointer(start: text.utf8Start, count: text.utf8CodeUnitCount))
    }

    @_disfavoredOverload
    public mutating func append(_ text: String) {
        var text = text
        text.withUTF8 { append($0) }
    }

    public mutating func append(_ number: Int) {
        var divisor: UInt = 1
        while number.magnitude / divisor > 9 { divisor *= 10 }
        if number < 0 { append("-") }
        while divisor > 0 {
            append(byte: 48 + UInt8(number.magnitude / divisor % 10))
            divisor /= 10
        }
    }

    private mutating func append(_ text: UnsafeBufferPointer<UInt8>) {
        let (start, added) = (count, min(text.count, Self.most - count))
        guard let source = text.baseAddress else { return }
        withUnsafeMutablePointer(to: &bytes) {
            (UnsafeMutableRawPointer($0) + start).copyMemory(from: source, byteCount: added)
        }
        count += added
    }

    private mutating func append(byte: UInt8) {
        guard count < Self.most else { return }
        bytes[count] = byte
        count += 1
    }

    /// The bytes are valid during the call only.
    public func withBytes(_ body: (UnsafeRawBufferPointer) -> Void) {
        withUnsafePointer(to: bytes) { body(UnsafeRawBufferPointer(start: $0, count: count)) }
    }

    public var description: String {
        withUnsafePointer(to: bytes) { String(decoding: UnsafeRawBufferPointer(start: $0, count: count), as: UTF8.self) }
    }
}
