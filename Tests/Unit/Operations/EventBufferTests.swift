import Testing
import Transport

@testable import API
@testable import Operations

@Suite struct EventBufferTests {
    private func buffer(changes: Int = 4, requests: Int = 2, readers: Int = 2) -> EventBuffer {
        var limits = EventBuffer.Limits()
        limits.changes = changes
        limits.requests = requests
        limits.readers = readers
        return EventBuffer(limits: limits, firstID: 100)
    }

    private func events(_ buffer: EventBuffer, after id: UInt64, _ reader: UInt64) -> [MeshEvent] {
        if case .events(let found) = buffer.read(after: id, reader) { found } else { [] }
    }

    @Test func idsSkipDroppedEvents() throws {
        let buffer = buffer()
        let reader = try #require(buffer.join())
        #expect(buffer.latest == 99)
        buffer.add([(.node, "{}")])
        buffer.add([(.route, "{}")], leftOut: 3)
        let found = events(buffer, after: 99, reader)
        #expect(found.map(\.id) == [100, 104])
        #expect(
            OperationsCapability.text(found, after: 99)
                == "id: 100\nevent: node\ndata: {}\n\n: 3 left out\n\nid: 104\nevent: route\ndata: {}\n\n")
    }

    @Test func requestsDoNotEvictStateChanges() throws {
        let buffer = buffer()
        let reader = try #require(buffer.join())
        buffer.add([(.model, "{}")])
        for _ in 0..<100 { buffer.add([(.route, "{}")]) }
        #expect(events(buffer, after: 0, reader).map(\.id) == [100, 199, 200])
        for _ in 0..<100 { buffer.add([(.node, "{}")]) }
        #expect(events(buffer, after: 0, reader).map(\.id) == [199, 200, 297, 298, 299, 300])
    }

    @Test func newEventWakesAWaitingReader() throws {
        let buffer = buffer()
        let reader = try #require(buffer.join())
        guard case .wait(let waiter) = buffer.read(after: buffer.latest, reader) else {
            Issue.record("there was something to read")
            return
        }
        buffer.add([(.operator, "{}")])
        #expect(!waiter.grant(), "its wait was over already")
        #expect(events(buffer, after: 99, reader).map(\.kind) == [.operator])
    }

    @Test func limitsTheNumberOfReaders() throws {
        let buffer = buffer()
        #expect(!buffer.hasReaders)
        let first = try #require(buffer.join())
        #expect(buffer.join() != nil && buffer.join() == nil)
        buffer.leave(first)
        #expect(buffer.hasReaders && buffer.join() != nil)
    }
}
