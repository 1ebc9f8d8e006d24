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

/// The row with an ID that keeps it out of groups, which expire as a whole.
private func single(_ row: AccountRow) -> AccountRow {
    var row = row
    row.requestID = "other_" + row.requestID
    return row
}

/// The account store of `a/a1` and its reader.
private struct Accounts {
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
        var query = UsageQuery(by: by, scope: scope)
        query.since = since
        if let until { query.until = until }
        return try await reader.sums(query)
    }
}

private func sum(_ names: String?..., requests: Int, failures: Int = 0) -> UsageSum {
    UsageSum(
        names: names, requests: requests, failures: failures, inputTokens: 10 * requests, outputTokens: 20 * requests,
        cachedTokens: 5 * requests)
}

@Suite struct AccountStoreTests {
    /// A day's node hours are split by each peer's response time, even if a job is reported repeatedly and rows are rolled up.
    @Test func nodeHoursAreApportionedByResponseTime() async throws {
        let accounts = try Accounts(nil, AccountStore.Limits(rows: 2))
        func job(_ seconds: Int, _ id: String = "1.pbs") -> JobTime {
            JobTime(job: id, model: "m", nodes: 2, elapsedSeconds: seconds)
        }
        // Time used before accounting began is not counted.
        try await accounts.store.recordJobTimes([job(50_000)], now: noon)
        try await accounts.store.recordJobTimes([job(51_800)], now: noon + 1_800_000)
        try await accounts.store.recordJobTimes([job(51_800), job(900, "2.pbs")], now: noon + 2_700_000)
        var rows: [AccountRow] = []
        for (id, (entry, milliseconds)) in [("b/b1", 1000), ("b/b1", 2000), ("c/c1", 1000), ("a/a1", 1000)].enumerated() {
            var one = row(id, entry: entry, server: "a/a1")
            one.milliseconds = milliseconds
            rows.append(one)
        }
        try await accounts.store.save(rows, now: noon + 2_700_000)
        let hours = try await accounts.sums(.peer, scope: .served).map { ($0.names[0], $0.nodeHours) }
        #expect(hours.map(\.0) == ["b/b1", "a/a1", "c/c1"])
        // 45 minutes of two nodes.
        let expected = [0.9, 0.3, 0.3]
        #expect(zip(hours, expected).allSatisfy { abs(($0.1 ?? 0) - $1) < 1e-9 }, "\(hours)")
        #expect(try await accounts.sums(.peer).allSatisfy { $0.nodeHours == nil })
    }

    @Test func responsesOfUnderAMillisecondShareNodeHoursEqually() async throws {
        let accounts = try Accounts()
        for seconds in [0, 1800] {
            let job = JobTime(job: "1.pbs", model: "m", nodes: 2, elapsedSeconds: seconds)
            try await accounts.store.recordJobTimes([job], now: noon + UInt64(seconds) * 1000)
        }
        let rows = ["b/b1", "b/b1", "b/b1", "c/c1"].enumerated().map { id, entry in
            var instant = row(id, entry: entry, server: "a/a1")
            instant.milliseconds = 0
            return instant
        }
        try await accounts.store.save(rows, now: noon + 1_800_000)
        #expect(try await accounts.sums(.peer, scope: .served).map(\.nodeHours) == [0.75, 0.25])
    }

    @Test func sumsAreGroupedAsQueried() async throws {
        let accounts = try Accounts()
        var failed = row(4, user: "bob@ornl.gov", server: nil, model: "n")
        failed.failures = 1
        try await accounts.store.save(
            [row(1), row(2, server: "a/a1"), row(3, project: "fusion"), failed, row(5, entry: "c/c2", server: "a/a1")],
            now: noon)
        #expect(
            try await accounts.sums(.user) == [
                sum("alice@anl.gov", requests: 3), sum("bob@ornl.gov", requests: 1, failures: 1),
            ])
        #expect(
            try await accounts.sums(.site) == [
                sum("b", requests: 2), sum(nil, requests: 1, failures: 1), sum("a", requests: 1),
            ])
        #expect(try await accounts.sums(.peer, scope: .served) == [sum("a/a1", requests: 1), sum("c/c2", requests: 1)])
        #expect(
            try await accounts.sums(.institution, .project, .day) == [
                sum("anl.gov", nil, "2026-12-18", requests: 2),
                sum("anl.gov", "fusion", "2026-12-18", requests: 1),
                sum("ornl.gov", nil, "2026-12-18", requests: 1, failures: 1),
            ])
        #expect(try await accounts.sums(.model, since: noon + 1).isEmpty)
        #expect(try await accounts.sums(.model, until: noon).isEmpty)
    }

    /// A response continued at another site has two rows but is one request. A duplicate at one site is added up.
    @Test func eachRunCountsOnce() async throws {
        let accounts = try Accounts()
        var begun = row(1)
        begun.requests = 0
        try await accounts.store.save([begun, row(1, server: "c/c1")], now: noon)
        #expect(
            try await accounts.sums(.user) == [
                UsageSum(
                    names: ["alice@anl.gov"], requests: 1, failures: 0, inputTokens: 20, outputTokens: 40, cachedTokens: 10)
            ])
        try await accounts.store.save([row(1, server: "c/c1")], now: noon)
        #expect(try await accounts.sums(.site).first == sum("c", requests: 2))
    }

    @Test func rowsStayUntilTheyAreReconciled() async throws {
        let accounts = try Accounts(nil, AccountStore.Limits(rows: 0))
        try await accounts.store.save([row(1), row(2, server: "a/a1")].map(single), now: noon)
        #expect(try await accounts.store.count("accounts") == 1)
    }

    /// Expired rows are rolled up into totals, and nothing is counted twice.
    @Test func sumsOutliveRows() async throws {
        let accounts = try Accounts(nil, AccountStore.Limits(rows: 10, rowDays: 30))
        try await accounts.store.save((1...25).map { single(row($0, server: "a/a1")) }, now: noon)
        #expect(try await accounts.sums(.user) == [sum("alice@anl.gov", requests: 25)])
        #expect(try await accounts.store.count("accounts") == 10)
        let later = noon + 31 * day
        try await accounts.store.save([row(26, at: later), row(27, at: noon - day)].map(single), now: later)
        #expect(try await accounts.store.count("accounts") == 1)
        #expect(
            try await accounts.sums(.day) == [
                sum("2026-12-18", requests: 25), sum("2026-12-17", requests: 1), sum("2027-01-18", requests: 1),
            ])
        #expect(try await accounts.sums(.day, since: noon, until: later).map(\.requests) == [25], "the whole day")
        #expect(try await accounts.sums(.day, since: noon + day).map(\.requests) == [1])
    }

    @Test func totalsExpire() async throws {
        let accounts = try Accounts(nil, AccountStore.Limits(rowDays: 1, totals: 2, totalDays: 10))
        // Two a day, on three days.
        let rows = (0..<6).map { row($0, at: noon + UInt64($0 / 2) * day, model: "m\($0 % 2)") }
        try await accounts.store.save(rows, now: noon)
        let later = noon + 5 * day
        while try await accounts.store.expire(now: later) {}
        #expect(try await accounts.sums(.day) == [sum("2026-12-20", requests: 2)], "two are kept, of whole days")
        #expect(try await accounts.store.expire(now: noon + 20 * day) == false)
        #expect(try await accounts.sums(.day).isEmpty)
    }

    /// Rows written under a wrong clock keep their time, and no row is lost.
    @Test(arguments: [-1, 1]) func aClockThatJumpsADayLosesNothing(days: Int) async throws {
        let accounts = try Accounts()
        let wrong = days < 0 ? noon - day : noon + day
        try await accounts.store.save([row(1)], now: noon)
        try await accounts.store.save([row(2, at: wrong)], now: wrong)
        try await accounts.store.save([row(3)], now: noon)
        while try await accounts.store.expire(now: noon) {}
        #expect(Set(try await accounts.sums(.day).map(\.requests)) == [2, 1])
        let again = try Accounts(accounts.folder, now: wrong)
        #expect(try await again.sums(.user) == [sum("alice@anl.gov", requests: 3)])
    }

    /// A purged user's sums remain, but the name is erased from the file.
    @Test func purgeAnonymizesAUser() async throws {
        let accounts = try Accounts(nil, AccountStore.Limits(rows: 100))
        try await accounts.store.save(
            (1...200).map { single(row($0, user: $0 % 2 == 0 ? "alice@anl.gov" : "bob-7291@anl.gov", server: "a/a1")) },
            now: noon)
        #expect(try await accounts.store.purge(user: "bob-7291@anl.gov") == 51, "50 rows and the sum of 50")
        #expect(try await accounts.store.purge(user: "bob-7291@anl.gov") == 0)
        #expect(try await accounts.sums(.user) == [sum(nil, requests: 100), sum("alice@anl.gov", requests: 100)])
        #expect(try await accounts.sums(.institution) == [sum("anl.gov", requests: 200)])
        for side in ["", "-wal"] {
            let bytes = (try? Data(contentsOf: URL(filePath: accounts.folder.path + "/usage.db" + side))) ?? Data()
            #expect(bytes.firstRange(of: Data("bob-7291".utf8)) == nil)
        }
    }

    @Test func aReusedUsernameDoesNotSeeEarlierUsage() async throws {
        let accounts = try Accounts()
        try await accounts.store.save([row(1)], now: noon)
        var query = UsageQuery(by: [.model])
        query.owner = ResourceOwner(subject: "id-of-alice@anl.gov", username: "alice@anl.gov")
        #expect(try await accounts.reader.sums(query).count == 1)
        query.owner = ResourceOwner(subject: "another", username: "alice@anl.gov")
        #expect(try await accounts.reader.sums(query).isEmpty)
    }

    /// Names are bound as values, so quotes cannot inject SQL.
    @Test func namesMayHoldAnything() async throws {
        let accounts = try Accounts()
        let project = "O'Neil's \"fusion\"; DROP TABLE accounts;\n--"
        try await accounts.store.save([row(1, project: project)], now: noon)
        #expect(try await accounts.sums(.project) == [sum(project, requests: 1)])
    }

    @Test func spansRecordPossibleGaps() async throws {
        let accounts = try Accounts()
        try await accounts.store.save([row(1)], now: noon + 10)
        let after = try Accounts(accounts.folder, now: noon + 50)
        try await after.store.save([row(2)], now: noon + 60, .begin)
        try await after.store.extendSpan(now: noon + 90, isEnd: true)
        #expect(
            try await after.store.spans() == [
                AccountSpan(startedAt: noon, aliveAt: noon + 10, end: .killed),
                AccountSpan(startedAt: noon + 50, aliveAt: noon + 50, end: .withLosses),
                AccountSpan(startedAt: noon + 60, aliveAt: noon + 90, end: .cleanShutdown),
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
