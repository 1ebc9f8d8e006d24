import Glibc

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
        base = reallocate(nil, to: capacity).assumingMemoryBound(to: UInt8.self)
        self.capacity = capacity
    }

    deinit { free(base) }

    /// The bytes in place; valid until the buffer is changed or destroyed.
    public var unsafeBytes: UnsafeRawBufferPointer { UnsafeRawBufferPointer(start: base, count: count) }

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

    public mutating func removeLast() { count = max(count - 1, 0) }

    public mutating func shrinkToFit() { resize(to: count) }

    @inline(never)
    private mutating func grow(by added: Int) { resize(to: grownCapacity(for: count + added)) }

    private mutating func resize(to size: Int) {
        base = reallocate(base, to: size).assumingMemoryBound(to: UInt8.self)
        capacity = size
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

    public mutating func append(bytes: UnsafeRawBufferPointer) { append(bytes.assumingMemoryBound(to: UInt8.self)) }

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
    public mutating func append(json text: String, escapes: JSONEscapes = .terminalSafe) {
        append(byte: UInt8(ascii: "\""))
        appendEscaped(text, escapes: escapes)
        append(byte: UInt8(ascii: "\""))
    }

    /// Appends the text with JSON escapes but without quotes.
    public mutating func appendEscaped(_ text: String, escapes: JSONEscapes = .terminalSafe) {
        var text = text
        text.withUTF8 { (text: UnsafeBufferPointer<UInt8>) in
            var start = 0
            var index = 0
            while index < text.count {
                let byte = text[index]
                if byte < 0x20 || byte == UInt8(ascii: "\"") || byte == UInt8(ascii: "\\")
                    || byte >= 0x7F && escapes.includes(scalarAt: index, in: text)
                {
                    append(UnsafeBufferPointer(rebasing: text[start..<index]))
                    // In UTF-8, the leading ones of a scalar's first byte count its bytes. ASCII has none.
                    start = index + max(1, (~byte).leadingZeroBitCount)
                    escape(UnsafeBufferPointer(rebasing: text[index..<start]), escapes)
                    index = start
                } else {
                    index += 1
                }
            }
            append(UnsafeBufferPointer(rebasing: text[start...]))
        }
    }

    /// - Parameter scalar: the UTF-8 of one Unicode scalar.
    private mutating func escape(_ scalar: UnsafeBufferPointer<UInt8>, _ escapes: JSONEscapes) {
        switch scalar[0] {
        case UInt8(ascii: "\""): append("\\\"")
        case UInt8(ascii: "\\"): append("\\\\")
        case 10: append("\\n")
        case 13: append("\\r")
        case 9: append("\\t")
        case 8 where escapes != .terminalSafe: append("\\b")
        case 12 where escapes != .terminalSafe: append("\\f")
        default:
            // A string this short is stored inline, so this does not allocate.
            for unit in String(decoding: scalar, as: UTF8.self).utf16 {
                append("\\u")
                for shift in stride(from: 12, through: 0, by: -4) {
                    let digit = UInt8(unit >> shift & 15)
                    append(byte: digit < 10 ? 48 + digit : 87 + digit)
                }
            }
        }
    }
}

/// What a JSON string escapes beyond the minimum of RFC 8259 §7. Signed records and audit entries are digested as written, so the bytes of each
/// case must never change.
public enum JSONEscapes: Sendable {
    /// Also DEL and the C1 controls, which some terminals interpret. Backspace and form feed are written as `\u` escapes.
    case terminalSafe
    /// Nothing more, like Python's `json.dumps` with `ensure_ascii=False`.
    case python
    /// Everything but printable ASCII, like Python's `json.dumps`.
    case pythonASCII

    /// Whether to escape the scalar that starts at `index`, whose first byte is DEL or not ASCII.
    fileprivate func includes(scalarAt index: Int, in text: UnsafeBufferPointer<UInt8>) -> Bool {
        switch self {
        // In UTF-8, a C1 control is two bytes: 0xC2 and the code.
        case .terminalSafe: text[index] == 0x7F || text[index] == 0xC2 && index + 1 < text.count && text[index + 1] < 0xA0
        case .python: false
        case .pythonASCII: true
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
        if (0...9).contains(number) { return append(byte: 48 + UInt8(number)) }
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
