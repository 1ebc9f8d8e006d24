import Base
import Foundation
import TestSupport
import Testing

@testable import Storage
@testable import Usage

private let day: UInt64 = 86_400_000
/// Noon of 2026-12-18.
private let noon: UInt64 = 1_797_595_200_000

private func row(
    _ id: Int, at: UInt64 = noon, user: String = "alice@anl.gov", entry: String = "a/a1", server: String? = "b/b1",
    project: String? = nil, model: String = "m"
) -> AccountRow {
    var row = AccountRow(
        requestID: RequestNumber(high: at << 16, low: UInt64(id)).text, entry: entry, server: server, at: at, user: user,
        subject: "id-of-\(user)", project: project,
        model: model, route: "chat", outcome: "answered", status: 200)
    row.inputTokens = 10
    row.outputTokens = 20
    row.cachedTokens = 5
    return row
}

/// The same with an ID that keeps it out of groups, which expire as a whole.
private func single(_ row: AccountRow) -> AccountRow {
    var row = row
    row.requestID = "other_" + row.requestID
    return row
}

/// The books of `a/a1`, and who reads them.
private struct Books {
    let folder: Folder
    let store: AccountStore
    let reader: UsageReader

    init(
        _ folder: Folder? = nil, _ limits: AccountStore.Limits = AccountStore.Limits(), now: UInt64 = noon
    ) throws {
        let folder = try folder ?? Folder()
        let (writing, reading) = (StorageThread(), StorageThread())
        try writing.start()
        try reading.start()
        let path = folder.path + "/usage.db"
        store = try AccountStore.open(path, me: "a/a1", thread: writing, limits: limits, now: now).store
        reader = try UsageReader(path, thread: reading)
        self.folder = folder
    }

    func sums(
        _ by: UsageQuery.Part..., scope: AccountScope = .entered, since: UInt64 = 0, until: UInt64? = nil
    ) async throws -> [UsageSum] {
        var question = UsageQuery(by: by, scope: scope)
        question.since = since
        if let until { question.until = until }
        return try await reader.sums(question)
    }
}

private func sum(_ names: String?..., requests: Int, failures: Int = 0) -> UsageSum {
    UsageSum(
        names: names, requests: requests, failures: failures, inputTokens: 10 * requests, outputTokens: 20 * requests,
        cachedTokens: 5 * requests)
}

@Suite struct AccountStoreTests {
    /// A day's hours are shared by how long the answers of each peer took; a job is told of again and again, and after the rows became sums.
    @Test func nodeHoursAreSharedAmongThoseWhoUsedThem() async throws {
        let books = try Books(nil, AccountStore.Limits(rows: 2))
        func job(_ seconds: Int, _ id: String = "1.pbs") -> JobTime {
            JobTime(job: id, model: "m", nodes: 2, elapsedSeconds: seconds)
        }
        // It ran before the books began: of that nothing is known.
        try await books.store.note([job(50_000)], now: noon)
        try await books.store.note([job(51_800)], now: noon + 1_800_000)
        try await books.store.note([job(51_800), job(900, "2.pbs")], now: noon + 2_700_000)
        var rows: [AccountRow] = []
        for (id, (entry, milliseconds)) in [("b/b1", 1000), ("b/b1", 2000), ("c/c1", 1000), ("a/a1", 1000)].enumerated() {
            var one = row(id, entry: entry, server: "a/a1")
            one.milliseconds = milliseconds
            rows.append(one)
        }
        try await books.store.save(rows, now: noon + 2_700_000)
        let hours = try await books.sums(.peer, scope: .served).map { ($0.names[0], $0.nodeHours) }
        #expect(hours.map(\.0) == ["b/b1", "a/a1", "c/c1"])
        // 45 minutes of two nodes.
        let expected = [0.9, 0.3, 0.3]
        #expect(zip(hours, expected).allSatisfy { abs(($0.1 ?? 0) - $1) < 1e-9 }, "\(hours)")
        #expect(try await books.sums(.peer).allSatisfy { $0.nodeHours == nil })
    }

    @Test func sumsAreByWhatWasAskedFor() async throws {
        let books = try Books()
        var failed = row(4, user: "bob@ornl.gov", server: nil, model: "n")
        failed.failures = 1
        try await books.store.save(
            [row(1), row(2, server: "a/a1"), row(3, project: "fusion"), failed, row(5, entry: "c/c2", server: "a/a1")],
            now: noon)
        #expect(
            try await books.sums(.user) == [
                sum("alice@anl.gov", requests: 3), sum("bob@ornl.gov", requests: 1, failures: 1),
            ])
        #expect(
            try await books.sums(.site) == [
                sum("b", requests: 2), sum(nil, requests: 1, failures: 1), sum("a", requests: 1),
            ])
        #expect(try await books.sums(.peer, scope: .served) == [sum("a/a1", requests: 1), sum("c/c2", requests: 1)])
        #expect(
            try await books.sums(.institution, .project, .day) == [
                sum("anl.gov", nil, "2026-12-18", requests: 2),
                sum("anl.gov", "fusion", "2026-12-18", requests: 1),
                sum("ornl.gov", nil, "2026-12-18", requests: 1, failures: 1),
            ])
        #expect(try await books.sums(.model, since: noon + 1).isEmpty)
        #expect(try await books.sums(.model, until: noon).isEmpty)
    }

    /// A site went on with what another had begun: two rows, one request. The same again at one site is more of it.
    @Test func eachRunCountsOnce() async throws {
        let books = try Books()
        var begun = row(1)
        begun.requests = 0
        try await books.store.save([begun, row(1, server: "c/c1")], now: noon)
        #expect(
            try await books.sums(.user) == [
                UsageSum(
                    names: ["alice@anl.gov"], requests: 1, failures: 0, inputTokens: 20, outputTokens: 40, cachedTokens: 10)
            ])
        try await books.store.save([row(1, server: "c/c1")], now: noon)
        #expect(try await books.sums(.site).first == sum("c", requests: 2))
    }

    /// What goes as a row stays as a sum, and nothing is in both.
    @Test func sumsOutliveRows() async throws {
        let books = try Books(nil, AccountStore.Limits(rows: 10, rowDays: 30))
        try await books.store.save((1...25).map { single(row($0)) }, now: noon)
        #expect(try await books.sums(.user) == [sum("alice@anl.gov", requests: 25)])
        #expect(try await books.store.count("accounts") == 10)
        let later = noon + 31 * day
        try await books.store.save([row(26, at: later), row(27, at: noon - day)].map(single), now: later)
        #expect(try await books.store.count("accounts") == 1)
        #expect(
            try await books.sums(.day) == [
                sum("2026-12-18", requests: 25), sum("2026-12-17", requests: 1), sum("2027-01-18", requests: 1),
            ])
        #expect(try await books.sums(.day, since: noon, until: later).map(\.requests) == [25], "the whole day")
        #expect(try await books.sums(.day, since: noon + day).map(\.requests) == [1])
    }

    @Test func sumsEndToo() async throws {
        let books = try Books(nil, AccountStore.Limits(rowDays: 1, totals: 2, totalDays: 10))
        // Two a day, on three days.
        let rows = (0..<6).map { row($0, at: noon + UInt64($0 / 2) * day, model: "m\($0 % 2)") }
        try await books.store.save(rows, now: noon)
        let later = noon + 5 * day
        while try await books.store.expire(now: later) {}
        #expect(try await books.sums(.day) == [sum("2026-12-20", requests: 2)], "two are kept, of whole days")
        #expect(try await books.store.expire(now: noon + 20 * day) == false)
        #expect(try await books.sums(.day).isEmpty)
    }

    /// Rows from a clock that was wrong for a while are told at their time, and neither they nor others are lost.
    @Test(arguments: [-1, 1]) func aClockThatJumpsADayLosesNothing(days: Int) async throws {
        let books = try Books()
        let wrong = days < 0 ? noon - day : noon + day
        try await books.store.save([row(1)], now: noon)
        try await books.store.save([row(2, at: wrong)], now: wrong)
        try await books.store.save([row(3)], now: noon)
        while try await books.store.expire(now: noon) {}
        #expect(Set(try await books.sums(.day).map(\.requests)) == [2, 1])
        let again = try Books(books.folder, now: wrong)
        #expect(try await again.sums(.user) == [sum("alice@anl.gov", requests: 3)])
    }

    /// Of who is purged the sums stay, and not even the file remembers the name.
    @Test func whoIsPurgedIsNobody() async throws {
        let books = try Books(nil, AccountStore.Limits(rows: 100))
        try await books.store.save(
            (1...200).map { single(row($0, user: $0 % 2 == 0 ? "alice@anl.gov" : "bob-7291@anl.gov")) }, now: noon)
        #expect(try await books.store.purge(user: "bob-7291@anl.gov") == 51, "50 rows and the sum of 50")
        #expect(try await books.store.purge(user: "bob-7291@anl.gov") == 0)
        #expect(try await books.sums(.user) == [sum(nil, requests: 100), sum("alice@anl.gov", requests: 100)])
        #expect(try await books.sums(.institution) == [sum("anl.gov", requests: 200)])
        for side in ["", "-wal"] {
            let bytes = (try? Data(contentsOf: URL(filePath: books.folder.path + "/usage.db" + side))) ?? Data()
            #expect(bytes.firstRange(of: Data("bob-7291".utf8)) == nil)
        }
    }

    @Test func whoeverHasANameLaterDoesNotSeeWhatWasBefore() async throws {
        let books = try Books()
        try await books.store.save([row(1)], now: noon)
        var question = UsageQuery(by: [.model])
        question.owner = ResourceOwner(subject: "id-of-alice@anl.gov", username: "alice@anl.gov")
        #expect(try await books.reader.sums(question).count == 1)
        question.owner = ResourceOwner(subject: "another", username: "alice@anl.gov")
        #expect(try await books.reader.sums(question).isEmpty)
    }

    /// A name is a value: no quote in it ends anything.
    @Test func namesMayHoldAnything() async throws {
        let books = try Books()
        let project = "O'Neil's \"fusion\"; DROP TABLE accounts;\n--"
        try await books.store.save([row(1, project: project)], now: noon)
        #expect(try await books.sums(.project) == [sum(project, requests: 1)])
    }

    /// The books tell by themselves when they may lack something.
    @Test func spansTellWhatMayBeMissing() async throws {
        let books = try Books()
        try await books.store.save([row(1)], now: noon + 10)
        let after = try Books(books.folder, now: noon + 50)
        try await after.store.save([row(2)], now: noon + 60, .begin)
        try await after.store.extendSpan(now: noon + 90, isEnd: true)
        #expect(
            try await after.store.spans() == [
                AccountSpan(startedAt: noon, aliveAt: noon + 10, end: .killed),
                AccountSpan(startedAt: noon + 50, aliveAt: noon + 50, end: .withLosses),
                AccountSpan(startedAt: noon + 60, aliveAt: noon + 90, end: .inOrder),
            ])
    }
}

extension AccountStore {
    fileprivate func count(_ table: String) throws(StorageError) -> Int64? {
        try database.integer("SELECT count(*) FROM \(table)")
    }
}

extension AccountStore {
    func save(_ rows: [AccountRow], now: UInt64, _ change: AccountSpan.Change = .extend) throws(StorageError) {
        try save(entries: rows.map { AccountEntry($0) }, now: now, change)
    }
}
