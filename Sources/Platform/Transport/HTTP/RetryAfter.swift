import Base

/// Reads a `Retry-After` header (RFC 9110 §10.2.3).
enum RetryAfter {
    static let maxBytes = 40
    private static let months = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"]

    /// - Parameter text: seconds, which some services give with a fraction, or a date such as `Sun, 06 Nov 1994 08:49:37 GMT`.
    static func seconds(_ text: String, nowSeconds: UInt64) -> Int? {
        if let seconds = Double(text) { return Int(exactly: seconds.rounded(.up)) }
        let words = text.split(separator: " ")
        guard words.count == 6, let month = months.firstIndex(of: String(words[2])) else { return nil }
        let digits = "0\(month + 1)".suffix(2)
        return Timestamp.seconds("\(words[3])-\(digits)-\(words[1])T\(words[4])Z").map { Int($0) - Int(nowSeconds) }
    }
}

extension HTTPClientConnection {
    /// The wait that the response asks for, clamped to 1...`maximum` seconds; nil if it names none.
    public func statedRetrySeconds(maximum: Int = 3600) -> Int? {
        guard let range = head.first(.retryAfter) else { return nil }
        let text = String(decoding: headBytes[range].prefix(RetryAfter.maxBytes), as: UTF8.self)
        return RetryAfter.seconds(text, nowSeconds: wallSeconds()).map { min(max($0, 1), maximum) }
    }
}
