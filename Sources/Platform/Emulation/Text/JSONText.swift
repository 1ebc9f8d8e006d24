import Base
import Transport

/// Helpers for slicing JSON (RFC 8259) that has already been validated.
enum JSONText {
    /// Strips the quotes from a string. Other values are returned unchanged.
    static func withoutQuotes(_ bytes: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
        guard bytes.count >= 2, bytes.first == UInt8(ascii: "\"") else { return bytes }
        return UnsafeRawBufferPointer(rebasing: bytes[1..<bytes.count - 1])
    }

    /// The byte ranges of an array's elements, without surrounding whitespace.
    ///
    /// - Parameter limit: the maximum number of ranges to return. Pass one more than is allowed to detect an excess.
    static func elements(_ array: UnsafeRawBufferPointer, limit: Int) -> [Range<Int>] {
        var found: [Range<Int>] = []
        // The array is valid, so this cannot fail.
        try? JSONScanner.array(array, in: 0..<array.count) { range, _ in
            if found.count < limit { found.append(range) }
        }
        return found
    }
}

/// Lets the emulation write its responses as Swift literals.
extension WireValue: ExpressibleByStringLiteral, ExpressibleByIntegerLiteral, ExpressibleByBooleanLiteral,
    ExpressibleByArrayLiteral, ExpressibleByDictionaryLiteral
{
    public init(stringLiteral value: String) { self = .string(value) }
    public init(integerLiteral value: Int64) { self = .integer(value) }
    public init(booleanLiteral value: Bool) { self = .bool(value) }
    public init(arrayLiteral elements: WireValue...) { self = .list(elements) }
    public init(dictionaryLiteral elements: (String, WireValue)...) {
        self = .dictionary(elements.map { WirePair($0.0, $0.1) })
    }
    init(_ number: Int) { self = .integer(Int64(number)) }
    init(_ number: Double) { self = .double(number) }

    static func optional(_ text: String?) -> WireValue { text.map { .string($0) } ?? .null }
}

extension WireValue {
    /// The value formatted like Python's `json.dumps`: ASCII only, with a space after each comma and colon.
    var pythonJSON: String { WireJSON.write(self, style: .python) }

    /// An integer that was written as one. `integer` also accepts `4.0` and `"4"`.
    var exactInteger: Int? { if case .integer(let value) = self { Int(value) } else { nil } }

    /// The value's type, for error messages.
    var kind: String {
        switch self {
        case .null: "null"
        case .bool: "true or false"
        case .integer, .largeInteger, .double: "a number"
        case .string, .encoded, .bytes: "a text"
        case .list, .tuple: "a list"
        case .dictionary, .literal: "an object"
        case .slice: isObject ? "an object" : "a list"
        }
    }
}
