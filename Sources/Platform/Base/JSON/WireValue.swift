import Glibc

/// A serialized Python value: the JSON types, plus the tuples, bytes and non-string keys that pickles support.
public enum WireValue: Sendable {
    case null
    case bool(Bool)
    case integer(Int64)
    /// An integer beyond 64 bits in decimal, without leading zeros.
    case largeInteger(String)
    /// Always finite when decoded: Python's NaN and infinities become `null`, because JSON cannot represent them.
    case double(Double)
    case string(String)
    /// A string that has not been decoded. No parser returns it.
    case encoded(EncodedText)
    /// An array or an object that is read in place. Each use of its `items` or `pairs` makes them anew. No parser returns it.
    case slice(JSONSlice)
    case bytes([UInt8])
    case list([WireValue])
    case tuple([WireValue])
    /// Entries in written order. For duplicate keys, the last value at the position of the first.
    case dictionary([WirePair])
    /// JSON text that is written verbatim. No reader returns it.
    case literal(String)
}

/// One entry of a dictionary.
public struct WirePair: Sendable, Equatable {
    public var key: WireValue
    public var value: WireValue
    /// The line of the JSON text that the key was read from, counted from 1; otherwise 0. Not compared.
    public let line: Int

    public init(key: WireValue, value: WireValue, line: Int = 0) {
        self.key = key
        self.value = value
        self.line = line
    }

    public init(_ key: String, _ value: WireValue) { self.init(key: .string(key), value: value) }

    /// The key if it is a string, as all keys in JSON are; otherwise empty.
    public var name: String { key.text ?? "" }

    public static func == (left: WirePair, right: WirePair) -> Bool { left.key == right.key && left.value == right.value }
}

extension [WirePair] {
    fileprivate func firstIndex(named name: String) -> Int? {
        let size = name.utf8.count
        return withUnsafeBufferPointer { pairs in
            for index in pairs.indices {
                if case .string(let key) = pairs[index].key, key.utf8.count == size, key.hasSameBytes(as: name) {
                    return index
                }
            }
            return nil
        }
    }
}

extension String {
    fileprivate func hasSameBytes(as other: String) -> Bool {
        var left = self
        var right = other
        return left.withUTF8 { left in
            right.withUTF8 { right in
                guard left.count == right.count, let first = left.baseAddress, let second = right.baseAddress else {
                    return left.isEmpty && right.isEmpty
                }
                return memcmp(first, second, left.count) == 0
            }
        }
    }
}

/// Compares as Python does, except that types (1, 1.0 and True) and dictionary order matter. Strings are compared by scalars, because Swift's
/// `==` treats canonically equivalent strings as equal.
extension WireValue: Equatable {
    public static func == (left: WireValue, right: WireValue) -> Bool {
        switch (left, right) {
        case (.null, .null): true
        case (.bool(let left), .bool(let right)): left == right
        case (.integer(let left), .integer(let right)): left == right
        case (.largeInteger(let left), .largeInteger(let right)): left == right
        case (.double(let left), .double(let right)): left == right
        case (.string(let left), .string(let right)): left.hasSameBytes(as: right)
        case (.encoded(let left), let other), (let other, .encoded(let left)):
            other.text?.utf8.elementsEqual(left.decoded.utf8) == true
        case (.slice(let slice), let other), (let other, .slice(let slice)): slice.expanded == other
        case (.bytes(let left), .bytes(let right)): left == right
        case (.list(let left), .list(let right)): left == right
        case (.tuple(let left), .tuple(let right)): left == right
        case (.dictionary(let left), .dictionary(let right)): left == right
        case (.literal(let left), .literal(let right)): left == right
        default: false
        }
    }
}

/// Lenient accessors, which return nil if the value is absent or has another type.
extension WireValue {
    /// The value at a string key of a dictionary.
    public subscript(_ key: String) -> WireValue? {
        switch self {
        case .dictionary(let pairs): pairs.firstIndex(named: key).map { pairs[$0].value }
        case .slice(let slice): slice.member(key)?.value
        default: nil
        }
    }

    public var text: String? {
        switch self {
        case .string(let text): text
        case .encoded(let text): text.decoded
        default: nil
        }
    }

    /// The text, for passing it on without decoding it.
    public var encodedText: EncodedText? {
        switch self {
        case .string(let text): EncodedText(text)
        case .encoded(let text): text
        default: nil
        }
    }

    public var isText: Bool {
        switch self {
        case .string, .encoded: true
        default: false
        }
    }

    /// An integer, also one written as a whole float or, as agents sometimes do, as decimal text.
    public var integer: Int? {
        switch self {
        case .integer(let value): Int(exactly: value)
        case .double(let value): Int(exactly: value)
        case .string, .encoded: text.flatMap { $0.utf8.count <= 20 ? Int($0) : nil }
        default: nil
        }
    }

    /// A finite number, also one written as an integer.
    public var number: Double? {
        switch self {
        case .integer(let value): Double(value)
        case .double(let value): value.isFinite ? value : nil
        case .largeInteger(let digits): Double(digits).flatMap { $0.isFinite ? $0 : nil }
        default: nil
        }
    }

    public var truth: Bool? {
        guard case .bool(let value) = self else { return nil }
        return value
    }

    /// The elements of a list or a tuple.
    public var items: [WireValue]? {
        switch self {
        case .list(let items), .tuple(let items): items
        case .slice(let slice) where slice.isArray: slice.map(\.value)
        default: nil
        }
    }

    public var pairs: [WirePair]? {
        switch self {
        case .dictionary(let pairs): pairs
        case .slice(let slice) where slice.isObject: slice.pairs
        default: nil
        }
    }

    public var isObject: Bool {
        switch self {
        case .dictionary: true
        case .slice(let slice): slice.isObject
        default: false
        }
    }

    /// A copy that has no slices, and so may outlive the text that it was read from.
    public var detached: WireValue {
        switch self {
        case .encoded(let text): .string(text.decoded)
        case .slice(let slice): slice.expanded.detached
        case .list(let items): .list(items.map(\.detached))
        case .dictionary(let pairs): .dictionary(pairs.map { WirePair(key: $0.key, value: $0.value.detached) })
        default: self
        }
    }

    public var isNull: Bool {
        if case .null = self { true } else { false }
    }

    /// Parses a string that contains a JSON object or array, as FIRST's functions return it. Any other value, including text that
    /// is not JSON, is returned unchanged. Nested strings are not unwrapped.
    public var unwrapped: WireValue {
        guard let text,
            let first = text.utf8.first(where: { !WireJSON.isSpace($0) }),
            first == UInt8(ascii: "{") || first == UInt8(ascii: "[")
        else { return self }
        return (try? WireJSON.parse(text)) ?? self
    }

    /// An object with these members, in this order.
    @inlinable
    public static func members(_ members: KeyValuePairs<String, WireValue>) -> WireValue {
        .dictionary(members.map { WirePair($0.key, $0.value) })
    }

    /// A copy of the object with a member replaced in place, or else appended. Other values are returned unchanged.
    public func with(_ name: String, _ value: WireValue) -> WireValue {
        guard var pairs else { return self }
        if let index = pairs.firstIndex(named: name) {
            pairs[index].value = value
        } else {
            pairs.append(WirePair(name, value))
        }
        return .dictionary(pairs)
    }

    /// An object without some of its members.
    public func without(_ names: Set<String>) -> WireValue {
        guard let pairs else { return self }
        return .dictionary(pairs.filter { !names.contains($0.key.text ?? "") })
    }

    /// The value as compact JSON, with non-ASCII as UTF-8.
    public var json: [UInt8] { WireJSON.buffer(of: self).bytes }
}

extension JSONSlice {
    fileprivate var pairs: [WirePair] {
        var members = WireDictionary()
        // Only keys that are no strings can fail.
        for member in self { try? members.set(.string(member.name), member.value) }
        return members.pairs
    }

    /// An array or an object as a list or a dictionary of slices.
    var expanded: WireValue { isObject ? .dictionary(pairs) : .list(map(\.value)) }
}

/// Collects dictionary entries as Python does: for duplicate keys the last value wins, at the position of the first.
public struct WireDictionary {
    /// Keys as Python hashes them: 1, 1.0 and True are one key, and strings differ by their scalars. An integer beyond 64 bits
    /// and a float that happens to equal it count as two.
    enum Key: Hashable {
        case null
        case integer(Int64)
        case largeInteger(String)
        case double(Double)
        case string([UInt8])
        case bytes([UInt8])
        case tuple([Key])

        init(_ value: WireValue) throws(WireError) {
            switch value {
            case .null: self = .null
            case .bool(let value): self = .integer(value ? 1 : 0)
            case .integer(let value): self = .integer(value)
            case .largeInteger(let digits): self = .largeInteger(digits)
            case .double(let value): self = Int64(exactly: value).map { .integer($0) } ?? .double(value)
            case .string(let text), .literal(let text): self = .string(Array(text.utf8))
            case .encoded(let text): self = .string(Array(text.decoded.utf8))
            case .bytes(let bytes): self = .bytes(bytes)
            case .tuple(let items):
                var keys: [Key] = []
                keys.reserveCapacity(items.count)
                for item in items { keys.append(try Key(item)) }
                self = .tuple(keys)
            case .list, .dictionary, .slice: throw .malformed("a list or a dictionary is used as a dictionary key")
            }
        }
    }

    public private(set) var pairs: [WirePair] = []
    private var indexByKey: [Key: Int] = [:]

    /// Up to this many string keys are compared one by one, which is faster than hashing them.
    private static let maxUnindexedKeys = 16

    public init() {}

    public mutating func set(_ key: WireValue, _ value: WireValue, line: Int = 0) throws(WireError) {
        if indexByKey.isEmpty {
            if pairs.count < Self.maxUnindexedKeys, case .string(let name) = key {
                guard let index = pairs.firstIndex(named: name) else {
                    return pairs.append(WirePair(key: key, value: value, line: line))
                }
                return pairs[index].value = value
            }
            for (index, pair) in pairs.enumerated() { indexByKey[try Key(pair.key)] = index }
        }
        let hashed = try Key(key)
        if let index = indexByKey[hashed] {
            pairs[index].value = value
        } else {
            indexByKey[hashed] = pairs.count
            pairs.append(WirePair(key: key, value: value, line: line))
        }
    }
}

/// An error in decoding text from a site's agent or the Compute service, or in encoding text for them. It contains no payload: at most the name
/// of an opcode, a field or a class.
public struct WireError: Error, Equatable, Sendable, CustomStringConvertible {
    /// The machine-readable kind of error.
    public enum Code: Sendable, Equatable {
        /// The input is not in the expected encoding.
        case malformed
        /// The input is well-formed but not supported, such as a pickled object.
        case unsupported
        /// A limit of `ParseLimits` was exceeded.
        case limitExceeded
        /// A field that only the gateway may set was set by the client.
        case reservedField
    }

    public var code: Code
    /// One human-readable line.
    public var message: String

    public init(_ code: Code, _ message: String) {
        self.code = code
        self.message = message
    }

    public var description: String { message }

    public static func malformed(_ message: String) -> WireError { WireError(.malformed, message) }
    public static func unsupported(_ message: String) -> WireError { WireError(.unsupported, message) }
    public static func limit(_ message: String) -> WireError { WireError(.limitExceeded, message) }
}
