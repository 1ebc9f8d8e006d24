import FoundationEssentials
import TestSupport
import Testing

@testable import Storage
@testable import Usage

private func row(
    _ id: UInt64, at: UInt64 = 1_000_000, model: String = "m", sites: [String] = ["a"], reason: String? = "home",
    outcome: String = "answered", bytes: Int = 0
) -> ReceiptStore.Row {
    let filler = String(repeating: "x", count: bytes)
    return ReceiptStore.Row(
        id: id, requestID: "req_\(id)", at: at, model: model, sites: sites, reason: reason, outcome: outcome,
        json: #"{"id":\#(id),"filler":"\#(filler)","decision":{"steps":[1]}}"#)
}

private func started() throws -> StorageThread {
    let thread = StorageThread()
    try thread.start()
    return thread
}

private func ids(_ texts: [String]) -> [String] { texts.map { String($0.dropFirst(6).prefix { $0 != "," }) } }

@Suite struct ReceiptStoreTests {
    @Test func reasonsThatAnEarlierVersionStoredAreRemovedIfAServerWasAsked() async throws {
        let folder = try Folder()
        let path = folder.path + "/receipts.db"
        func receipt(tries: Int, reason: String) -> String {
            #"{"tries":\#(tries),"outcome":"failed\#(reason)","decision":{"steps":[{"ended":"refused"},{"ended":"failed\#(reason)"}]}}"#
        }
        do {
            let old = try DatabaseFile.open(path, migrations: [ReceiptStore.migrations[0]], nowSeconds: 1000)
            for tries in 0...1 {
                let json = receipt(tries: tries, reason: ": a secret")
                try old.execute("INSERT INTO receipts VALUES(\(tries), 'r', 1000000, 'm', '', NULL, 'failed', 0, '\(json)')")
            }
        }
        let store = try ReceiptStore.open(path, thread: try started(), now: 1_000_000).store
        #expect(try await store.find(id: 0) == receipt(tries: 0, reason: ": a secret"))
        #expect(try await store.find(id: 1) == receipt(tries: 1, reason: ""))
    }

    @Test func rowsSurviveARestart() async throws {
        let folder = try Folder()
        let path = folder.path + "/receipts.db"
        let thread = try started()
        let first = try ReceiptStore.open(path, thread: thread, now: 1_000_000)
        #expect(first.lastID == 0 && first.damagedFile == nil)
        try await first.store.save([row(7), row(9)], now: 1_000_000)
        // An existing receipt is not overwritten.
        try await first.store.save([row(9, bytes: 100)], now: 1_000_000)
        let second = try ReceiptStore.open(path, thread: thread, now: 1_000_000)
        #expect(second.lastID == 9)
        #expect(try await second.store.find(id: 9) == row(9).json)
        #expect(try await second.store.find(requestID: "req_7") == row(7).json)
        #expect(try await second.store.find(id: 8) == nil)
        #expect(try await second.store.find(id: .max) == nil)
        #expect(try await second.store.find(requestID: "req_70") == nil)
        #expect(folder.mode(path) == 0o600)
    }

    @Test func aListIsNewestFirstWithoutDecisions() async throws {
        let folder = try Folder()
        let store = try ReceiptStore.open(folder.path + "/receipts.db", thread: try started(), now: 1_000_000).store
        try await store.save((1...20).map { row($0) }, now: 1_000_000)
        let found = try await store.list(ReceiptStore.Filter(), limit: 3)
        #expect(found == (18...20).reversed().map { #"{"id":\#($0),"filler":""}"# })
        #expect(try await store.list(ReceiptStore.Filter(), limit: 0).isEmpty)
    }

    @Test func filters() async throws {
        let folder = try Folder()
        let store = try ReceiptStore.open(folder.path + "/receipts.db", thread: try started(), now: 1_000_000).store
        try await store.save(
            [
                row(1, at: 1000, model: "n"), row(2, at: 2000, sites: ["a", "b"], reason: "failover"),
                row(3, at: 3000, sites: [], reason: nil, outcome: "failed"), row(4, at: 4000, sites: ["ab", "south:a"]),
            ], now: 5000)
        func found(_ edit: (inout ReceiptStore.Filter) -> Void) async throws -> [String] {
            var filter = ReceiptStore.Filter()
            edit(&filter)
            return ids(try await store.list(filter, limit: 10))
        }
        #expect(try await found { $0.model = "n" } == ["1"])
        #expect(try await found { $0.site = "a" } == ["2", "1"])
        #expect(try await found { $0.site = "b" } == ["2"])
        #expect(try await found { $0.site = "south:a" } == ["4"])
        #expect(try await found { $0.reason = "failover" } == ["2"])
        #expect(try await found { $0.outcome = "failed" } == ["3"])
        #expect(try await found { $0.since = 3000 } == ["4", "3"])
        #expect(try await found { $0.below = 3 } == ["2", "1"])
        #expect(try await found { $0.since = .max } == [])
        #expect(try await found { $0.model = "m' OR '1'='1" } == [])
        #expect(
            try await found {
                $0.site = "a"
                $0.since = 1500
            } == ["2"])
    }

    @Test func itIsBoundedInNumberBytesAndDays() async throws {
        let folder = try Folder()
        let path = folder.path + "/receipts.db"
        let thread = try started()
        let day: UInt64 = 86_400_000
        let limits = ReceiptStore.Limits(count: 100, bytes: 50_000, days: 10)
        let store = try ReceiptStore.open(path, thread: thread, limits: limits, now: 20 * day).store
        func stored() async throws -> [String] { ids(try await store.list(ReceiptStore.Filter(), limit: 1000)) }
        for chunk in 0..<5 {
            try await store.save((1...70).map { row(UInt64(chunk) * 70 + $0, at: 20 * day) }, now: 20 * day)
        }
        #expect(try await stored() == (251...350).reversed().map { "\($0)" })
        // Large receipts reach the size limit first.
        for number in UInt64(351)...380 { try await store.save([row(number, at: 21 * day, bytes: 4950)], now: 21 * day) }
        let large = try await stored()
        #expect(large.count == 50_000 / row(351, bytes: 4950).json.utf8.count && large.first == "380")
        try await store.save([row(400, at: 25 * day)], now: 31 * day + 1)
        #expect(try await stored() == ["400"])
        // The count does not drift: there is room for as many as before.
        try await store.save((401...700).map { row($0, at: 31 * day) }, now: 31 * day)
        #expect(try await stored().count == 100)
        // A lowered limit applies from the next start.
        let few = ReceiptStore.Limits(count: 10, bytes: 50_000, days: 10)
        let second = try ReceiptStore.open(path, thread: thread, limits: few, now: 31 * day)
        #expect(
            ids(try await second.store.list(ReceiptStore.Filter(), limit: 100)) == (691...700).reversed().map { "\($0)" })
    }

    @Test func aDamagedFileIsSetAsideAndNamed() async throws {
        let folder = try Folder()
        let path = folder.path + "/receipts.db"
        try Data("this is no database, whatever its name says; long enough to be looked at".utf8).write(
            to: URL(filePath: path))
        let opened = try ReceiptStore.open(path, thread: try started(), now: 77_000)
        #expect(opened.damagedFile == path + ".damaged-77" && opened.lastID == 0)
        try await opened.store.save([row(1)], now: 1_000_000)
        #expect(try await opened.store.list(ReceiptStore.Filter(), limit: 10).count == 1)
    }

    @Test func aFailedWriteIsRolledBack() async throws {
        let folder = try Folder()
        let path = folder.path + "/receipts.db"
        let thread = try started()
        let store = try ReceiptStore.open(path, thread: thread, now: 1_000_000).store
        try await store.save([row(1)], now: 1_000_000)
        try await store.simulateFullDisk()
        let many = (2...2000).map { row($0, bytes: 1000) }
        let error = await #expect(throws: StorageError.self) { try await store.save(many, now: 1_000_000) }
        #expect(error?.code == .file)
        #expect(try await store.list(ReceiptStore.Filter(), limit: 10).count == 1)
        try await store.save([row(3)], now: 1_000_000)
        #expect(ids(try await store.list(ReceiptStore.Filter(), limit: 10)) == ["3", "1"])
    }
}

extension ReceiptStore {
    /// Simulates a disk with only a few free pages.
    func simulateFullDisk() throws(StorageError) {
        let pages = try database.integer("PRAGMA page_count") ?? 0
        try database.execute("PRAGMA max_page_count=\(pages + 4)")
    }

    func freeDiskSpace() throws(StorageError) { try database.execute("PRAGMA max_page_count=1000000") }
}
