import Base
import CLinux
import Transport

/// Converts a server's chat completion, streamed or not, into a Responses API response.
final class ResponsesRewriter: ResponseRewriter {
    private let frame: ResponseFrame
    private let tools: [String: ClientTool]
    private let maxBytes: Int
    private var streamAssembler: ResponseAssembler
    private var reader = ChunkReader()
    /// Whether the stream has ended; further input is ignored.
    private var hasEnded = false
    private(set) var fault: String?

    /// - Parameters:
    ///   - tools: The request's tools, by the names that the model sees.
    ///   - maxBytes: Maximum size of a streamed response, which is buffered because the final event repeats it.
    init(_ frame: ResponseFrame, tools: [String: ClientTool] = [:], maxBytes: Int = 56 << 20) {
        self.frame = frame
        self.tools = tools
        self.maxBytes = maxBytes
        streamAssembler = ResponseAssembler(frame, tools: tools, isStream: true)
    }

    private var now: UInt64 { mesh_realtime_ns() / 1_000_000_000 }

    var heldBytes: Int { frame.bytes + streamAssembler.bytes }

    /// The first two events have the request's settings. The end has the whole output in four events.
    func repeatedBytes(after events: UnsafeRawBufferPointer) -> Int {
        (streamAssembler.hasStarted ? 0 : 2 * frame.bytes)
            + events.ifLast(frame.bytes + 4 * streamAssembler.bytes)
    }

    func workingMemory(for input: UnsafeRawBufferPointer) -> Int { WireJSON.workingMemory(for: input) + 2 * frame.bytes }

    func rewrite(events bytes: UnsafeRawBufferPointer, into output: inout [UInt8]) {
        var events = EventData(bytes)
        while !hasEnded, let event = events.next() {
            guard event.data != nil else {
                if !event.isBlank { output.append(contentsOf: event.bytes) }
                continue
            }
            event.withData(take)
            if streamAssembler.bytes > maxBytes, !hasEnded { failStream("the response is larger than \(maxBytes) bytes") }
            if output.isEmpty { output = streamAssembler.events.take() } else { output += streamAssembler.events.take() }
        }
    }

    private func take(_ data: UnsafeRawBufferPointer) {
        if let piece = reader.piece(in: data) {
            streamAssembler.take(piece)
        } else if data.elementsEqual("[DONE]".utf8) {
            hasEnded = true
            // A stream without a finish reason was truncated; omitting the final event signals that to the client.
            if streamAssembler.isComplete { _ = streamAssembler.finish(now: now) }
        } else if !data.allSatisfy(WireJSON.isSpace) {
            reader = reader.read(data, take(chunk:))
        }
    }

    private func take(chunk received: WireValue?) {
        // Without this event's text, the response would look complete but have a gap.
        guard let received else { return failStream("the server sent an event that is not JSON") }
        guard let chunk = ContentParts.joined(in: received) else { return failStream(ContentParts.unknownPartMessage) }
        guard let error = ErrorBody(event: chunk) else { return streamAssembler.take(chunk) }
        hasEnded = true
        let code = error.clientCode(overflowPhrases: frame.turn.overflowPhrases)
        _ = streamAssembler.fail(
            Dialect.responses.worded(error.message.text, code: code), code: BrokenStream.code(code),
            reason: StreamErrorCode.of(status: error.status))
    }

    private func failStream(_ message: String) {
        hasEnded = true
        _ = streamAssembler.fail(message)
    }

    func rewrite(body: [UInt8], status: Int) -> [UInt8] {
        let received = (try? WireJSON.parse(body, limits: .response)) ?? .null
        guard let completion = ContentParts.joined(in: received) else { return fail(ContentParts.unknownPartMessage) }
        guard completion["choices"]?.items?.isEmpty == false else {
            return fail("the server's response is not a chat completion")
        }
        var assembler = ResponseAssembler(frame, tools: tools, isStream: false)
        assembler.take(completion)
        return assembler.finish(now: now).json
    }

    private func fail(_ message: String) -> [UInt8] {
        fault = message
        let error = WireValue.members(["code": .string("server_error"), "message": .string(message)])
        return frame.object(.failed, model: nil, error: error).json
    }
}
