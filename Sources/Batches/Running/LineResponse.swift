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
    func result(line: Int, customID: some Sequence<UInt8>, tag: String) -> (BatchRecord, [UInt8]) {
        let tokens = status < 300 ? TokenCount(reportedBy: body) : TokenCount()
        let record = BatchRecord(line: line, site: site, input: tokens.input, output: tokens.output)
        var response = Array(#"{"status_code":\#(status),"request_id":"\#(jsonEscaped(requestID))","body":"#.utf8)
        response += isObject ? body : Array("\"\(jsonEscaped(String(decoding: body, as: UTF8.self)))\"".utf8)
        response.append(UInt8(ascii: "}"))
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

    /// Whether the body is a JSON object; servers may return anything.
    private var isObject: Bool {
        var visitor = IgnoringVisitor()
        return body.withUnsafeBytes { bytes in (try? JSONScanner.object(bytes, visitor: &visitor)) != nil }
    }

    private struct IgnoringVisitor: JSONFieldVisitor {
        mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) {}
    }
}
