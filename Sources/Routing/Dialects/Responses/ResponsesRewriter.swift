import Base
import CLinux

/// Makes a response of a server's chat completion, whole or in events.
final class ResponsesRewriter: AnswerRewriter {
    private let frame: ResponseFrame
    private let tools: [String: ClientTool]
    private let mostBytes: Int
    private var assembly: ResponseAssembly
    /// Nothing of what comes now is for the client.
    private var isOver = false

    /// - Parameters:
    ///   - tools: those of the request, by the names that the model has for them.
    ///   - mostBytes: of a streamed answer, which is said once more at its end.
    init(_ frame: ResponseFrame, tools: [String: ClientTool] = [:], mostBytes: Int = 32 << 20) {
        self.frame = frame
        self.tools = tools
        self.mostBytes = mostBytes
        assembly = ResponseAssembly(frame, tools: tools, isStream: true)
    }

    private var now: UInt64 { mesh_realtime_ns() / 1_000_000_000 }

    func rewrite(events bytes: UnsafeRawBufferPointer, into output: inout [UInt8]) {
        var events = EventData(bytes)
        while !isOver, let event = events.next() {
            guard let data = event.data else {
                if !event.isBlank { output.append(contentsOf: event.bytes) }
                continue
            }
            if data.elementsEqual("[DONE]".utf8) {
                isOver = true
                // One that ends without a reason was cut short: without its last event the client is told so.
                if assembly.isWhole { _ = assembly.finish(now: now) }
            } else if let chunk = try? WireJSON.parse(Array(data)) {
                if let error = FirstError(event: chunk) {
                    isOver = true
                    _ = assembly.fail(error.message, code: BrokenStream.code(error.code))
                } else {
                    assembly.take(chunk)
                }
            }
            if assembly.bytes > mostBytes, !isOver {
                isOver = true
                _ = assembly.fail("the answer is larger than \(mostBytes) bytes")
            }
            output += assembly.events.take()
        }
    }

    func rewrite(body: [UInt8], status: Int) -> [UInt8] {
        var limits = ParseLimits()
        limits.bytes = body.count
        guard let answer = try? WireJSON.parse(body, limits: limits), answer["choices"]?.items?.isEmpty == false else {
            let error = WireValue.members([
                "code": .string("server_error"), "message": .string("the server's answer is no chat completion"),
            ])
            return frame.object(.failed, model: nil, error: error).json
        }
        var whole = ResponseAssembly(frame, tools: tools, isStream: false)
        whole.take(answer)
        return whole.finish(now: now).json
    }
}
