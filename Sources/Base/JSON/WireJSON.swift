/// JSON as Python's `json` module reads and writes it.
public enum WireJSON {
    /// How the text is laid out.
    public enum Style: Sendable {
        /// No spaces.
        case compact
        /// The separators of `json.dumps` without arguments: `", "` and `": "`.
        case python
    }

    /// Parses one JSON value (RFC 8259) plus Python's extensions: `NaN`, `Infinity` and `-Infinity` become null, lone surrogates become U+FFFD,
    /// and integers may have any size. For duplicate members the last one wins.
    /// - Throws: `.malformed` with the byte offset; `.limitExceeded`.
    public static func parse(_ bytes: UnsafeRawBufferPointer, limits: ParseLimits = .default) throws(WireError) -> WireValue
    {
        guard bytes.count <= limits.bytes else {
            throw .limit("JSON of \(bytes.count) bytes; at most \(limits.bytes) are read")
        }
        var reader = WireJSONReader(bytes, limits: limits)
        return try reader.document()
    }

    /// Like `parse`, for JSON whose strings are known to be valid. Long ones stay encoded.
    public static func parse(validated bytes: UnsafeRawBufferPointer) throws(WireError) -> WireValue {
        var reader = WireJSONReader(bytes, limits: ParseLimits(bytes: bytes.count))
        reader.copiesStrings = true
        return try reader.document()
    }

    /// Parses an array.
    public static func parse(_ bytes: [UInt8], limits: ParseLimits = .default) throws(WireError) -> WireValue {
        try bytes.withUnsafeBytes { bytes in Result { () throws(WireError) in try parse(bytes, limits: limits) } }.get()
    }

    /// Parses a string.
    public static func parse(_ text: String, limits: ParseLimits = .default) throws(WireError) -> WireValue {
        try parse(Array(text.utf8), limits: limits)
    }

    /// Like `parse`, but refuses `NaN`, the infinities and repeated names, and reports the line of an error. Only the depth and the
    /// digits of a number are limited: the caller limits the size.
    public static func parseStrictly(_ bytes: [UInt8], depthLimit: Int = 64) throws(JSONError) -> WireValue {
        var limits = ParseLimits()
        (limits.depth, limits.items) = (depthLimit, .max)
        return try bytes.withUnsafeBytes { bytes -> Result<WireValue, JSONError> in
            var reader = WireJSONReader(bytes, limits: limits)
            reader.isStrict = true
            return Result { () throws(WireError) in try reader.document() }
                .mapError { JSONError(line: reader.line, reason: $0.message) }
        }.get()
    }

    /// An upper estimate of the memory that it takes to parse a text, derive another value from it and write that, in bytes.
    public static func workingMemory(for bytes: UnsafeRawBufferPointer) -> Int {
        var (overhead, at) = (0, 0)
        while at < bytes.count {
            switch bytes[at] {
            case UInt8(ascii: "\""):
                at = StringExtent(bytes.assumingMemoryBound(to: UInt8.self), from: at + 1).inside.upperBound
            case UInt8(ascii: ","): overhead += 64
            case UInt8(ascii: ":"), UInt8(ascii: "{"), UInt8(ascii: "["): overhead += 160
            default: break
            }
            at += 1
        }
        return 3 * bytes.count + overhead
    }

    /// Writes strict JSON: non-finite floats become null, tuples become arrays, bytes become base64 strings, and keys become strings (numbers and
    /// Booleans as Python writes them).
    /// - Parameter ascii: Whether non-ASCII is written as `\u` escapes, so that byte, scalar and character counts are equal.
    public static func write(_ value: WireValue, style: Style, ascii: Bool = true) -> String {
        var writer = WireJSONWriter(style: style, ascii: ascii)
        writer.value(value)
        return writer.buffer.text
    }

    /// Writes compact JSON, with non-ASCII as UTF-8.
    public static func buffer(of value: WireValue) -> TextBuffer {
        var writer = WireJSONWriter(style: .compact, ascii: false)
        writer.value(value)
        return writer.buffer
    }

    /// Like `buffer(of:)`, but strings that are still encoded keep their escapes. So the result may only be read as JSON, not as text.
    ///
    /// - Parameter capacity: the expected size.
    public static func copy(of value: WireValue, capacity: Int = 256) -> TextBuffer {
        var writer = WireJSONWriter(style: .compact, ascii: false, capacity: capacity)
        writer.copiesStrings = true
        writer.value(value)
        return writer.buffer
    }

    /// The end offset of the JSON value that begins at `start`; nil if there is none.
    public static func end(of bytes: [UInt8], from start: Int, limits: ParseLimits) -> Int? {
        bytes.withUnsafeBytes { bytes in
            var reader = WireJSONReader(bytes, limits: limits)
            reader.at = start
            return (try? reader.value(depth: 1)) == nil ? nil : reader.at
        }
    }

    /// Whether a byte is white space in JSON.
    public static func isSpace(_ byte: UInt8) -> Bool { byte == 0x20 || byte == 0x0A || byte == 0x0D || byte == 0x09 }
}

/// A JSON syntax error, or JSON that does not have the expected structure.
public struct JSONError: Error, Sendable, Equatable {
    /// The line number, starting at 1.
    public var line: Int
    public var reason: String

    public init(line: Int, reason: String) {
        self.line = line
        self.reason = reason
    }
}

/// Writes JSON (RFC 8259) as Python's `json.dumps` does.
struct WireJSONWriter: ~Copyable {
    let style: WireJSON.Style
    let ascii: Bool
    var copiesStrings = false
    var buffer: TextBuffer

    init(style: WireJSON.Style, ascii: Bool, capacity: Int = 256) {
        buffer = TextBuffer(capacity: capacity)
        self.style = style
        self.ascii = ascii
    }

    private mutating func raw(_ text: StaticString) { buffer.append(text) }

    mutating func value(_ value: WireValue) {
        switch value {
        case .null: raw("null")
        case .bool(let value): raw(value ? "true" : "false")
        case .integer(let value): buffer.append(String(value))
        case .largeInteger(let text), .literal(let text): buffer.append(text)
        case .double(let value): buffer.append(value.isFinite ? PythonFloat.text(value) : "null")
        case .string(let text): string(text)
        case .encoded(let text): copiesStrings ? copy(text) : string(text.decoded)
        case .bytes(let bytes): string(base64Encoded(bytes))
        case .list(let items), .tuple(let items): array(items)
        case .dictionary(let pairs): object(pairs)
        }
    }

    private mutating func copy(_ text: EncodedText) {
        raw("\"")
        text.bytes.withUnsafeBufferPointer { buffer.append($0) }
        raw("\"")
    }

    private mutating func array(_ items: [WireValue]) {
        raw("[")
        for (index, item) in items.enumerated() {
            if index > 0 { raw(style == .python ? ", " : ",") }
            value(item)
        }
        raw("]")
    }

    private mutating func object(_ pairs: [WirePair]) {
        raw("{")
        for (index, pair) in pairs.enumerated() {
            if index > 0 { raw(style == .python ? ", " : ",") }
            string(keyText(pair.key))
            raw(style == .python ? ": " : ":")
            value(pair.value)
        }
        raw("}")
    }

    /// Python's `json.dumps` refuses tuples and bytes as keys; here they are written as the text they would be as values.
    private func keyText(_ key: WireValue) -> String {
        switch key {
        case .string(let text): text
        case .bytes(let bytes): base64Encoded(bytes)
        default: WireJSON.write(key, style: style, ascii: ascii)
        }
    }

    private mutating func string(_ text: String) { buffer.append(json: text, escapes: ascii ? .pythonASCII : .python) }
}

/// Formats floats as Python's `repr` does: the shortest digits that round-trip, with an exponent below 1e-4 and from 1e16.
enum PythonFloat {
    /// - Parameter value: Must be finite.
    static func text(_ value: Double) -> String {
        guard value != 0 else { return value.sign == .minus ? "-0.0" : "0.0" }
        // Swift also prints the shortest digits; only its thresholds for using an exponent differ.
        var digits: [UInt8] = []
        var pointAt: Int?
        var exponent = 0
        let written = Array(value.magnitude.description.utf8)
        for (index, byte) in written.enumerated() {
            if byte == UInt8(ascii: ".") {
                pointAt = digits.count
            } else if byte == UInt8(ascii: "e") {
                exponent = Int(String(decoding: written[(index + 1)...], as: UTF8.self)) ?? 0
                break
            } else {
                digits.append(byte)
            }
        }
        // The value is 0.DIGITS × 10^point.
        var point = (pointAt ?? digits.count) + exponent
        let zeros = digits.prefix { $0 == UInt8(ascii: "0") }.count
        digits.removeFirst(zeros)
        point -= zeros
        while digits.count > 1, digits.last == UInt8(ascii: "0") { digits.removeLast() }
        return (value < 0 ? "-" : "") + layOut(String(decoding: digits, as: UTF8.self), point)
    }

    private static func layOut(_ digits: String, _ point: Int) -> String {
        let count = digits.utf8.count
        if point > 16 || point < -3 {
            let exponent = point - 1
            let magnitude = String(exponent.magnitude)
            return String(digits.prefix(1)) + (count > 1 ? "." + digits.dropFirst() : "") + "e" + (exponent < 0 ? "-" : "+")
                + (magnitude.utf8.count < 2 ? "0" : "") + magnitude
        }
        if point <= 0 { return "0." + String(repeating: "0", count: -point) + digits }
        if point >= count { return digits + String(repeating: "0", count: point - count) + ".0" }
        return digits.prefix(point) + "." + digits.dropFirst(point)
    }
}
