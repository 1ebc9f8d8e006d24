import Base
import Foundation
import Selection
import TestSupport
import Testing

@testable import Storage
@testable import Usage

private let noon: UInt64 = 1_797_595_200_000
private let minute: UInt64 = 60_000

/// A request from `a/a1` that ran at `b/b1`, with an ID that lets it be grouped.
private func row(_ id: Int, at: UInt64 = noon + 1000, user: String = "alice@anl.gov") -> AccountRow {
    var row = AccountRow(
        requestID: RequestNumber(high: at << 16, low: UInt64(id)).text, entry: "a/a1", server: "b/b1", at: at, user: user,
        subject: "id-of-\(user)", key: "key_1", model: "m", route: "chat", outcome: "answered", status: 200)
    (row.inputTokens, row.outputTokens, row.milliseconds) = (10, 20, 100)
    return row
}

private struct Node {
    let name: String
    let folder: Folder
    let store: AccountStore
    let reader: UsageReader

    init(_ name: String) throws {
        let thread = StorageThread()
        try thread.start()
        (self.name, folder) = (name, try Folder())
        store = try AccountStore.open(folder.path + "/usage.db", me: name, thread: thread, now: noon).store
        reader = try UsageReader(folder.path + "/usage.db", thread: thread)
    }

    /// One round of reports, as `AccountReconciler` sends them.
    ///
    /// - Returns: the numbers of agreed, adopted and disputed requests, at this node and then at the other.
    @discardableResult
    func report(to other: Node, now: UInt64, losesReplies: Bool = false) async throws -> [Int] {
        var counts = [Int](repeating: 0, count: 6)
        var last: Int64 = 0
        while true {
            let due = try await store.rowsToReport(other.name, served: now, entered: now, after: last, limit: 200)
            guard !due.rows.isEmpty else { return counts }
            last = due.last
            let (replies, theirs) = try await other.store.reconcile(due.rows, now: now, disputeMilliseconds: minute)
            #expect(due.rows.count <= 200)
            #expect((due.rows + replies.compactMap(\.row)).allSatisfy { $0.isValid(between: other.name, and: name) })
            let ours =
                losesReplies
                ? AccountTally() : try await store.applyReplies(due.rows, by: replies, now: now, disputeMilliseconds: minute)
            counts = zip(counts, [ours, theirs].flatMap { [$0.agreed, $0.adopted, $0.disputed] }).map(+)
        }
    }

    /// The store's peers, sums and disputes, in a form that can be compared.
    var summary: [String] {
        get async throws {
            var lines = try await store.unreconciledPeers()
            for scope in AccountScope.allCases {
                lines += try await reader.sums(UsageQuery(by: [.user, .key, .project, .peer], scope: scope)).map { "\($0)" }
            }
            return try await lines + store.disputes(limit: 10_000).map { "\($0.requestID.suffix(36)) \($0.reason)" }.sorted()
        }
    }
}

extension AccountStore {
    fileprivate func number(_ sql: String) throws(StorageError) -> Int64? { try database.integer(sql) }
}

@Suite struct GroupedReconciliationTests {
    private let a: Node
    private let b: Node

    init() throws { (a, b) = (try Node("a/a1"), try Node("b/b1")) }

    @Test func equalRecordsStayInTheirGroups() async throws {
        for node in [a, b] { try await node.store.save((0..<700).map { row($0) }, now: noon + 2000) }
        #expect(try await b.report(to: a, now: noon + 3000) == [700, 0, 0, 700, 0, 0])
        for node in [a, b] {
            #expect(try await node.store.unreconciledPeers().isEmpty)
            #expect(try await node.store.number("SELECT count(*) FROM accounts") == 0)
            #expect(try await node.reader.rows(of: row(7).requestID) == [row(7).withoutKey])
        }
    }

    @Test func aReconciledGroupTakesMoreRecords() async throws {
        for id in 0..<5 {
            for node in [a, b] { try await node.store.save([row(id)], now: noon + 2000) }
            #expect(try await b.report(to: a, now: noon + 3000) == [1, 0, 0, 1, 0, 0])
        }
        #expect(try await a.store.number("SELECT count(*) FROM accountGroups") == 1)
    }

    @Test func onlyFinishedRequestsAreDue() async throws {
        try await b.store.save([row(1), row(2, at: noon + 5000)], now: noon + 6000)
        let due = try await b.store.rowsToReport("a/a1", served: noon + 5050, entered: .max, after: 0, limit: 9)
        #expect(due.rows == [row(1).withoutKey])
    }

    @Test func aGroupedAgreementIsFinal() async throws {
        for node in [a, b] { try await node.store.save([row(1)], now: noon + 2000) }
        try await b.report(to: a, now: noon + 3000)
        var less = row(1).withoutKey
        less.requests = 0
        #expect(try await b.store.reconcile([less], now: noon + 4000, disputeMilliseconds: minute).tally.disputed == 1)
        #expect(try await b.reader.rows(of: less.requestID).map(\.requests) == [1])
    }

    /// A peer chooses the IDs of the requests that it sends, and could reuse one of ours.
    @Test func aServedRequestIsNotOurOwn() async throws {
        try await b.store.save([row(1)], now: noon + 2000)
        var claimed = row(1).withoutKey
        (claimed.entry, claimed.server) = ("b/b1", "a/a1")
        #expect(
            try await b.store.reconcile([claimed], now: noon + 5 * minute, disputeMilliseconds: minute).tally.disputed == 1)
    }

    @Test func aPurgeAlsoErasesMovedRecords() async throws {
        var cut = row(1, user: "bob-7291@anl.gov")
        try await b.store.save([cut, row(2)], now: noon + 2000)
        cut.outcome = "clientGone"
        try await a.store.save([cut], now: noon + 2000)
        try await b.report(to: a, now: noon + 3000)
        #expect(try await b.store.number("SELECT count(*) FROM accounts") == 1)
        #expect(try await b.store.purge(user: "bob-7291@anl.gov") == 1)
        #expect(
            try Data(contentsOf: URL(filePath: b.folder.path + "/usage.db")).firstRange(of: Data("bob-7291".utf8)) == nil)
        try await a.store.save([row(2)], now: noon + 4000)
        #expect(try await b.report(to: a, now: noon + 5000) == [1, 0, 0, 1, 0, 0])
    }

    /// Records are lost, late, repeated, truncated or wrong at random. Stores without groups must reach the same result.
    /// With the fixed seed, a lost reply repeats a report that contradicts an agreement.
    @Test(arguments: [2_332_208_237_751_484_899] + (0..<4).map { _ in UInt64.random(in: 0...UInt64.max) })
    func groupsReconcileLikeRows(seed: UInt64) async throws {
        var random = SplitMix64(seed: seed)
        let (grouped, single) = ([a, b], [try Node("a/a1"), try Node("b/b1")])
        var sent: [AccountRow] = []
        for round in 1...8 {
            let now = noon + UInt64(round) * 50_000
            var written: [[AccountRow]] = [[], []]
            for _ in 0..<Int.random(in: 1...300, using: &random) {
                let record = Self.record(after: &sent, now: now, &random)
                for side in 0..<2 { written[side] += Self.copies(of: record, side: side, &random) }
            }
            for side in 0..<2 {
                try await grouped[side].store.save(written[side], now: now)
                var renamed = written[side]
                for index in renamed.indices { renamed[index].requestID = "other_" + renamed[index].requestID }
                try await single[side].store.save(renamed, now: now)
            }
            let (from, losesReplies) = (Int.random(in: 0..<2, using: &random), Int.random(in: 0..<4, using: &random) == 0)
            for pair in [grouped, single] {
                if losesReplies { try await pair[from].report(to: pair[1 - from], now: now, losesReplies: true) }
                // A duplicate may have to wait for the next round.
                for side in [from, from, 1 - from, 1 - from] { try await pair[side].report(to: pair[1 - side], now: now) }
            }
            for side in 0..<2 {
                let differences = try await Array(grouped[side].summary.difference(from: single[side].summary))
                try #require(differences.isEmpty, "round \(round), side \(side)")
            }
        }
        #expect(try await single[0].store.number("SELECT count(*) FROM accountGroups") == 0)
    }

    /// A new request in either direction, or now and then an earlier one again.
    private static func record(after sent: inout [AccountRow], now: UInt64, _ random: inout SplitMix64) -> AccountRow {
        if Int.random(in: 0..<12, using: &random) == 0, let earlier = sent.randomElement(using: &random) { return earlier }
        var record = row(
            sent.count, at: now - UInt64.random(in: 10_000..<40_000, using: &random),
            user: "u\(Int.random(in: 0..<3, using: &random))@anl.gov")
        if Bool.random(using: &random) { (record.entry, record.server) = ("b/b1", "a/a1") }
        record.outputTokens = Int.random(in: 1..<500, using: &random)
        sent.append(record)
        return record
    }

    /// The rows that one node records for a request.
    private static func copies(of record: AccountRow, side: Int, _ random: inout SplitMix64) -> [AccountRow] {
        var copy = record
        if record.outputTokens % 30 == side { copy.project = "climate" }
        switch Int.random(in: 0..<30, using: &random) {
        case 0: return []
        case 1: return [copy, copy]
        case 2: copy.outputTokens += 1
        case 3: (copy.outputTokens, copy.isEstimated, copy.outcome) = (record.outputTokens / 2, true, "clientGone")
        case 4: copy.requests = 0
        default: break
        }
        return [copy]
    }
}
