/// A text in the form that it has between the quotes of a JSON string. It is copied and joined without being decoded.
///
/// Its bytes are valid UTF-8, with whole escapes and no lone surrogate.
public struct EncodedText: Sendable, ExpressibleByStringLiteral {
    private enum Storage {
        case slice(JSONSlice)
        /// With the size of the decoded text.
        case bytes([UInt8], count: Int)
    }

    private var storage: Storage

    public init(_ text: String) {
        storage = .bytes([], count: 0)
        guard !text.isEmpty else { return }
        var buffer = TextBuffer(capacity: text.utf8.count)
        buffer.appendEscaped(text, escapes: .python)
        storage = .bytes(buffer.bytes, count: text.utf8.count)
    }

    public init(stringLiteral text: String) { self.init(text) }

    /// - Parameter slice: a string.
    init(_ slice: JSONSlice) { storage = .slice(slice) }

    /// The size of the decoded text in UTF-8.
    public var count: Int {
        switch storage {
        case .slice(let slice): slice.decodedCount
        case .bytes(_, let count): count
        }
    }

    public var isEmpty: Bool { count == 0 }

    /// Whether it has a word that needs no escapes.
    public func contains(_ word: String) -> Bool {
        var word = word
        return word.withUTF8 { word in
            withBytes { text in text.indices.contains { text[$0] == word.first && text[$0...].starts(with: word) } }
        }
    }

    @inline(__always)
    func withBytes<Result>(_ body: (UnsafeBufferPointer<UInt8>) -> Result) -> Result {
        switch storage {
        case .slice(let slice): body(slice.inside)
        case .bytes(let bytes, _): bytes.withUnsafeBufferPointer(body)
        }
    }

    /// Equal for equal texts within one process, however they are escaped.
    public var contentHash: Int {
        var hasher = Hasher()
        withBytes { bytes in
            guard bytes.count != count else { return hasher.combine(bytes: UnsafeRawBufferPointer(bytes)) }
            Array(decoded.utf8).withUnsafeBytes { hasher.combine(bytes: $0) }
        }
        return hasher.finalize()
    }

    public var decoded: String { withBytes { Self.decode($0, count: count) } }

    /// - Parameter count: the size of the result.
    static func decode(_ bytes: UnsafeBufferPointer<UInt8>, count: Int) -> String {
        guard count != bytes.count else { return String(decoding: bytes, as: UTF8.self) }
        var reader = WireJSONReader(UnsafeRawBufferPointer(bytes), limits: .default)
        var decoded = TextBuffer(capacity: count)
        try? reader.decodeString(into: &decoded)
        return decoded.text
    }

    /// - Parameter text: as long as the decoded bytes.
    @inline(__always)
    static func isEqual(_ bytes: UnsafeBufferPointer<UInt8>, to text: UnsafeBufferPointer<UInt8>) -> Bool {
        guard bytes.count == text.count else { return isEqual(escaped: bytes, to: text) }
        for index in text.indices where bytes[index] != text[index] { return false }
        return true
    }

    @inline(never)
    private static func isEqual(escaped bytes: UnsafeBufferPointer<UInt8>, to text: UnsafeBufferPointer<UInt8>) -> Bool {
        decode(bytes, count: text.count).utf8.elementsEqual(text)
    }

    /// - Parameter prefix: printable ASCII without quotes and slashes, which has no other escape than `\u`.
    public func starts(with prefix: StaticString) -> Bool {
        withBytes { bytes in
            var at = 0
            for expected in UnsafeBufferPointer(start: prefix.utf8Start, count: prefix.utf8CodeUnitCount) {
                guard at < bytes.count else { return false }
                if bytes[at] != UInt8(ascii: "\\") {
                    guard bytes[at] == expected else { return false }
                    at += 1
                } else {
                    guard UnicodeEscape.unit(at: at, in: bytes) == Int(expected) else { return false }
                    at += UnicodeEscape.size
                }
            }
            return true
        }
    }

    public static func += (left: inout EncodedText, right: EncodedText) {
        guard !right.isEmpty else { return }
        guard !left.isEmpty else {
            left = right
            return
        }
        let count = left.count + right.count
        var bytes = left.takeBytes()
        right.withBytes { bytes.append(contentsOf: $0) }
        left.storage = .bytes(bytes, count: count)
    }

    /// Leaves the text empty, so that the array can grow in place.
    private mutating func takeBytes() -> [UInt8] {
        defer { storage = .bytes([], count: 0) }
        switch storage {
        case .slice(let slice): return Array(slice.inside)
        case .bytes(let bytes, _): return bytes
        }
    }

    public static func + (left: EncodedText, right: EncodedText) -> EncodedText {
        var sum = left
        sum += right
        return sum
    }
}

extension [EncodedText] {
    public func joined(separator: String) -> EncodedText {
        guard count > 1, var whole = first else { return first ?? "" }
        let separator = EncodedText(separator)
        for text in dropFirst() {
            whole += separator
            whole += text
        }
        return whole
    }
}

/// An escape such as `\u00e9`.
private enum UnicodeEscape {
    static let size = 6

    /// Its unit of UTF-16; nil if the escape at this offset is of another kind.
    static func unit(at offset: Int, in json: UnsafeBufferPointer<UInt8>) -> Int? {
        guard offset + size <= json.count, json[offset + 1] == UInt8(ascii: "u") else { return nil }
        return json[offset + 2..<offset + size].reduce(0) { unit, digit in
            let isLetter = digit > UInt8(ascii: "9")
            return unit * 16 + Int(digit & 0xF) + (isLetter ? 9 : 0)
        }
    }
}
