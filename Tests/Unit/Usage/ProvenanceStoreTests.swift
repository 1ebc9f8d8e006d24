import Base
import FoundationEssentials
import TestSupport
import Testing

@testable import Storage
@testable import Usage

private func row(_ id: Int, at: UInt64 = 1_000_000, entry: String = "a/a1", user: String = "alice") -> ProvenanceStore.Row {
    ProvenanceStore.Row(
        id: RequestID("req_\(id)"), entry: entry, at: at, user: user, subject: "static:\(user)",
        record: .whole(#"{"id":\#(id)}"#))
}

private func open(
    _ folder: Folder, _ limits: ProvenanceStore.Limits = ProvenanceStore.Limits(), now: UInt64 = 1_000_000
) throws -> ProvenanceStore {
    let thread = StorageThread()
    try thread.start()
    return try ProvenanceStore.open(folder.path + "/provenance.db", thread: thread, limits: limits, now: now).store
}

extension String {
    fileprivate var leftPadded: String { String(repeating: "0", count: 16 - utf8.count) + self }
}

@Suite struct ProvenanceStoreTests {
    @Test func rowsSurviveARestart() async throws {
        let folder = try Folder()
        #expect(try await open(folder).save({ [row(1), row(2)] }, now: 1_000_000))
        let store = try open(folder)
        #expect(try await store.find(requestID: "req_1", entry: "a/a1") == row(1))
        #expect(try await store.find(requestID: "req_3", entry: "a/a1") == nil)
        #expect(folder.mode(folder.path + "/provenance.db") == 0o600)
    }

    @Test func sharedTextIsStoredOnce() {
        let rows = (0..<300).map { number in
            var one = row(number, user: "user-\(number % 40)")
            one.record = .parts(
                shared: String(repeating: "\(number % 3)", count: 1000), inputTokens: number == 7 ? nil : number << 20,
                outputTokens: number == 8 ? nil : number)
            return one
        }
        let packed = PackedRequests.pack(rows)
        #expect(PackedRequests.rows(packed) == rows)
        #expect(packed.count < 100 * rows.count)
        #expect(PackedRequests.rows(packed.dropLast()) == nil)
    }

    /// Another entry node cannot replace a request by reusing its ID.
    @Test func requestIDsAreScopedByEntryNode() async throws {
        let folder = try Folder()
        let store = try open(folder)
        let other = row(1, entry: "b/b1", user: "mallory")
        try await store.save({ [row(1), other] }, now: 1_000_000)
        #expect(try await store.find(requestID: "req_1", entry: "a/a1") == row(1))
        #expect(try await store.find(requestID: "req_1", entry: "b/b1") == other)
    }

    /// A request that ran here and continued elsewhere is saved as two partial rows, in either order.
    @Test(arguments: [false, true]) func partialRowsAreMerged(isReversed: Bool) async throws {
        let folder = try Folder()
        let store = try open(folder)
        var rest = row(1)
        rest.record = nil
        rest.nodes = ["a/a1", "south:b/b1"]
        let halves = isReversed ? [rest, row(1)] : [row(1), rest]
        for half in halves { try await store.save({ [half] }, now: 1_000_000) }
        rest.record = row(1).record
        #expect(try await store.find(requestID: "req_1", entry: "a/a1") == rest)
    }

    @Test func theOldestRowsAreDeleted() async throws {
        let folder = try Folder()
        let store = try open(folder, ProvenanceStore.Limits(count: 10, days: 1))
        try await store.save({ (1...25).map { row($0) } }, now: 1_000_000)
        #expect(try await store.find(requestID: "req_15", entry: "a/a1") == nil)
        #expect(try await store.find(requestID: "req_16", entry: "a/a1") != nil)
        let later: UInt64 = 1_000_001 + 86_400_000
        try await store.save({ [row(26, at: later)] }, now: later)
        #expect(try await store.find(requestID: "req_25", entry: "a/a1") == nil, "older than a day")
        #expect(try await store.find(requestID: "req_26", entry: "a/a1") != nil)
    }

    /// Earlier versions wrote one row per request. Those rows are found, merged with new ones, and purged.
    @Test func readsRowsOfEarlierVersions() async throws {
        let folder = try Folder()
        do {
            let database = try DatabaseFile.open(
                folder.path + "/provenance.db", migrations: [ProvenanceStore.migrations[0]], nowSeconds: 1000)
            try database.execute(
                """
                INSERT INTO requests(requestId, entry, at, user, subject, record, nodes) VALUES
                ('req_1', 'a/a1', 1000000, 'alice', 'static:alice', '{"id":1}', NULL),
                ('req_2', 'a/a1', 1000000, 'bob', 'static:bob', NULL, 'b/b1 c/c1')
                """)
        }
        let store = try open(folder, ProvenanceStore.Limits(count: 4, days: 1))
        #expect(try await store.find(requestID: "req_1", entry: "a/a1") == row(1))
        #expect(try await store.find(requestID: "req_2", entry: "a/a1")?.nodes == ["b/b1", "c/c1"])
        var rest = row(1)
        rest.record = nil
        rest.nodes = ["a/a1", "b/b1"]
        try await store.save({ [rest] in [rest] }, now: 1_000_000)
        rest.record = row(1).record
        #expect(try await store.find(requestID: "req_1", entry: "a/a1") == rest)
        #expect(try await store.purge(user: "alice") == 2)
        #expect(try await store.find(requestID: "req_1", entry: "a/a1") == nil)
        // The old rows count toward the limit, as the oldest.
        try await store.save({ (10...13).map { row($0) } }, now: 1_000_000)
        #expect(try await store.find(requestID: "req_2", entry: "a/a1") == nil)
    }

    /// Groups expire as a whole, and MeshNode's own IDs are found like any other.
    @Test func manyGroupsAreKeptWithinTheLimit() async throws {
        let folder = try Folder()
        let store = try open(folder, ProvenanceStore.Limits(count: 100, days: 1))
        // Every three IDs share their first half.
        @Sendable func id(_ number: Int) -> String {
            "req_" + String(0x019b_0000_0000_0000 + number / 3, radix: 16).leftPadded + String(number, radix: 16).leftPadded
        }
        for group in 0..<50 {
            try await store.save(
                {
                    (0..<7).map { index in
                        var one = row(group * 7 + index)
                        one.id = RequestID(id(group * 7 + index))
                        return one
                    }
                }, now: 1_000_000)
        }
        for number in 0..<350 {
            let found = try await store.find(requestID: id(number), entry: "a/a1")
            #expect((found != nil) == (number >= 250), "\(number)")
        }
    }

    /// The name is erased from the file too.
    @Test func purgeErasesAUser() async throws {
        let folder = try Folder()
        let store = try open(folder)
        try await store.save({ (1...200).map { row($0, user: $0 % 2 == 0 ? "alice" : "bob-7291") } }, now: 1_000_000)
        #expect(try await store.purge(user: "bob-7291") == 100)
        #expect(try await store.purge(user: "bob-7291") == 0)
        #expect(try await store.find(requestID: "req_1", entry: "a/a1") == nil)
        #expect(try await store.find(requestID: "req_2", entry: "a/a1") != nil)
        for side in ["", "-wal"] {
            let bytes = (try? Data(contentsOf: URL(filePath: folder.path + "/provenance.db" + side))) ?? Data()
            #expect(bytes.firstRange(of: Data("bob-7291".utf8)) == nil)
        }
        #expect(try await store.purge(user: "static:alice") == 100, "by the subject")
    }

    @Test func receiptsArePurgedToo() async throws {
        let folder = try Folder()
        let thread = StorageThread()
        try thread.start()
        let store = try ReceiptStore.open(folder.path + "/receipts.db", thread: thread, now: 1_000_000).store
        func receipt(_ id: UInt64, _ user: String) -> ReceiptStore.Row {
            ReceiptStore.Row(
                id: id, requestID: "req_\(id)", at: 1_000_000, model: "m", sites: [], reason: nil, outcome: "answered",
                json: #"{"id":\#(id),"user":"\#(user)"}"#)
        }
        try await store.save([receipt(1, "alice"), receipt(2, "bob"), receipt(3, "alice")], now: 1_000_000)
        #expect(try await store.purge(user: "alice") == [1, 3])
        #expect(try await store.list(ReceiptStore.Filter(), limit: 9) == [#"{"id":2,"user":"bob"}"#])
    }
}
