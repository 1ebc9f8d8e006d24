import Testing
import Transport

@testable import API
@testable import Operations

@Suite struct EventBookTests {
    private func book(changes: Int = 4, requests: Int = 2, readers: Int = 2) -> EventBuffer {
        var limits = EventBuffer.Limits()
        limits.changes = changes
        limits.requests = requests
        limits.readers = readers
        return EventBuffer(limits: limits, firstID: 100)
    }

    private func events(_ book: EventBuffer, after id: UInt64, _ reader: UInt64) -> [MeshEvent] {
        if case .events(let found) = book.read(after: id, reader) { found } else { [] }
    }

    @Test func idsCountWhatWasLeftOut() throws {
        let book = book()
        let reader = try #require(book.join())
        #expect(book.latest == 99)
        book.add([(.node, "{}")])
        book.add([(.route, "{}")], leftOut: 3)
        let found = events(book, after: 99, reader)
        #expect(found.map(\.id) == [100, 104])
        #expect(
            OperationsCapability.text(found, after: 99)
                == "id: 100\nevent: node\ndata: {}\n\n: 3 left out\n\nid: 104\nevent: route\ndata: {}\n\n")
    }

    @Test func requestsDriveNoChangeOut() throws {
        let book = book()
        let reader = try #require(book.join())
        book.add([(.model, "{}")])
        for _ in 0..<100 { book.add([(.route, "{}")]) }
        #expect(events(book, after: 0, reader).map(\.id) == [100, 199, 200])
        for _ in 0..<100 { book.add([(.node, "{}")]) }
        #expect(events(book, after: 0, reader).map(\.id) == [199, 200, 297, 298, 299, 300])
    }

    @Test func whoWaitsIsWokenOnceThereIsSomething() throws {
        let book = book()
        let reader = try #require(book.join())
        guard case .wait(let parking) = book.read(after: book.latest, reader) else {
            Issue.record("there was something to read")
            return
        }
        book.add([(.operator, "{}")])
        #expect(!parking.grant(), "its wait was over already")
        #expect(events(book, after: 99, reader).map(\.kind) == [.operator])
    }

    @Test func onlySoManyListen() throws {
        let book = book()
        #expect(!book.hasReaders)
        let first = try #require(book.join())
        #expect(book.join() != nil && book.join() == nil)
        book.leave(first)
        #expect(book.hasReaders && book.join() != nil)
    }
}
