import Base
import Routing
import Transport

/// Puts the two members behind an answer that FIRST adds: how long it took, and tokens a second, those of the prompt included.
final class FirstTimes: AnswerRewriter {
    /// Since the request came.
    private let seconds: () -> Double

    init(seconds: @escaping () -> Double) { self.seconds = seconds }

    func rewrite(events: UnsafeRawBufferPointer, into output: inout [UInt8]) { output.append(contentsOf: events) }

    func rewrite(body: [UInt8], status: Int) -> [UInt8] {
        guard status == 200, let tokens = body.withUnsafeBytes({ Answer.tokens(in: $0) }),
            let end = body.lastIndex(of: UInt8(ascii: "}"))
        else { return body }
        let seconds = max(seconds(), 1e-6)
        var times = JSONWriter()
        times.field("response_time", seconds)
        times.field("throughput_tokens_per_second", Double(tokens) / seconds)
        return body[..<end] + Array(",\(times.text)".utf8) + body[end...]
    }

    private struct Answer: JSONFieldVisitor {
        let body: UnsafeRawBufferPointer
        var isEmpty = true
        var isTimed = false
        var tokens = 0

        /// nil: nothing is to be added. It is no object, or a FIRST gateway behind the site has said it already.
        static func tokens(in body: UnsafeRawBufferPointer) -> Int? {
            var answer = Answer(body: body)
            guard (try? JSONScanner.object(body, visitor: &answer)) != nil, !answer.isEmpty, !answer.isTimed else {
                return nil
            }
            return answer.tokens
        }

        mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
            isEmpty = false
            switch JSONScanner.text(body, in: key) {
            case "response_time", "throughput_tokens_per_second": isTimed = true
            case "usage" where kind == .object:
                var usage = Usage(body: body)
                try JSONScanner.object(body, in: value, visitor: &usage)
                tokens = usage.total ?? usage.sum
            default: break
            }
        }
    }

    private struct Usage: JSONFieldVisitor {
        let body: UnsafeRawBufferPointer
        var total: Int?
        /// Anthropic's API tells no total.
        var sum = 0

        mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) throws(JSONSyntaxError) {
            guard kind == .number, let count = Int(JSONScanner.text(body, in: value)), (0...1 << 40).contains(count) else {
                return
            }
            switch JSONScanner.text(body, in: key) {
            case "total_tokens": total = count
            case "input_tokens", "output_tokens": sum += count
            default: break
            }
        }
    }
}
