/// A text in the form that it has between the quotes of a JSON string. It is copied and joined without being decoded.
public struct EncodedText: Sendable, ExpressibleByStringLiteral {
    /// Valid UTF-8, with whole escapes and no lone surrogate.
    private(set) var bytes: [UInt8]
    /// The size of the decoded text in UTF-8.
    public private(set) var count: Int

    public init(_ text: String) {
        count = text.utf8.count
        guard count > 0 else {
            bytes = []
            return
        }
        var buffer = TextBuffer(capacity: count)
        buffer.appendEscaped(text, escapes: .python)
        bytes = buffer.bytes
    }

    public init(stringLiteral text: String) { self.init(text) }

    /// - Parameter extent: of a string in `json` that has been validated.
    init(_ json: UnsafeBufferPointer<UInt8>, _ extent: StringExtent) {
        bytes = Array(UnsafeBufferPointer(rebasing: json[extent.inside]))
        count = extent.decodedCount
    }

    public var isEmpty: Bool { count == 0 }

    public var decoded: String {
        guard count != bytes.count else { return String(decoding: bytes, as: UTF8.self) }
        return (bytes + [UInt8(ascii: "\"")]).withUnsafeBytes {
            var reader = WireJSONReader($0, limits: .default)
            return (try? reader.restOfString()) ?? ""
        }
    }

    /// - Parameter prefix: printable ASCII without quotes and slashes, which has no other escape than `\u`.
    public func starts(with prefix: String) -> Bool {
        var at = 0
        for expected in prefix.utf8 {
            guard at < bytes.count else { return false }
            if bytes[at] != UInt8(ascii: "\\") {
                guard bytes[at] == expected else { return false }
                at += 1
            } else {
                guard bytes.withUnsafeBufferPointer({ UnicodeEscape.unit(at: at, in: $0) }) == Int(expected) else {
                    return false
                }
                at += UnicodeEscape.size
            }
        }
        return true
    }

    public static func += (left: inout EncodedText, right: EncodedText) {
        if left.isEmpty {
            left = right
        } else {
            left.bytes += right.bytes
            left.count += right.count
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

/// Where a JSON string ends. It validates nothing, and stays inside its bytes whatever they are.
struct StringExtent {
    /// What is between the quotes, or up to the end of the bytes.
    let inside: Range<Int>
    /// The size of the decoded text in UTF-8, if the string is valid.
    let decodedCount: Int

    /// - Parameter start: the offset after the opening quote.
    init(_ json: UnsafeBufferPointer<UInt8>, from start: Int) {
        var at = start
        var savedBytes = 0
        while at < json.count, json[at] != UInt8(ascii: "\""), let base = json.baseAddress {
            if json[at] == UInt8(ascii: "\\") {
                let escape = Self.sizes(ofEscapeAt: at, in: json)
                savedBytes += escape.encoded - escape.decoded
                at += escape.encoded
            } else {
                at += 1
            }
            guard at < json.count, json[at] < 0x80 else { continue }
            let run = StringRun(base, from: at, limit: json.count)
            savedBytes += run.escapes
            at = run.end
        }
        inside = start..<min(at, json.count)
        decodedCount = inside.count - savedBytes
    }

    private static func sizes(ofEscapeAt at: Int, in json: UnsafeBufferPointer<UInt8>) -> (encoded: Int, decoded: Int) {
        guard let unit = UnicodeEscape.unit(at: at, in: json) else { return (2, 1) }
        switch unit {
        case ..<0x80: return (UnicodeEscape.size, 1)
        // Two surrogates make four bytes.
        case ..<0x800, 0xD800...0xDFFF: return (UnicodeEscape.size, 2)
        default: return (UnicodeEscape.size, 3)
        }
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
