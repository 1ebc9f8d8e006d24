import FoundationEssentials

/// Base64 (RFC 4648 §4) and unpadded base64url (§5). Decoding is strict: each byte sequence has exactly one accepted encoding.
public enum Base64 {
    private static let padding = UInt8(ascii: "=")

    /// Standard alphabet with padding, on one line.
    public static func encode(_ bytes: [UInt8]) -> String { Data(bytes).base64EncodedString() }

    /// Nil for anything that `encode` would not have written, such as white space, missing padding or unused bits that are not
    /// zero (RFC 4648 §3.5).
    public static func decode(_ text: String) -> [UInt8]? { decode(Data(text.utf8)) }

    /// URL-safe alphabet, no padding.
    public static func encodeURL(_ bytes: [UInt8]) -> String {
        let unpadded = Array(Data(bytes).base64EncodedData()).prefix { $0 != padding }
        return String(decoding: unpadded.map(swapAlphabets), as: UTF8.self)
    }

    /// Nil as for `decode`, and for padding.
    public static func decodeURL(_ text: String) -> [UInt8]? { decodeURL(ArraySlice(text.utf8)) }

    public static func decodeURL(_ text: ArraySlice<UInt8>) -> [UInt8]? {
        guard text.last != padding else { return nil }
        let missing = repeatElement(padding, count: (4 - text.count % 4) % 4)
        return decode(Data(text.map(swapAlphabets) + missing))
    }

    private static func decode(_ text: Data) -> [UInt8]? {
        guard let bytes = Data(base64Encoded: text), bytes.base64EncodedData() == text else { return nil }
        return Array(bytes)
    }

    /// Turns a digit of either alphabet into that of the other.
    private static func swapAlphabets(_ digit: UInt8) -> UInt8 {
        switch digit {
        case UInt8(ascii: "+"): UInt8(ascii: "-")
        case UInt8(ascii: "-"): UInt8(ascii: "+")
        case UInt8(ascii: "/"): UInt8(ascii: "_")
        case UInt8(ascii: "_"): UInt8(ascii: "/")
        default: digit
        }
    }
}
