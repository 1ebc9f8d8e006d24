import Trust

/// Without `appendsDomain`, the accounts `alice` and `alice@example.org` of one provider would both be `alice@example.org`. So a name in the
/// form that its claim does not usually have gets a mark from its subject: `alice+1f3a9c0d@example.org`.
public enum AmbiguousName {
    private static let markDigits = 8

    /// - Parameter name: `NAME@DOMAIN`, with one `@`.
    static func marked(_ name: String, of subject: String) -> String { name.replacing("@", with: mark(of: subject)) }

    /// The name without its mark; nil if it has none.
    public static func unmarked(_ name: String, of subject: String) -> String? {
        guard name.utf8.contains(UInt8(ascii: "+")), let range = name.firstRange(of: mark(of: subject)) else { return nil }
        return "\(name[..<range.lowerBound])@\(name[range.upperBound...])"
    }

    private static func mark(of subject: String) -> String {
        "+\(Digest.hex(Digest.sha256(Array(subject.utf8))).prefix(markDigits))@"
    }
}
