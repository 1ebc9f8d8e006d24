/// A reusable UTF-8 buffer for lines and records that are written thousands of times a second.
///
/// It manages its own memory because appending a few bytes to an `Array` costs several times as much. The first `count` of `capacity` bytes are
/// initialized.
public struct TextBuffer: ~Copyable {
    private var base: UnsafeMutablePointer<UInt8>
    private var capacity: Int
    public private(set) var count = 0

    /// - Parameter capacity: the initial capacity, in bytes.
    public init(capacity: Int = 256) {
        base = .allocate(capacity: capacity)
        self.capacity = capacity
    }

    deinit { base.deallocate() }

    public var bytes: [UInt8] { withBytes { Array($0) } }
    public var text: String { withBytes { String(decoding: $0, as: UTF8.self) } }

    /// The bytes are valid during the call only.
    public func withBytes<Result>(_ body: (UnsafeRawBufferPointer) -> Result) -> Result {
        body(UnsafeRawBufferPointer(start: base, count: count))
    }

    public mutating func removeFirst(_ removed: Int) {
        precondition((0...count).contains(removed), "more bytes removed than there are")
        count -= removed
        base.update(from: base + removed, count: count)
    }

    @inline(never)
    private mutating func grow(by added: Int) {
        capacity = 2 * (count + added)
        let larger = UnsafeMutablePointer<UInt8>.allocate(capacity: capacity)
        larger.initialize(from: base, count: count)
        base.deallocate()
        base = larger
    }

    public mutating func append(byte: UInt8) {
        if count == capacity { grow(by: 1) }
        (base + count).initialize(to: byte)
        count &+= 1
    }

    public mutating func append(_ bytes: UnsafeBufferPointer<UInt8>) {
        guard let source = bytes.baseAddress else { return }
        if capacity &- count < bytes.count { grow(by: bytes.count) }
        (base + count).initialize(from: source, count: bytes.count)
        count &+= bytes.count
    }

    public mutating func append(_ text: StaticString) {
        append(UnsafeBufferPointer(start: text.utf8Start, count: text.utf8CodeUnitCount))
    }

    @_disfavoredOverload
    public mutating func append(_ text: String) {
        var text = text
        text.withUTF8 { append($0) }
    }

    public mutating func append(_ number: Int) {
        if number < 0 { append(byte: UInt8(ascii: "-")) }
        if number.magnitude > 9 { append(Int(number.magnitude / 10)) }
        append(byte: 48 + UInt8(number.magnitude % 10))
    }

    /// Appends a quoted JSON string (RFC 8259 §7).
    public mutating func append(json text: String) {
        append(byte: UInt8(ascii: "\""))
        appendEscaped(text)
        append(byte: UInt8(ascii: "\""))
    }

    /// Appends the text with JSON escapes but without quotes.
    public mutating func appendEscaped(_ text: String) {
        var text = text
        text.withUTF8 { (text: UnsafeBufferPointer<UInt8>) in
            var start = 0
            var index = 0
            while index < text.count {
                let byte = text[index]
                // Some terminals interpret C1 controls. In UTF-8 they are two bytes: 0xC2 and the code.
                let isC1 = byte == 0xC2 && index + 1 < text.count && text[index + 1] < 0xA0
                if byte < 0x20 || byte == UInt8(ascii: "\"") || byte == UInt8(ascii: "\\") || byte == 0x7F || isC1 {
                    append(UnsafeBufferPointer(rebasing: text[start..<index]))
                    if isC1 { index += 1 }
                    escape(text[index])
                    start = index + 1
                }
                index += 1
            }
            append(UnsafeBufferPointer(rebasing: text[start...]))
        }
    }

    private mutating func escape(_ byte: UInt8) {
        switch byte {
        case UInt8(ascii: "\""): append("\\\"")
        case UInt8(ascii: "\\"): append("\\\\")
        case 10: append("\\n")
        case 13: append("\\r")
        case 9: append("\\t")
        default:
            append("\\u00")
            for digit in [byte >> 4, byte & 15] { append(byte: digit < 10 ? 48 + digit : 87 + digit) }
        }
    }
}

/// Up to 160 bytes of UTF-8 built without allocating, such as a header value. Longer text is truncated.
public struct ShortText: Sendable, CustomStringConvertible {
    private static let maxBytes = 160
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
        let (start, added) = (count, min(text.count, Self.maxBytes - count))
        guard let source = text.baseAddress else { return }
        withUnsafeMutablePointer(to: &bytes) {
            (UnsafeMutableRawPointer($0) + start).copyMemory(from: source, byteCount: added)
        }
        count += added
    }

    private mutating func append(byte: UInt8) {
        guard count < Self.maxBytes else { return }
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
