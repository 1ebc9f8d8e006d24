import Testing
import Transport

@testable import Dialects
@testable import Routing

/// A response that arrives in chunks of a few bytes.
private final class ChunkedSource: ResponseSource {
    let status = 200
    /// Known until the body is read, as with a real connection, whose head is gone then.
    var isEventStream: Bool { at == 0 && isStream }
    private let isStream: Bool
    let announcedLength: Int? = nil
    private let bytes: UnsafeMutableRawBufferPointer
    private let piece: Int
    private var at = 0

    init(_ text: String, isEventStream: Bool, piece: Int) {
        isStream = isEventStream
        self.piece = piece
        bytes = .allocate(byteCount: text.utf8.count, alignment: 1)
        bytes.copyBytes(from: text.utf8)
    }

    deinit { bytes.deallocate() }

    func copyFields(to sink: any ResponseSink, from sender: HeaderForwarding.Party) {}

    func nextBodyPart(deadline: UInt64) async throws(TransportError) -> UnsafeRawBufferPointer? {
        guard at < bytes.count else { return nil }
        defer { at = min(at + piece, bytes.count) }
        return UnsafeRawBufferPointer(rebasing: bytes[at..<min(at + piece, bytes.count)])
    }
}

/// What the client gets of a chat completion.
private func rewritten(_ text: String, isEventStream: Bool, piece: Int) async throws -> String {
    let rewriter = MessageRewriter(MessageHead(id: "msg_1", model: "m", stopSequences: []))
    let response = RewrittenResponse(
        ChunkedSource(text, isEventStream: isEventStream, piece: piece), [rewriter],
        charging: MemoryBudget(bytes: 0).account(of: "u"))
    var output: [UInt8] = []
    while let part = try await response.nextBodyPart(deadline: .max) { output.append(contentsOf: part) }
    return String(decoding: output, as: UTF8.self)
}

@Suite struct MessagesChunkingTests {
    @Test(
        "chunk boundaries do not change the events", arguments: [1, 2, 3, 5, 7, 64, 99_999],
        ["\n", "\r\n", "\r"])
    func stream(piece: Int, lineEnd: String) async throws {
        let events = [
            ": alive", #"data: {"choices":[{"delta":{"role":"assistant","content":""}}]}"#,
            #"data: {"choices":[{"delta":{"content":"é\n\u00e9"}}]}"#,
            #"data: {"choices":[{"delta":{},"finish_reason":"stop"}]}"#,
            #"data: {"choices":[],"usage":{"prompt_tokens":1,"completion_tokens":1}}"#, "data: [DONE]",
        ]
        let result = try await rewritten(
            events.map { $0 + lineEnd + lineEnd }.joined(), isEventStream: true, piece: piece)
        let names = result.split(whereSeparator: \.isNewline).filter { $0.hasPrefix("event: ") }.map { $0.dropFirst(7) }
        #expect(
            names == [
                "message_start", "content_block_start", "content_block_delta", "content_block_stop", "message_delta",
                "message_stop",
            ])
        #expect(result.hasPrefix(": alive") && result.contains(#""text":"é\né""#))
    }

    @Test("a non-streamed response is rewritten as a whole", arguments: [1, 99_999])
    func whole(piece: Int) async throws {
        let body = #"{"choices":[{"message":{"content":"Hello"},"finish_reason":"stop"}]}"#
        let result = try await rewritten(body, isEventStream: false, piece: piece)
        #expect(result.contains(#""content":[{"type":"text","text":"Hello"}]"#))
    }
}
