import Base
import Globus
import Routing
import Storage
import Transport

/// What a line of a batch was answered.
struct LineAnswer: Sendable {
    var status: Int
    var requestID: String
    /// That ran it; empty: none did.
    var site: String
    var retryAfterSeconds: Int?
    var isFinal: Bool
    var body: [UInt8]

    /// Of one answer: what is longer is an error of its line.
    static let bytesAllowed = 64 << 20

    var verdict: LineVerdict {
        LineVerdict(status: status, code: errorCode, retryAfterSeconds: retryAfterSeconds, isFinal: isFinal)
    }

    private var errorCode: String? {
        guard status >= 400, body.count < 65_536 else { return nil }
        return (try? WireJSON.parse(body))?["error"]?["code"]?.text
    }

    /// As its user will read it.
    ///
    /// - Parameters:
    ///   - customID: a JSON text, in its quotes.
    ///   - tag: of the batch.
    func result(line: Int, customID: some Sequence<UInt8>, tag: String) -> (BatchRecord, [UInt8]) {
        let tokens = status < 300 ? TokenCount(toldBy: body) : TokenCount()
        let record = BatchRecord(line: line, site: site, input: tokens.input, output: tokens.output)
        var response = Array(#"{"status_code":\#(status),"request_id":"\#(jsonEscaped(requestID))","body":"#.utf8)
        response += isObject ? body : Array("\"\(jsonEscaped(String(decoding: body, as: UTF8.self)))\"".utf8)
        response.append(UInt8(ascii: "}"))
        return (record, record.text(tag: tag, customID: customID, response: response, error: Self.null))
    }

    /// Of a line that has no answer.
    static func result(
        line: Int, customID: some Sequence<UInt8>, tag: String, code: String, _ message: String
    ) -> (BatchRecord, [UInt8]) {
        let record = BatchRecord(line: line)
        let error = Array(#"{"code":"\#(code)","message":"\#(jsonEscaped(message))"}"#.utf8)
        return (record, record.text(tag: tag, customID: customID, response: null, error: error))
    }

    private static let null = Array("null".utf8)

    /// Servers may say anything.
    private var isObject: Bool {
        var nobody = Nobody()
        return body.withUnsafeBytes { bytes in (try? JSONScanner.object(bytes, visitor: &nobody)) != nil }
    }

    private struct Nobody: JSONFieldVisitor {
        mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) {}
    }
}
