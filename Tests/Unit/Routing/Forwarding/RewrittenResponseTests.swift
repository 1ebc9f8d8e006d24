import Dialects
import Testing
import Transport

@testable import Routing

/// A chunked response whose head is gone once its body is read, as with a connection.
private final class ChunkedSource: ResponseSource {
    private var pieces: [String]
    private let isStream: Bool
    private var hasHead = true
    private var chunk = ByteBuffer()

    init(_ pieces: [String], isStream: Bool) {
        self.pieces = pieces
        self.isStream = isStream
    }

    var status: Int { 200 }
    var isEventStream: Bool {
        #expect(hasHead, "asked for what is not there any more")
        return isStream
    }
    var announcedLength: Int? { 1 }
    func copyFields(to sink: any ResponseSink, from sender: HeaderForwarding.Party) {}
    func nextBodyPart(deadline: UInt64) async throws(TransportError) -> UnsafeRawBufferPointer? {
        hasHead = false
        guard !pieces.isEmpty else { return nil }
        chunk.removeAll()
        chunk.append(Array(pieces.removeFirst().utf8))
        return chunk.readable
    }
}

/// Puts a mark before and behind what it is given.
private final class Marker: ResponseRewriter {
    let mark: String
    init(_ mark: String) { self.mark = mark }

    func rewrite(events: UnsafeRawBufferPointer, into output: inout [UInt8]) {
        output += Array(mark.utf8) + Array(events)
    }
    func rewrite(body: [UInt8], status: Int) -> [UInt8] { Array(mark.utf8) + body }
    var hasPendingWork: Bool { true }
    func finishPendingWork(_ output: inout [UInt8]) async { output += Array(mark.utf8) }
}

@Suite struct RewrittenResponseTests {
    private func read(_ pieces: [String], isStream: Bool) async throws -> [String] {
        let response = RewrittenResponse(
            ChunkedSource(pieces, isStream: isStream), [Marker("1"), Marker("2")],
            charging: MemoryBudget(bytes: 0).account(of: "u"))
        var parts: [String] = []
        while let part = try await response.nextBodyPart(deadline: .max) {
            parts.append(String(decoding: part, as: UTF8.self))
        }
        return parts
    }

    @Test func aBodyIsRewrittenWhole() async throws {
        #expect(try await read(["a", "b"], isStream: false) == ["21ab12"])
    }

    @Test func eventsAreRewrittenAsSoonAsTheyAreComplete() async throws {
        #expect(
            try await read(["data: a", "\n\ndata: b\n", "\n"], isStream: true) == ["21data: a\n\n12", "21data: b\n\n12"])
    }

    @Test func anIncompleteEventIsDropped() async throws {
        #expect(try await read(["data: a\n\n", "data: b"], isStream: true) == ["21data: a\n\n12"])
    }
}
