/// Parses one JSON value. It recurses once per level, so the depth limit bounds its stack.
struct WireJSONReader {
    let bytes: UnsafeBufferPointer<UInt8>
    let limits: ParseLimits
    var at = 0
    private var items = 0
    /// Whether to reject what Python accepts beyond RFC 8259: `NaN`, the infinities, and duplicate names in an object.
    var isStrict = false
    /// The current line number, starting at 1. A line feed can only occur between values.
    private(set) var line = 1

    init(_ bytes: UnsafeRawBufferPointer, limits: ParseLimits) {
        self.bytes = bytes.assumingMemoryBound(to: UInt8.self)
        self.limits = limits
    }

    mutating func document() throws(WireError) -> WireValue {
        skipSpace()
        let value = try value(depth: 1)
        skipSpace()
        guard at == bytes.count else { throw malformed("unexpected data after the value") }
        return value
    }

    func malformed(_ what: String) -> WireError { .malformed("not JSON at byte \(at): \(what)") }

    var next: UInt8? { at < bytes.count ? bytes[at] : nil }

    mutating func skipSpace() {
        while at < bytes.count, WireJSON.isSpace(bytes[at]) {
            if bytes[at] == 0x0A { line += 1 }
            at += 1
        }
    }

    mutating func value(depth: Int) throws(WireError) -> WireValue {
        items += 1
        guard items <= limits.items else { throw .limit("JSON with more than \(limits.items) values") }
        switch next {
        case UInt8(ascii: "{"): return try object(depth: depth)
        case UInt8(ascii: "["): return try array(depth: depth)
        case UInt8(ascii: "\""): return .string(try string())
        case UInt8(ascii: "t"): return try word("true", .bool(true))
        case UInt8(ascii: "f"): return try word("false", .bool(false))
        case UInt8(ascii: "n"): return try word("null", .null)
        case UInt8(ascii: "N") where !isStrict: return try word("NaN", .null)
        case UInt8(ascii: "I") where !isStrict: return try word("Infinity", .null)
        case UInt8(ascii: "-") where !isStrict && at + 1 < bytes.count && bytes[at + 1] == UInt8(ascii: "I"):
            return try word("-Infinity", .null)
        case .some(let byte) where byte == UInt8(ascii: "-") || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte):
            return try number()
        case nil: throw malformed("it ends where a value should be")
        default: throw malformed("expected a value")
        }
    }

    private mutating func word(_ word: StaticString, _ value: WireValue) throws(WireError) -> WireValue {
        let count = word.utf8CodeUnitCount
        guard at + count <= bytes.count, word.withUTF8Buffer({ bytes[at..<at + count].elementsEqual($0) }) else {
            throw malformed("expected a value")
        }
        at += count
        return value
    }

    private mutating func open(_ depth: Int) throws(WireError) {
        guard depth <= limits.depth else { throw .limit("JSON nested deeper than \(limits.depth)") }
        at += 1
        skipSpace()
    }

    /// Consumes the separator after an element and returns whether another element follows.
    private mutating func hasNextElement(closing: UInt8) throws(WireError) -> Bool {
        skipSpace()
        guard let byte = next else { throw malformed("it ends inside an array or an object") }
        at += 1
        if byte == closing { return false }
        guard byte == UInt8(ascii: ",") else { throw malformed("expected a comma") }
        skipSpace()
        return true
    }

    private mutating func array(depth: Int) throws(WireError) -> WireValue {
        try open(depth)
        var elements: [WireValue] = []
        if next == UInt8(ascii: "]") {
            at += 1
            return .list([])
        }
        repeat { elements.append(try value(depth: depth + 1)) } while try hasNextElement(closing: UInt8(ascii: "]"))
        return .list(elements)
    }

    private mutating func object(depth: Int) throws(WireError) -> WireValue {
        try open(depth)
        var members = WireDictionary()
        if next == UInt8(ascii: "}") {
            at += 1
            return .dictionary([])
        }
        repeat {
            guard next == UInt8(ascii: "\"") else { throw malformed("expected a member name") }
            let (name, nameLine, count) = (try string(), line, members.pairs.count)
            skipSpace()
            guard next == UInt8(ascii: ":") else { throw malformed("expected a colon") }
            at += 1
            skipSpace()
            try members.set(.string(name), try value(depth: depth + 1), line: nameLine)
            if isStrict, members.pairs.count == count {
                line = nameLine
                throw .malformed("\"\(name)\" appears twice in one object")
            }
        } while try hasNextElement(closing: UInt8(ascii: "}"))
        return .dictionary(members.pairs)
    }
}

extension WireJSONReader {
    /// Parses a number in the standard grammar. Integers beyond 64 bits stay exact; floats out of range become null, like NaN.
    mutating func number() throws(WireError) -> WireValue {
        let start = at
        if next == UInt8(ascii: "-") { at += 1 }
        let first = next
        let integerDigits = digits()
        guard integerDigits > 0 else { throw malformed("expected a digit") }
        guard integerDigits == 1 || first != UInt8(ascii: "0") else { throw malformed("a number with a leading zero") }
        var isFloat = false
        if next == UInt8(ascii: ".") {
            isFloat = true
            at += 1
            guard digits() > 0 else { throw malformed("expected a digit") }
        }
        if next == UInt8(ascii: "e") || next == UInt8(ascii: "E") {
            isFloat = true
            at += 1
            if next == UInt8(ascii: "+") || next == UInt8(ascii: "-") { at += 1 }
            guard digits() > 0 else { throw malformed("expected a digit") }
        }
        guard at - start <= limits.digits else { throw .limit("a number of more than \(limits.digits) digits") }
        if !isFloat, integerDigits <= Self.maxShortDigits {
            let magnitude = bytes[at - integerDigits..<at].reduce(Int64(0)) { $0 * 10 + Int64($1 & 0xF) }
            return .integer(at - start > integerDigits ? -magnitude : magnitude)
        }
        let text = String(decoding: bytes[start..<at], as: UTF8.self)
        if isFloat {
            guard let value = Double(text), value.isFinite else { return .null }
            return .double(value)
        }
        return Int64(text).map { .integer($0) } ?? .largeInteger(text)
    }

    private mutating func digits() -> Int {
        let start = at
        while at < bytes.count, (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(bytes[at]) { at += 1 }
        return at - start
    }

    /// So many digits always fit into 64 bits.
    private static let maxShortDigits = 18

    /// Parses a string, from the opening quote through the closing one.
    mutating func string() throws(WireError) -> String {
        at += 1
        let plain = skipPlainText()
        if next == UInt8(ascii: "\"") {
            at += 1
            return try text(plain)
        }
        guard next != nil else {
            at -= plain.count
            throw malformed("it ends inside a string")
        }
        var decoded = TextBuffer()
        decoded.append(plain)
        try decodeString(into: &decoded)
        guard next != nil else { throw malformed("it ends inside a string") }
        at += 1
        return try text(decoded.unsafeBytes.assumingMemoryBound(to: UInt8.self))
    }

    /// Decodes the inside of a string, up to its closing quote or the end of the bytes.
    mutating func decodeString(into decoded: inout TextBuffer) throws(WireError) {
        while true {
            decoded.append(skipPlainText())
            guard let byte = next, byte != UInt8(ascii: "\"") else { return }
            guard byte == UInt8(ascii: "\\") else { throw malformed("a control character inside a string") }
            at += 1
            try decodeEscape(into: &decoded)
        }
    }

    /// Skips the bytes that stand for themselves in a string, and returns them.
    private mutating func skipPlainText() -> UnsafeBufferPointer<UInt8> {
        let start = at
        var end = start
        while end < bytes.count, bytes[end] >= 0x20, bytes[end] != UInt8(ascii: "\""), bytes[end] != UInt8(ascii: "\\") {
            end &+= 1
        }
        at = end
        return UnsafeBufferPointer(rebasing: bytes[start..<end])
    }

    private func text(_ bytes: UnsafeBufferPointer<UInt8>) throws(WireError) -> String {
        if bytes.reduce(0, |) < 0x80 { return String(decoding: bytes, as: UTF8.self) }
        guard let text = WireText.decode(bytes) else { throw malformed("the preceding string is not UTF-8") }
        return text
    }

    private mutating func decodeEscape(into decoded: inout TextBuffer) throws(WireError) {
        guard let byte = next else { throw malformed("it ends inside an escape") }
        at += 1
        switch byte {
        case UInt8(ascii: "\""), UInt8(ascii: "\\"), UInt8(ascii: "/"): decoded.append(byte: byte)
        case UInt8(ascii: "b"): decoded.append(byte: 0x08)
        case UInt8(ascii: "f"): decoded.append(byte: 0x0C)
        case UInt8(ascii: "n"): decoded.append(byte: 0x0A)
        case UInt8(ascii: "r"): decoded.append(byte: 0x0D)
        case UInt8(ascii: "t"): decoded.append(byte: 0x09)
        case UInt8(ascii: "u"): for unit in try scalar().utf8 { decoded.append(byte: unit) }
        default: throw malformed("invalid escape sequence")
        }
    }

    /// Parses the digits after `\u`. A surrogate pair makes one scalar; a lone surrogate is U+FFFD, and what follows it is parsed separately.
    private mutating func scalar() throws(WireError) -> Unicode.Scalar {
        let unit = try hexadecimal()
        if unit & 0xFC00 == 0xD800, at + 1 < bytes.count, bytes[at] == UInt8(ascii: "\\"), bytes[at + 1] == UInt8(ascii: "u")
        {
            let mark = at
            at += 2
            let low = try hexadecimal()
            if low & 0xFC00 == 0xDC00 {
                return Unicode.Scalar(0x10000 + ((unit & 0x3FF) << 10 | low & 0x3FF)) ?? "\u{FFFD}"
            }
            at = mark
        }
        return Unicode.Scalar(unit) ?? "\u{FFFD}"
    }

    private mutating func hexadecimal() throws(WireError) -> UInt32 {
        var unit: UInt32 = 0
        for _ in 0..<4 {
            switch next {
            case .some(let byte) where (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte):
                unit = unit << 4 | UInt32(byte & 0xF)
            case .some(let byte) where (UInt8(ascii: "a")...UInt8(ascii: "f")).contains(byte | 0x20):
                unit = unit << 4 | UInt32(byte & 0xF + 9)
            default: throw malformed("expected four hexadecimal digits")
            }
            at += 1
        }
        return unit
    }
}

/// Text as Python writes it in UTF-8, lone surrogates included.
public enum WireText {
    /// Decodes UTF-8. A surrogate (three bytes, `ED A0…BF xx`, as Python's `surrogatepass` writes it) becomes U+FFFD.
    /// - Returns: nil for any other invalid UTF-8.
    public static func decode(_ bytes: some Collection<UInt8>) -> String? {
        if let text = String(validating: bytes, as: UTF8.self) { return text }
        var repaired = Array(bytes)
        var at = 0
        while at + 2 < repaired.count {
            if repaired[at] == 0xED, repaired[at + 1] & 0xE0 == 0xA0, repaired[at + 2] & 0xC0 == 0x80 {
                (repaired[at], repaired[at + 1], repaired[at + 2]) = (0xEF, 0xBF, 0xBD)
                at += 3
            } else {
                at += 1
            }
        }
        return String(validating: repaired, as: UTF8.self)
    }
}

/// Limits on data from a site. Anything beyond them is rejected with `.limitExceeded`.
public struct ParseLimits: Sendable, Equatable {
    /// Maximum size of serialized text, in UTF-8 bytes. An agent limits a result to 10,485,760 characters, all ASCII with the
    /// requested serializers.
    public var bytes = 16 << 20
    /// Maximum nesting depth of lists, tuples and dictionaries. The outermost counts as one.
    public var depth = 256
    /// Maximum total number of values, counting every reference: a pickle can refer to one list a million times.
    public var items = 2_000_000
    /// Maximum total bytes of strings, counting every reference.
    public var expandedBytes = 64 << 20
    /// Maximum entries in a pickle's memo.
    public var memoEntries = 1_000_000
    /// Maximum digits of one number: more than any machine number needs, and few enough to keep conversion cheap.
    public var digits = 1024
    /// Maximum buffers in one packed text.
    public var buffers = 4096
    /// Maximum nesting depth of packed texts (`13`, AllDataStrategies).
    public var packings = 4

    public init() {}

    /// The default limits, for a text whose size was already checked.
    public init(bytes: Int) { self.bytes = bytes }

    public static let `default` = ParseLimits()
}
