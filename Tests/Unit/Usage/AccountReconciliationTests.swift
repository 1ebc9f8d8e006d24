import TestSupport
import Testing

@testable import Storage
@testable import Usage

private let noon: UInt64 = 1_797_595_200_000
private let minute: UInt64 = 60_000

/// The account stores of two nodes, `a/a1` and `b/b1`.
private struct Pair {
    let folders: [Folder]
    let a: AccountStore
    let b: AccountStore

    init(now: UInt64 = noon) throws {
        folders = [try Folder(), try Folder()]
        a = try Self.open(folders[0], "a/a1", now: now)
        b = try Self.open(folders[1], "b/b1", now: now)
    }

    static func open(_ folder: Folder, _ me: String, now: UInt64) throws -> AccountStore {
        let thread = StorageThread()
        try thread.start()
        return try AccountStore.open(folder.path + "/usage.db", me: me, thread: thread, now: now).store
    }

    /// Reports all unreconciled rows from one store to the other.
    @discardableResult
    func sendReport(
        _ from: AccountStore, _ name: String, _ to: AccountStore, now: UInt64, losesReply: Bool = false
    ) async throws -> (sender: AccountTally, receiver: AccountTally) {
        let open = try await from.rowsToReport(name, served: now, entered: now, after: 0, limit: 100)
        let found = try await to.reconcile(open.rows, now: now, disputeMilliseconds: minute)
        if losesReply { return (AccountTally(), found.tally) }
        return (
            try await from.applyReplies(open.rows, by: found.replies, now: now, disputeMilliseconds: minute), found.tally
        )
    }
}

private func row(
    _ id: String, from entry: String = "a/a1", at server: String = "b/b1", input: Int = 10, output: Int = 20,
    estimated: Bool = false, time: UInt64 = noon + 1000
) -> AccountRow {
    var row = AccountRow(
        requestID: id, entry: entry, server: server, at: time, user: "alice@anl.gov", subject: "1", model: "m",
        route: "chat",
        outcome: "answered", status: 200)
    row.inputTokens = input
    row.outputTokens = output
    row.isEstimated = estimated
    row.milliseconds = 100
    return row
}

/// A store's row for a request, as it is reported to peers.
private func found(_ id: String, in store: AccountStore) async throws -> AccountRow? {
    try await store.all().first { $0.requestID == id }
}

extension AccountStore {
    fileprivate func all() throws -> [AccountRow] {
        var rows = try database.prepare("SELECT \(Self.reportedColumns) FROM accounts ORDER BY id")
        var found: [AccountRow] = []
        while try rows.step() { found.append(Self.row(rows, from: 0)) }
        return found
    }
}

@Suite struct AccountReconciliationTests {
    private func tally(agreed: Int = 0, adopted: Int = 0, disputed: Int = 0) -> AccountTally {
        var tally = AccountTally()
        tally.agreed = agreed
        tally.adopted = adopted
        tally.disputed = disputed
        return tally
    }

    @Test func aTruncatedResponseUsesTheServersCount() async throws {
        let pair = try Pair()
        // The entry node saw 12 chunks and estimated the prompt; the server counted 20 tokens.
        var cut = row("cut", input: 14, output: 12, estimated: true)
        cut.outcome = "clientGone"
        try await pair.a.save([cut, row("whole")], now: noon + 2000)
        try await pair.b.save([row("cut"), row("whole")], now: noon + 2000)
        let result = try await pair.sendReport(pair.b, "a/a1", pair.a, now: noon + 3000)
        #expect(result.sender == tally(agreed: 2) && result.receiver == tally(agreed: 2))
        let (a, b) = (try await pair.a.all(), try await pair.b.all())
        #expect(a == b)
        #expect(a[0].inputTokens == 10 && a[0].outputTokens == 20 && a[0].outcome == "clientGone")
        #expect(try await pair.a.unreconciledPeers().isEmpty)
        #expect(try await pair.b.unreconciledPeers().isEmpty)
    }

    @Test func convergesAfterALostReply() async throws {
        let pair = try Pair()
        try await pair.a.save([row("x", input: 3, output: 5, estimated: true)], now: noon + 2000)
        try await pair.b.save([row("x")], now: noon + 2000)
        try await pair.sendReport(pair.b, "a/a1", pair.a, now: noon + 3000, losesReply: true)
        #expect(try await pair.b.unreconciledPeers() == ["a/a1"])
        let result = try await pair.sendReport(pair.b, "a/a1", pair.a, now: noon + 9000)
        #expect(result.sender == tally(agreed: 1))
        #expect(try await pair.a.all() == pair.b.all())
    }

    @Test func aContinuedResponsesPromptIsCountedOnce() async throws {
        let pair = try Pair()
        var later = row("c", input: 0)
        later.isContinuation = true
        try await pair.a.save([later], now: noon + 2000)
        var served = row("c", input: 300)
        served.isContinuation = true
        try await pair.b.save([served], now: noon + 2000)
        try await pair.sendReport(pair.b, "a/a1", pair.a, now: noon + 3000)
        #expect(try await pair.a.all() == pair.b.all())
        #expect(try await found("c", in: pair.b)?.inputTokens == 0)
    }

    /// The serving node did not record a continuation.
    @Test func aFalseContinuationClaimIsDisputed() async throws {
        let pair = try Pair()
        var claimed = row("c", input: 0)
        claimed.isContinuation = true
        try await pair.a.save([claimed], now: noon + 2000)
        try await pair.b.save([row("c", input: 300)], now: noon + 2000)
        #expect(try await pair.sendReport(pair.b, "a/a1", pair.a, now: noon + 3000).sender == tally(disputed: 1))
        #expect(try await found("c", in: pair.b)?.inputTokens == 300)
    }

    /// The entry node records a site batch when it starts. Its usage comes from the serving node, and counts
    /// against the user's quotas once.
    @Test func siteBatchUsageIsAdoptedOnce() async throws {
        let pair = try Pair()
        let id = "sitebatch_b_b1_1"
        try await pair.a.save([row(id, input: 0, output: 0, estimated: true)], now: noon + 2000)
        let open = try await pair.a.rowsToReport("b/b1", served: noon + 5000, entered: noon + 5000, after: 0, limit: 9)
        // It is still running.
        #expect(
            try await pair.b.reconcile(open.rows, now: noon + 5000, disputeMilliseconds: minute).replies == [
                ReconciliationReply(.later)
            ])
        try await pair.b.save([row(id, output: 900)], now: noon + 6000)
        let result = try await pair.sendReport(pair.b, "a/a1", pair.a, now: noon + 7000)
        #expect(result.receiver.siteBatches.map(\.outputTokens) == [900] && result.sender.siteBatches.isEmpty)
        // A reply that was in flight meanwhile.
        let late = try await pair.b.reconcile(open.rows, now: noon + 7000, disputeMilliseconds: minute)
        let settled = try await pair.a.applyReplies(
            open.rows, by: late.replies, now: noon + 7000, disputeMilliseconds: minute)
        #expect(settled.siteBatches.isEmpty && settled.disputed == 0)
        #expect(try await found(id, in: pair.a)?.outputTokens == 900)
    }

    /// The serving node determines the usage, but not the user.
    @Test func aSiteBatchIsChargedToTheLocallyRecordedUser() async throws {
        let pair = try Pair()
        let id = "sitebatch_b_b1_1"
        var local = row(id, input: 0, output: 0, estimated: true)
        local.project = "climate"
        try await pair.a.save([local], now: noon + 2000)
        var reported = row(id, output: 900)
        (reported.user, reported.subject, reported.project, reported.model) = ("bob@anl.gov", "2", "fusion", "other")
        let result = try await pair.a.reconcile([reported], now: noon + 7000, disputeMilliseconds: minute)
        let siteBatch = try #require(result.tally.siteBatches.first)
        #expect(
            siteBatch.user == "alice@anl.gov" && siteBatch.subject == "1" && siteBatch.project == "climate"
                && siteBatch.model == "m")
        #expect(siteBatch.inputTokens == 10 && siteBatch.outputTokens == 900)
    }

    @Test("A site batch's usage is limited to what servers could have processed since it began", arguments: [true, false])
    func siteBatchUsageHasAnUpperBound(isReported: Bool) async throws {
        let pair = try Pair()
        let id = "sitebatch_b_b1_1"
        let open = row(id, input: 0, output: 0, estimated: true)
        try await pair.a.save([open], now: noon + 2000)
        let reported = row(id, output: 1 << 40)
        func tally(of reported: AccountRow, now: UInt64) async throws -> AccountTally {
            if isReported { return try await pair.a.reconcile([reported], now: now, disputeMilliseconds: minute).tally }
            return try await pair.a.applyReplies(
                [open], by: [ReconciliationReply(.known, reported)], now: now, disputeMilliseconds: minute)
        }
        #expect(try await tally(of: reported, now: noon + 60 * minute) == self.tally(disputed: 1))
        #expect(try await found(id, in: pair.a)?.outputTokens == 0)
        // The largest legitimate counts are accepted a day later.
        let large = try await tally(of: row(id, input: 1 << 32, output: 1 << 32), now: noon + 1440 * minute)
        #expect(large.agreed == 1 && large.siteBatches.map(\.outputTokens) == [1 << 32])
    }

    /// A site batch lost to `kill -9` is adopted, but no quota is charged on a peer's report alone.
    @Test func aSiteBatchWithoutALocalRowIsNotCharged() async throws {
        let pair = try Pair()
        try await pair.a.extendSpan(now: noon + 1050)
        let restarted = try Pair.open(pair.folders[0], "a/a1", now: noon + 5000)
        let result = try await restarted.reconcile(
            [row("sitebatch_b_b1_1", output: 900)], now: noon + 5 * minute, disputeMilliseconds: minute)
        #expect(result.tally == tally(adopted: 1))
    }

    /// A site knows the IDs of the requests that it received, and could report an attempt under another user.
    @Test func anAdoptedAttemptKeepsTheLocalUser() async throws {
        let pair = try Pair()
        var local = row("t", at: "a/a1")
        local.project = "climate"
        try await pair.a.save([local], now: noon + 2000)
        var reported = row("t", output: 4, time: noon + 500)
        (reported.user, reported.subject, reported.project) = ("bob@anl.gov", "2", "fusion")
        #expect(
            try await pair.a.reconcile([reported], now: noon + 3000, disputeMilliseconds: minute).tally == tally(adopted: 1))
        let rows = try await pair.a.all()
        #expect(rows.map(\.user) == ["alice@anl.gov", "alice@anl.gov"] && rows.map(\.subject) == ["1", "1"])
        #expect(rows.map(\.project) == ["climate", "climate"] && rows.map(\.at) == [local.at, local.at])
    }

    @Test(
        "Requests reported for a time when the node was down are disputed",
        arguments: [(UInt64(0), true), (2, false), (60, false), (119, false)])
    func requestsDuringDowntimeAreDisputed(minutes: UInt64, isAdopted: Bool) async throws {
        let pair = try Pair()
        try await pair.a.extendSpan(now: noon + 900)
        let restarted = try Pair.open(pair.folders[0], "a/a1", now: noon + 120 * minute)
        let reported = row("invented", time: noon + 1000 + minutes * minute)
        let result = try await restarted.reconcile([reported], now: noon + 150 * minute, disputeMilliseconds: minute)
        #expect(result.tally == (isAdopted ? tally(adopted: 1) : tally(disputed: 1)))
        #expect(try await restarted.all().count == (isAdopted ? 1 : 0))
    }

    /// A running node that cannot write may lose rows at any time.
    @Test func rowsLostToWriteFailuresAreAdopted() async throws {
        let pair = try Pair()
        try await pair.a.save([row("first")], now: noon + 2000)
        try await pair.a.save([row("later", time: noon + 120 * minute)], now: noon + 121 * minute, .begin)
        let reported = row("lost", time: noon + 60 * minute)
        let result = try await pair.a.reconcile([reported], now: noon + 150 * minute, disputeMilliseconds: minute)
        #expect(result.tally == tally(adopted: 1))
    }

    @Test func anAgreementIsFinal() async throws {
        let pair = try Pair()
        try await pair.a.save([row("x")], now: noon + 2000)
        try await pair.b.save([row("x")], now: noon + 2000)
        try await pair.sendReport(pair.b, "a/a1", pair.a, now: noon + 3000)
        var less = row("x")
        less.requests = 0
        // The first dispute must not open the record to the second report.
        for _ in 1...2 {
            let result = try await pair.b.reconcile([less], now: noon + 4000, disputeMilliseconds: minute)
            #expect(result.tally == tally(disputed: 1))
            #expect(try await found("x", in: pair.b)?.requests == 1)
            #expect(try await pair.b.disputes(limit: 9).count == 1)
        }
    }

    /// The counts stay the same, but the peer moves the request to another project and calls it a failure.
    @Test(arguments: [true, false]) func aLaterReportChangesNoFieldOfAnAgreement(isSiteBatch: Bool) async throws {
        let pair = try Pair()
        let agreed = row(isSiteBatch ? "sitebatch_b_b1_1" : "x", estimated: true)
        try await pair.a.save([agreed], now: noon + 2000)
        try await pair.b.save([agreed], now: noon + 2000)
        try await pair.sendReport(pair.b, "a/a1", pair.a, now: noon + 3000)
        var revised = agreed
        revised.project = "fusion"
        revised.failures = 1
        revised.outcome = "clientGone"
        revised.status = 500
        revised.isEstimated = false
        for store in [pair.a, pair.b] {
            _ = try await store.reconcile([revised], now: noon + 4000, disputeMilliseconds: minute)
            #expect(try await store.all() == [agreed])
            _ = try await store.applyReplies(
                [agreed], by: [ReconciliationReply(.known, revised)], now: noon + 4000, disputeMilliseconds: minute)
            #expect(try await store.all() == [agreed])
        }
    }

    /// Both nodes report at once. The peer's report is agreed, and then the peer denies ours.
    @Test func aDenialDoesNotReopenAnAgreement() async throws {
        let pair = try Pair()
        try await pair.a.save([row("x")], now: noon + 2000)
        try await pair.b.save([row("x")], now: noon + 2000)
        try await pair.sendReport(pair.a, "b/b1", pair.b, now: noon + 3000)
        let denied = try await pair.b.applyReplies(
            [row("x")], by: [ReconciliationReply(.unknown)], now: noon + 3000, disputeMilliseconds: minute)
        #expect(denied == tally(disputed: 1))
        var less = row("x")
        less.requests = 0
        let result = try await pair.b.reconcile([less], now: noon + 4000, disputeMilliseconds: minute)
        #expect(result.tally == tally(disputed: 1))
        #expect(try await found("x", in: pair.b)?.requests == 1)
    }

    /// A peer that keeps replying "later" is treated as denying the request. One that keeps only totals denies nothing.
    @Test(arguments: [ReconciliationReply.Verdict.later, .forgotten], [true, false])
    func onlyAnImplausibleLaterIsDisputed(verdict: ReconciliationReply.Verdict, isOld: Bool) async throws {
        let pair = try Pair()
        try await pair.b.save([row("x")], now: noon + 2000)
        let age = isOld ? 3 * minute : minute
        let result = try await pair.b.applyReplies(
            [row("x")], by: [ReconciliationReply(verdict)], now: noon + 1100 + age, disputeMilliseconds: minute)
        #expect(result == tally(disputed: verdict == .later && isOld ? 1 : 0))
    }

    @Test func aClockThatLeapsAheadDisputesNothingThatThePeerAwaits() async throws {
        let pair = try Pair()
        try await pair.b.save([row("x")], now: noon + 2000)
        let awaited = try await pair.a.reconcile([row("x")], now: noon + 4000, disputeMilliseconds: minute)
        let result = try await pair.b.applyReplies(
            [row("x")], by: awaited.replies, now: noon + 30 * minute, peerNow: noon + 4000, disputeMilliseconds: minute)
        #expect(result == tally())
        let restarted = try Pair.open(pair.folders[0], "a/a1", now: noon + 5000)
        let next = try await pair.sendReport(pair.b, "a/a1", restarted, now: noon + 9000)
        #expect(next.sender == tally(agreed: 1) && next.receiver == tally(adopted: 1))
    }

    @Test(arguments: [(61, 0), (63, 1)] as [(UInt64, Int)])
    func aPeerThatLiesAboutItsClockDelaysADisputeByAnHour(minutes: UInt64, disputes: Int) async throws {
        let pair = try Pair()
        try await pair.b.save([row("x")], now: noon + 2000)
        let result = try await pair.b.applyReplies(
            [row("x")], by: [ReconciliationReply(.later)], now: noon + minutes * minute, peerNow: 0,
            disputeMilliseconds: minute)
        #expect(result == tally(disputed: disputes))
    }

    @Test(arguments: [true, false]) func aCleanShutdownLeavesNoGap(isEnded: Bool) async throws {
        let pair = try Pair()
        try await pair.a.extendSpan(now: noon + 1050, isEnd: isEnded)
        let restarted = try Pair.open(pair.folders[0], "a/a1", now: noon + 5000)
        let result = try await restarted.reconcile([row("invented")], now: noon + 5 * minute, disputeMilliseconds: minute)
        #expect(result.tally == (isEnded ? tally(disputed: 1) : tally(adopted: 1)))
        let large = row("large", input: 1 << 30)
        #expect(
            try await restarted.reconcile([large], now: noon + 5 * minute, disputeMilliseconds: minute).tally
                == tally(disputed: 1))
    }

    @Test(arguments: [true, false])
    func rowsLostInAKillAreAdopted(entryDied: Bool) async throws {
        let pair = try Pair()
        let (dead, name) = entryDied ? (pair.folders[0], "a/a1") : (pair.folders[1], "b/b1")
        let (survivor, survivorName) = entryDied ? (pair.b, "b/b1") : (pair.a, "a/a1")
        try await (entryDied ? pair.a : pair.b).extendSpan(now: noon + 900)
        try await survivor.save([row("lost")], now: noon + 2000)
        let restarted = try Pair.open(dead, name, now: noon + 5000)
        let open = try await survivor.rowsToReport(name, served: noon + 9000, entered: noon + 9000, after: 0, limit: 9)
        #expect(open.rows.count == 1)
        let result = try await restarted.reconcile(open.rows, now: noon + 9000, disputeMilliseconds: minute)
        #expect(result.tally == tally(adopted: 1))
        #expect(
            try await survivor.applyReplies(open.rows, by: result.replies, now: noon + 9000, disputeMilliseconds: minute)
                == tally(agreed: 1))
        #expect(try await restarted.all() == survivor.all())
        #expect(try await restarted.unreconciledPeers().isEmpty, "nothing is left to be said to \(survivorName)")
    }

    @Test func anUnknownRequestIsDisputedAfterAGracePeriod() async throws {
        let pair = try Pair()
        try await pair.b.save([row("invented")], now: noon + 2000)
        // The peer may not have written its record yet.
        #expect(try await pair.sendReport(pair.b, "a/a1", pair.a, now: noon + 3000).receiver == tally())
        #expect(try await pair.b.unreconciledPeers() == ["a/a1"])
        let result = try await pair.sendReport(pair.b, "a/a1", pair.a, now: noon + 2 * minute)
        #expect(result.sender == tally(disputed: 1) && result.receiver == tally(disputed: 1))
        #expect(try await pair.a.all().isEmpty, "it is not booked on their word")
        let theirs = try #require(try await pair.a.disputes(limit: 9).first)
        #expect(theirs.reason == .notInOurs && theirs.ours == nil)
        #expect(theirs.theirs == AccountDispute.Tokens(input: 10, output: 20))
        #expect(try await pair.b.disputes(limit: 9).map(\.reason) == [.notInTheirs])
        // The request was real after all: a long response to a slow client.
        try await pair.a.save([row("invented")], now: noon + 3 * minute)
        try await pair.sendReport(pair.a, "b/b1", pair.b, now: noon + 4 * minute)
        #expect(try await pair.a.disputes(limit: 9).isEmpty)
        #expect(try await pair.b.disputes(limit: 9).isEmpty)
    }

    @Test(arguments: [(11, 20), (10, 21), (10, 0)])
    func twoExactCountsThatDifferAreDisputed(input: Int, output: Int) async throws {
        let pair = try Pair()
        try await pair.a.save([row("x")], now: noon + 2000)
        try await pair.b.save([row("x", input: input, output: output)], now: noon + 2000)
        let result = try await pair.sendReport(pair.b, "a/a1", pair.a, now: noon + 3000)
        #expect(result.sender == tally(disputed: 1) && result.receiver == tally(disputed: 1))
        #expect(try await found("x", in: pair.a)?.outputTokens == 20)
        #expect(try await found("x", in: pair.b)?.outputTokens == output)
        #expect(try await pair.a.disputes(limit: 9).map(\.reason) == [.tokens])
    }

    @Test func aCountFarFromTheEstimateIsDisputed() async throws {
        let pair = try Pair()
        try await pair.a.save([row("x", output: 50, estimated: true)], now: noon + 2000)
        try await pair.b.save([row("x", output: 100_000)], now: noon + 2000)
        #expect(try await pair.sendReport(pair.b, "a/a1", pair.a, now: noon + 3000).receiver == tally(disputed: 1))
        #expect(try await found("x", in: pair.a)?.outputTokens == 50)
    }

    @Test func aFailedAttemptAddsTokensButNoRequest() async throws {
        let pair = try Pair()
        // The entry node finally served it itself.
        try await pair.a.save([row("t", at: "a/a1")], now: noon + 2000)
        try await pair.b.save([row("t", output: 4)], now: noon + 2000)
        #expect(try await pair.sendReport(pair.b, "a/a1", pair.a, now: noon + 3000).receiver == tally(adopted: 1))
        let theirs = try await found("t", in: pair.b)
        #expect(theirs?.requests == 0 && theirs?.outputTokens == 4)
        #expect(try await pair.a.all().last == theirs)
    }

    @Test func whatIsOlderThanTheRowsIsNotDisputed() async throws {
        let pair = try Pair()
        let result = try await pair.a.reconcile(
            [row("old", time: noon - minute)], now: noon + 100 * minute, disputeMilliseconds: minute)
        #expect(result.replies == [ReconciliationReply(.forgotten)] && result.tally == tally())
    }

    @Test func validatesReportedRows() {
        let good = row("r")
        #expect(good.isValid(between: "b/b1", and: "a/a1") && good.isValid(between: "a/a1", and: "b/b1"))
        var others: [AccountRow] = [row("r", from: "c/c1"), row("r", at: "c/c1"), row(""), row("r", output: -1)]
        for change in [
            { (row: inout AccountRow) in row.user = String(repeating: "x", count: 513) }, { $0.key = "k" },
            { $0.at = .max }, { $0.milliseconds = .max }, { $0.requests = 17 }, { $0.failures = 17 }, { $0.isDirect = true },
        ] {
            var row = good
            change(&row)
            others.append(row)
        }
        for (index, row) in others.enumerated() { #expect(!row.isValid(between: "b/b1", and: "a/a1"), "\(index)") }
    }

    @Test func staticTokenUsersAreQualifiedAtOtherSites() {
        var there = row("r")
        (there.user, there.subject) = ("user@a", "static:user@a")
        let home = there.localized(to: "a/a1")
        #expect(home.user == "user" && home.subject == "static:user")
        #expect(home.localized(to: "b/b1") == there)
        #expect(row("r").localized(to: "a/a1") == row("r"))
    }
}
