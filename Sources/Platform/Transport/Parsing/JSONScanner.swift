/// The type of a JSON value, determined by its first byte.
public enum JSONKind: UInt8, Sendable {
    case object, array, string, number, bool, null

    init(firstByte: UInt8) {
        self =
            switch firstByte {
            case 0x7B: .object
            case 0x5B: .array
            case 0x22: .string
            case 0x74, 0x66: .bool
            case 0x6E: .null
            default: .number
            }
    }
}

/// Input that is not the expected JSON.
public struct JSONSyntaxError: Error, Equatable {
    /// The byte offset at which the error was detected.
    public var offset: Int
    public var reason: String
    /// The offending field, if the input is otherwise valid JSON.
    public var field: String?

    public init(offset: Int, reason: String, field: String? = nil) {
        self.offset = offset
        self.reason = reason
        self.field = field
    }
}

/// Visits the members of an object in order, each after its value has been validated.
public protocol JSONFieldVisitor {
    /// - Parameters:
    ///   - key: the range inside the quotes, escapes undecoded.
    ///   - value: the range of the whole value, of a string with its quotes.
    mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError)
}

/// Scans JSON (RFC 8259) without decoding or allocating. It validates everything, including UTF-8 and escapes, and passes one object's members to
/// a visitor.
public enum JSONScanner {
    /// Maximum nesting depth of arrays and objects; the outermost is depth 1.
    public static let depthLimit = 128

    /// The whole text must be one object.
    public static func object(
        _ bytes: UnsafeRawBufferPointer, visitor: inout some JSONFieldVisitor
    ) throws(JSONSyntaxError) {
        try object(bytes, in: 0..<bytes.count, visitor: &visitor)
    }

    /// Scans the object in `range`, typically a value that a visitor received. Reported ranges index `bytes`.
    public static func object(
        _ bytes: UnsafeRawBufferPointer, in range: Range<Int>, visitor: inout some JSONFieldVisitor
    ) throws(JSONSyntaxError) {
        precondition(range.lowerBound >= 0 && range.upperBound <= bytes.count, "a range outside the bytes")
        guard let pointer = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self) else {
            throw JSONSyntaxError(offset: 0, reason: "empty input: expected a JSON object")
        }
        var walker = JSONWalker(pointer: pointer, at: range.lowerBound, end: range.upperBound)
        var more = try walker.openTopLevelObject()
        while more {
            let key = try walker.key()
            let start = walker.at
            let kind = walker.kind
            try walker.value(depth: 1)
            try visitor.field(key: key, value: start..<walker.at, kind: kind)
            more = try walker.nextMember()
        }
        try walker.finish()
    }

    /// Visits the elements of the array in `range`, typically a value that a visitor received. Reported ranges index `bytes`.
    public static func array(
        _ bytes: UnsafeRawBufferPointer, in range: Range<Int>,
        element: (Range<Int>, JSONKind) throws(JSONSyntaxError) -> Void
    ) throws(JSONSyntaxError) {
        precondition(range.lowerBound >= 0 && range.upperBound <= bytes.count, "a range outside the bytes")
        guard let pointer = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self) else {
            throw JSONSyntaxError(offset: 0, reason: "empty input: expected a JSON array")
        }
        var walker = JSONWalker(pointer: pointer, at: range.lowerBound, end: range.upperBound)
        guard walker.kind == .array else { throw walker.fail("not a JSON array") }
        walker.at &+= 1
        walker.skipSpace()
        guard walker.at < walker.end else { throw walker.fail("the JSON ends inside an array") }
        if pointer[walker.at] == 0x5D { return }
        while true {
            let start = walker.at
            let kind = walker.kind
            try walker.value(depth: 2)
            try element(start..<walker.at, kind)
            walker.skipSpace()
            guard walker.at < walker.end else { throw walker.fail("the JSON ends inside an array") }
            if pointer[walker.at] == 0x5D { return }
            guard pointer[walker.at] == 0x2C else { throw walker.fail("expected a comma or a closing bracket") }
            walker.at &+= 1
            walker.skipSpace()
        }
    }

    /// The size in bytes of a validated value after decoding its escapes.
    public static func decodedCount(_ bytes: UnsafeRawBufferPointer, in range: Range<Int>) -> Int {
        guard let pointer = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return 0 }
        var walker = JSONWalker(pointer: pointer, at: range.lowerBound, end: range.upperBound)
        do throws(JSONSyntaxError) { try walker.value(depth: 1) } catch { return range.count }
        return range.count - walker.escapeBytes
    }

    /// The text of a string that takes exactly this range with its quotes; nil if the range holds anything else.
    public static func string(_ bytes: UnsafeRawBufferPointer, filling range: Range<Int>) -> String? {
        precondition(range.lowerBound >= 0 && range.upperBound <= bytes.count, "a range outside the bytes")
        guard let pointer = bytes.baseAddress?.assumingMemoryBound(to: UInt8.self) else { return nil }
        var walker = JSONWalker(pointer: pointer, at: range.lowerBound, end: range.upperBound)
        guard walker.kind == .string, let inside = try? walker.string(), walker.at == range.upperBound else { return nil }
        return text(bytes, in: inside)
    }

    /// Decodes a validated string. `range` excludes the quotes.
    public static func text(_ bytes: UnsafeRawBufferPointer, in range: Range<Int>) -> String {
        let raw = UnsafeRawBufferPointer(rebasing: bytes[range])
        guard raw.contains(0x5C) else { return String(decoding: raw, as: UTF8.self) }
        var decoded: [UInt8] = []
        decoded.reserveCapacity(raw.count)
        var at = 0
        while at < raw.count {
            guard raw[at] == 0x5C, at + 1 < raw.count else {
                decoded.append(raw[at])
                at += 1
                continue
            }
            var scalar = JSONWalker.escaped(raw, &at)
            if scalar & 0xFC00 == 0xD800, at < raw.count {
                scalar = 0x10000 + ((scalar & 0x3FF) << 10 | JSONWalker.escaped(raw, &at) & 0x3FF)
            }
            decoded.append(contentsOf: String(Unicode.Scalar(scalar) ?? "\u{FFFD}").utf8)
        }
        return String(decoding: decoded, as: UTF8.self)
    }
}
