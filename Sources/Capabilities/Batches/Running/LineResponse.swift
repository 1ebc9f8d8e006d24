import API
import Base
import Routing
import Transport

/// The response to one line of a batch.
struct LineResponse: Sendable {
    var status: Int
    var requestID: String
    /// The site that ran the line; empty if none did.
    var site: String
    var retryAfterSeconds: Int?
    var isFinal: Bool
    var body: [UInt8]
    var contentType = ""
    /// The header `X-Mesh-Variant`.
    var variant = ""
    /// The defaults that the node has added to the request, as a JSON object.
    var defaults = "{}"

    /// Maximum size of one response. A larger one fails its line.
    static let maxBytes = 64 << 20

    var verdict: BatchLineOutcome {
        BatchLineOutcome(status: status, code: error.code, retryAfterSeconds: retryAfterSeconds, isFinal: isFinal)
    }

    var error: (code: String?, message: String?) {
        guard status >= 400, body.count < 65_536, let error = (try? WireJSON.parse(body))?["error"] else {
            return (nil, nil)
        }
        return (error["code"]?.text, error["message"]?.text)
    }

    /// Formats the response as a line of the result file.
    ///
    /// - Parameters:
    ///   - customID: a JSON string, including its quotes.
    ///   - tag: the batch's tag.
    ///   - answeredAt: seconds since 1970, if the line is to record its `AnswerOrigin`.
    func result(line: Int, customID: some Sequence<UInt8>, tag: String, answeredAt: UInt64? = nil) -> (BatchRecord, [UInt8])
    {
        let tokens = status < 300 ? TokenCount(reportedBy: body) : TokenCount()
        let record = BatchRecord(line: line, site: site, input: tokens.input, output: tokens.output)
        var response = Array(#"{"status_code":\#(status),"request_id":"\#(jsonEscaped(requestID))","body":"#.utf8)
        response += bodyAsJSON
        // Not in the line's own `mesh`: earlier releases take a line with further members there for a truncated one.
        response += #","mesh":{"variant":\#(jsonQuoted(variant))"#.utf8
        if let answeredAt { response += #","answered_at":\#(answeredAt),"defaults":\#(defaults)"#.utf8 }
        response += "}}".utf8
        return (record, record.text(tag: tag, customID: customID, response: response, error: Self.null))
    }

    /// Formats the result of a line that got no response.
    static func result(
        line: Int, customID: some Sequence<UInt8>, tag: String, code: String, _ message: String
    ) -> (BatchRecord, [UInt8]) {
        let record = BatchRecord(line: line)
        let error = Array(#"{"code":"\#(code)","message":"\#(jsonEscaped(message))"}"#.utf8)
        return (record, record.text(tag: tag, customID: customID, response: null, error: error))
    }

    private static let null = Array("null".utf8)

    /// Servers may return anything. An object or an array stays as it is, other text becomes a string, and bytes become base64.
    private var bodyAsJSON: [UInt8] {
        if isObjectOrArray { return body }
        let isText = contentType.isEmpty || contentType.hasPrefix("text/") || contentType.contains("json")
        if isText, let text = String(validating: body, as: UTF8.self) { return Array(jsonQuoted(text).utf8) }
        return Array(#"{"content_type":\#(jsonQuoted(contentType)),"base64":"\#(Base64.encode(body))"}"#.utf8)
    }

    private var isObjectOrArray: Bool {
        var visitor = IgnoringVisitor()
        return body.withUnsafeBytes { bytes in
            if (try? JSONScanner.object(bytes, visitor: &visitor)) != nil { return true }
            guard let start = bytes.firstIndex(where: { !WireJSON.isSpace($0) }) else { return false }
            var end = start + 1
            do throws(JSONSyntaxError) {
                try JSONScanner.array(bytes, in: start..<bytes.count) { (element, _) throws(JSONSyntaxError) in
                    end = element.upperBound
                }
            } catch { return false }
            // Only the closing bracket may follow.
            return bytes[end...].count { !WireJSON.isSpace($0) } == 1
        }
    }

    private struct IgnoringVisitor: JSONFieldVisitor {
        mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) {}
    }
}
