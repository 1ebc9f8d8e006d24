import Base
import Foundation
import TestSupport
import Testing

@testable import Storage
@testable import Usage

private let hour: UInt64 = 3_600_000
private let day = 24 * hour
/// Noon of 2026-12-18.
private let noon: UInt64 = 1_797_595_200_000

/// A record of a request that involved only this node.
private func row(_ id: Int, at: UInt64 = noon, user: String = "alice@anl.gov", server: String? = "a/a1") -> AccountRow {
    var row = AccountRow(
        requestID: RequestNumber(high: at << 16, low: UInt64(id)).text, entry: "a/a1", server: server, at: at, user: user,
        subject: "id-of-\(user)", model: "m", route: "chat", outcome: "answered", status: 200)
    row.inputTokens = 10
    row.outputTokens = 20
    row.milliseconds = 1000
    return row
}

private let alone = AccountGroup.Parties(node: "a/a1")

private func isGrouped(_ row: AccountRow) -> Bool {
    AccountGroup.Parties(grouping: row, me: "a/a1") != nil && AccountGroup.hasUsableID(AccountEntry(row))
}

private struct Accounts {
    let folder: Folder
    let store: AccountStore
    let reader: UsageReader

    init(_ limits: AccountStore.Limits = AccountStore.Limits(), folder: Folder? = nil) throws {
        let folder = try folder ?? Folder()
        let (writing, reading) = (StorageThread(), StorageThread())
        try writing.start()
        try reading.start()
        let path = folder.path + "/usage.db"
        store = try AccountStore.open(path, me: "a/a1", thread: writing, limits: limits, now: noon).store
        reader = try UsageReader(path, thread: reading)
        self.folder = folder
    }

    var requests: Int {
        get async throws { try await reader.sums(UsageQuery(by: [.model])).reduce(0) { $0 + $1.requests } }
    }
}

extension AccountStore {
    fileprivate var latestGroupCount: Int { groups.latestCount }

    fileprivate func count(_ table: String) throws(StorageError) -> Int64? {
        try database.integer("SELECT count(*) FROM \(table)")
    }
}

@Suite struct AccountGroupTests {
    @Test func everyFieldRoundTrips() throws {
        var full = row(1, user: "zoë@anl.gov")
        (full.key, full.project, full.variant) = ("key_1", "O'Neil's \"fusion\"", "dtype=bf16")
        (full.requests, full.failures, full.cachedTokens, full.status) = (0, 1, 5, 502)
        (full.isContinuation, full.isEstimated, full.firstTokenMilliseconds) = (true, true, 300)
        var large = row(3, at: noon - 700)
        (large.inputTokens, large.milliseconds) = (1 << 32, 86_400_000)
        let rows = [full, row(2, server: nil), large, row(4, at: noon + 5), full]
        var group = AccountGroup()
        for row in rows {
            #expect(isGrouped(row))
            group.append(AccountEntry(row))
        }
        #expect((group.since, group.until) == (noon - 700, noon + 5))
        var reader = AccountGroup.Reader(group.bytes, of: alone)
        for row in rows { #expect(reader.next()?.row == row) }
        #expect(reader.isAtEnd)
    }

    /// Records across a link or of direct submissions, parts of a continued response, and foreign IDs need a row each.
    @Test func someRecordsAreNotGrouped() {
        var (foreign, direct, named, late) = (row(1), row(1, server: "b/b1"), row(1), row(1))
        var (begun, continued, ofOthers) = (row(1, server: "b/b1"), row(1, server: "b/b1"), row(1, server: "b/b1"))
        foreign.entry = "other:b/b1"
        direct.isDirect = true
        named.requestID = "sitebatch_1"
        late.at += 1001
        begun.requests = 0
        continued.isContinuation = true
        ofOthers.entry = "c/c1"
        for row in [foreign, direct, named, late, begun, continued, ofOthers, row(1, server: "other:b/b1")] {
            #expect(!isGrouped(row))
        }
    }

    @Test func fewGroupsStayInMemory() async throws {
        let accounts = try Accounts()
        let peers = AccountGroups.maxLatestGroups + 1
        for round in 0..<2 {
            try await accounts.store.save((0..<peers).map { row(round * peers + $0, server: "s\($0)/n") }, now: noon)
            #expect(await accounts.store.latestGroupCount <= AccountGroups.maxLatestGroups)
        }
        #expect(try await accounts.requests == 2 * peers)
        #expect(try await accounts.store.unreconciledPeers().count == peers)
    }

    @Test func damagedBytesDoNotDecode() {
        var group = AccountGroup()
        for id in 0..<3 { group.append(AccountEntry(row(id))) }
        for count in 1..<group.bytes.count {
            for damaged in [Array(group.bytes.prefix(count)), Array(group.bytes.dropFirst(count))] {
                var reader = AccountGroup.Reader(damaged, of: alone)
                while !reader.isAtEnd, reader.next() != nil {}
            }
        }
        var cut = AccountGroup.Reader(Array(group.bytes.dropLast()), of: alone)
        #expect([cut.next(), cut.next()].allSatisfy { $0?.row != nil })
        #expect(cut.next()?.row == nil)
    }

    /// Records are appended to the latest group until it is full or spans an hour.
    @Test func groupsFill() async throws {
        let accounts = try Accounts()
        for id in 0..<20 { try await accounts.store.save([row(id, at: noon + UInt64(id))], now: noon) }
        #expect(try await accounts.store.count("accountGroups") == 1)
        try await accounts.store.save([row(20, at: noon + hour)], now: noon)
        #expect(try await accounts.store.count("accountGroups") == 2)
        try await accounts.store.save((21..<321).map { row($0, at: noon + hour) }, now: noon)
        #expect(try await accounts.store.count("accountGroups") ?? 0 > 3)
        #expect(try await accounts.store.count("accounts") == 0)
        #expect(try await accounts.requests == 321)
        let found = try await accounts.reader.rows(of: row(7, at: noon + 7).requestID)
        #expect(found == [row(7, at: noon + 7)])
        let again = try Accounts(folder: accounts.folder)
        try await again.store.save([row(321, at: noon + hour)], now: noon)
        #expect(try await again.requests == 322)
    }

    /// Every query gives the same result as with one row per record.
    @Test func groupsSumLikeRows() async throws {
        let (grouped, single) = (try Accounts(), try Accounts())
        var rows: [AccountRow] = []
        for id in 0..<600 {
            let at = noon + UInt64.random(in: 0..<3 * day)
            var one = row(id, at: at, user: "u\(Int.random(in: 0..<5))@\(["anl.gov", "ORNL.gov"].randomElement() ?? "")")
            one.server = ["a/a1", "b/b1", "c/c1", nil].randomElement() ?? nil
            if one.server == "a/a1", Bool.random() { one.entry = Bool.random() ? "b/b1" : "c/c1" }
            one.project = [nil, "p", "q"].randomElement() ?? nil
            one.key = Bool.random() ? "k" : nil
            one.failures = Int.random(in: 0...1)
            one.outputTokens = Int.random(in: 0..<1000)
            rows.append(one)
        }
        let jobs = [JobTime(job: "1", model: "m", nodes: 2, elapsedSeconds: 900)]
        for accounts in [grouped, single] {
            for part in stride(from: 0, to: 600, by: 50) {
                let some = rows[part..<part + 50].map { row in
                    var row = row
                    if accounts.folder.path == single.folder.path { row.requestID = "other_\(row.requestID)" }
                    return row
                }
                try await accounts.store.save(some, now: noon)
            }
            try await accounts.store.recordJobTimes(jobs, now: noon + hour)
        }
        #expect(try await grouped.store.count("accounts") == 0)
        #expect(try await single.store.count("accountGroups") == 0)
        for _ in 0..<40 {
            var query = UsageQuery(
                by: Array(UsageQuery.Part.allCases.shuffled().prefix(Int.random(in: 1...3))),
                scope: Bool.random() ? .entered : .served)
            query.since = Bool.random() ? 0 : noon + UInt64.random(in: 0..<2 * day)
            if Bool.random() { query.until = noon + UInt64.random(in: 0..<3 * day) }
            if Bool.random() { query.owner = ResourceOwner(subject: "id-of-u1@anl.gov", username: "u1@anl.gov") }
            let (ours, expected) = (try await grouped.reader.sums(query), try await single.reader.sums(query))
            #expect(ours.map(\.names) == expected.map(\.names), "\(query)")
            #expect(ours.map(\.requests) == expected.map(\.requests), "\(query)")
            #expect(ours.map(\.outputTokens) == expected.map(\.outputTokens), "\(query)")
            let hours = zip(ours, expected).map { abs(($0.nodeHours ?? -1) - ($1.nodeHours ?? -1)) }
            #expect(hours.allSatisfy { $0 < 1e-9 }, "\(query)")
        }
    }

    /// Groups beyond the count or age limit are rolled up into totals.
    @Test func sumsOutliveGroups() async throws {
        let accounts = try Accounts(AccountStore.Limits(rows: 500, rowDays: 30))
        for part in 0..<10 {
            try await accounts.store.save((0..<200).map { row(part * 200 + $0, at: noon + UInt64(part)) }, now: noon)
        }
        let groups = try await accounts.store.count("accountGroups") ?? 0
        #expect((3...10).contains(groups))
        #expect(try await accounts.requests == 2000)
        while try await accounts.store.expire(now: noon + 31 * day) {}
        #expect(try await accounts.store.count("accountGroups") == 0)
        #expect(try await accounts.requests == 2000)
        // The latest group was rolled up, so a new record starts another.
        try await accounts.store.save([row(2000)], now: noon)
        #expect(try await accounts.requests == 2001)
    }

    /// A purged user's sums remain, but the name is erased from the file.
    @Test func purgeAnonymizesAUser() async throws {
        let accounts = try Accounts()
        try await accounts.store.save(
            (0..<200).map { row($0, user: $0 % 2 == 0 ? "alice@anl.gov" : "bob-7291@anl.gov") }, now: noon)
        #expect(try await accounts.store.purge(user: "bob-7291@anl.gov") == 100)
        #expect(try await accounts.store.purge(user: "bob-7291@anl.gov") == 0)
        try await accounts.store.save([row(200)], now: noon)
        let sums = try await accounts.reader.sums(UsageQuery(by: [.user]))
        #expect(sums.map(\.names) == [["alice@anl.gov"], [nil]])
        #expect(sums.map(\.requests) == [101, 100])
        #expect(try await accounts.store.purge(user: "alice@anl.gov") == 101)
        let institutions = try await accounts.reader.sums(UsageQuery(by: [.institution]))
        #expect(institutions.map(\.names) == [["anl.gov"]] && institutions.map(\.requests) == [201])
        for side in ["", "-wal"] {
            let bytes = (try? Data(contentsOf: URL(filePath: accounts.folder.path + "/usage.db" + side))) ?? Data()
            #expect(bytes.firstRange(of: Data("bob-7291".utf8)) == nil)
        }
    }

    /// When a peer reports a failed attempt, the user comes from our grouped record.
    @Test func anAdoptedAttemptTakesItsUserFromTheGroup() async throws {
        let accounts = try Accounts()
        try await accounts.store.save([row(1)], now: noon)
        var reported = row(1, user: "mallory@anl.gov", server: "b/b1")
        reported.milliseconds = 10
        _ = try await accounts.store.reconcile([reported], now: noon + hour, disputeMilliseconds: 60_000)
        let found = try await accounts.reader.rows(of: reported.requestID)
        #expect(found.map(\.user) == ["alice@anl.gov", "alice@anl.gov"])
        #expect(found.map(\.requests) == [1, 0])
    }
}
