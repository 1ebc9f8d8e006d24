import Base
import CCurl

/// Reads a `Retry-After` header (RFC 9110 §10.2.3).
public enum RetryAfter {
    static let maxBytes = 40

    /// - Parameter text: seconds, which some services give with a fraction, or a date such as `Sun, 06 Nov 1994 08:49:37 GMT`.
    public static func seconds(_ text: String, nowSeconds: UInt64) -> Int? {
        if let seconds = Double(text) { return Int(exactly: seconds.rounded(.up)) }
        let date = curl_getdate(text, nil)
        return date < 0 ? nil : date - Int(nowSeconds)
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
