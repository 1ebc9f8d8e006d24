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
            case UInt8(ascii: "\""): at = endOfString(in: bytes, from: at + 1)
            case UInt8(ascii: ","): overhead += Overhead.element
            case UInt8(ascii: ":"), UInt8(ascii: "{"), UInt8(ascii: "["): overhead += Overhead.memberOrContainer
            default: break
            }
            at += 1
        }
        return Overhead.copies * bytes.count + overhead
    }

    /// The same for a text that has an outline.
    public static func workingMemory(for root: JSONSlice) -> Int {
        let text = root.source.text
        var overhead = 0
        for (index, entry) in root.source.entries.enumerated() {
            overhead += Overhead.element
            if entry.nameStart != 0 { overhead += Overhead.memberOrContainer }
            let first = text[Int(entry.start)]
            guard first == UInt8(ascii: "{") || first == UInt8(ascii: "[") else { continue }
            // A container's first value has no comma.
            overhead += Overhead.memberOrContainer - (entry.next > index + 1 ? Overhead.element : 0)
        }
        return Overhead.copies * root.range.count + overhead
    }

    private enum Overhead {
        static let copies = 3
        /// In bytes.
        static let element = 64
        static let memberOrContainer = 160
    }

    /// The offset of a string's closing quote. It validates nothing, and stays inside the bytes whatever they are.
    private static func endOfString(in bytes: UnsafeRawBufferPointer, from start: Int) -> Int {
        var at = start
        while at < bytes.count, bytes[at] != UInt8(ascii: "\""), let base = bytes.baseAddress {
            at += bytes[at] == UInt8(ascii: "\\") ? 2 : 1
            guard at < bytes.count, bytes[at] < 0x80 else { continue }
            at = StringRun(base.assumingMemoryBound(to: UInt8.self), from: at, limit: bytes.count).end
        }
        return at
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

    /// Like `buffer(of:)`, but slices are copied with their escapes and spaces. So the result may only be read as JSON, not as text. It has no
    /// line breaks.
    public static func copy(of value: WireValue) -> TextBuffer {
        var writer = WireJSONWriter(style: .compact, ascii: false)
        writer.copiesSlices = true
        writer.value(value)
        return writer.buffer
    }

    /// The same for an object.
    ///
    /// - Parameters:
    ///   - capacity: the expected size.
    ///   - written: receives each member's name, and the range of its value.
    public static func copy(ofObject object: WireValue, capacity: Int, written: (String, Range<Int>) -> Void) -> TextBuffer {
        var writer = WireJSONWriter(style: .compact, ascii: false, buffer: TextBuffer(capacity: capacity))
        writer.copiesSlices = true
        writer.object(object.pairs ?? []) { written($0.name, $1) }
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
