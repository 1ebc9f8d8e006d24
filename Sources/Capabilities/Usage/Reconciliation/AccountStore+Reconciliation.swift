import Base
import Selection
import Storage

/// Usage reconciliation: the side that reports to a peer.
extension AccountStore {
    /// Peers with requests that are not reconciled yet.
    func unreconciledPeers() throws(StorageError) -> [String] {
        var rows = try database.statement(
            "SELECT peer FROM accounts WHERE state = 0 UNION SELECT peer FROM accountGroups WHERE open > 0")
        var found: [String] = []
        while try rows.step() { rows.text(0).map { found.append($0) } }
        return found
    }

    /// The rows to report to a peer.
    ///
    /// Normally the serving node reports a request. If it does not, it may have lost the record, and the entry node reports instead.
    ///
    /// - Parameters:
    ///   - served: include requests that ran here and finished before this time, in milliseconds since 1970.
    ///   - entered: the same cutoff for requests that arrived here.
    ///   - after: ID of the last row already reported.
    func rowsToReport(
        _ peer: String, served: UInt64, entered: UInt64, after: Int64, limit: Int
    ) throws(StorageError) -> (rows: [AccountRow], last: Int64) {
        let due = DueRecords(peer: peer, served: served, entered: entered, after: after, limit: limit)
        while true {
            let report = try due.read(database)
            if try !mergeDuplicates(of: report.rows) { return report }
        }
    }

    /// Adds up the records of requests that have several, so that each request is reported once.
    ///
    /// - Returns: whether there were any.
    private func mergeDuplicates(of rows: [AccountRow]) throws(StorageError) -> Bool {
        guard !rows.isEmpty else { return false }
        return try transaction(matching: rows) { (grouped, database) throws(StorageError) in
            var isChanged = false
            for row in rows where try grouped.isDuplicated(row, database) {
                try grouped.moveOut(row, database)
                isChanged = true
            }
            return isChanged
        }
    }

    func transaction<Result>(
        matching rows: [AccountRow], _ body: (inout GroupedMatches, borrowing Database) throws(StorageError) -> Result
    ) throws(StorageError) -> Result {
        let me = me
        return try transaction { (groups, database) throws(StorageError) in
            var grouped = try GroupedMatches(rows, me: me, database)
            let result = try body(&grouped, database)
            try grouped.write(to: &groups, database)
            return result
        }
    }

    /// How far behind ours a peer's clock may claim to be. A peer that lies about it delays a dispute by no more.
    private static let maxPeerLagMilliseconds: UInt64 = 3_600_000

    /// Applies a peer's replies to the reported rows.
    ///
    /// - Parameter peerNow: when the peer replied, by its own clock.
    func applyReplies(
        _ reported: [AccountRow], by replies: [ReconciliationReply], now: UInt64, peerNow: UInt64? = nil,
        disputeMilliseconds: UInt64
    ) throws(StorageError) -> AccountTally {
        let me = me
        // The peer waits for a record by its own clock. If we gave up before it does, only we would list the dispute.
        let peerLag = min(now - min(now, peerNow ?? now), Self.maxPeerLagMilliseconds)
        let earlierNow = now - peerLag
        return try transaction(matching: reported) { (grouped, database) throws(StorageError) in
            var tally = AccountTally()
            for (row, reply) in zip(reported, replies) {
                let age = earlierNow - min(earlierNow, row.at + UInt64(row.milliseconds))
                if reply.verdict == .later, age <= 2 * row.waitMilliseconds(disputeMilliseconds) { continue }
                if reply.verdict == .known, let theirs = reply.row,
                    try grouped.agree(with: theirs, now: now, database) != nil
                {
                    tally.agreed += 1
                    continue
                }
                try grouped.moveOut(row, database)
                switch reply.verdict {
                // The peer has only totals for that time, however recent: it may keep no records at all.
                case .forgotten: try Self.set(.agreed, of: row, database)
                case .later, .unknown:
                    try Self.dispute(row, nil, .notInTheirs, database, now: now)
                    tally.disputed += 1
                case .known:
                    // The peer may have reported this row in the meantime.
                    guard let theirs = reply.row, let (ours, state) = try Self.find(row, database) else { continue }
                    try Self.compare(ours, theirs, database, me: me, now: now, isAgreed: state == .agreed, &tally)
                }
            }
            return tally
        }
    }

    // MARK: Common to both sides

    /// The columns reported to peers. The API key is private and is left out.
    static let reportedColumns = """
        requestId, entry, server, at, user, subject, project, model, variant, route, isContinuation, requests, failures,
        inputTokens, outputTokens, cachedTokens, isEstimated, firstTokenMilliseconds, milliseconds, outcome, status
        """

    static func row(_ found: borrowing Statement, from first: Int) -> AccountRow {
        func text(_ column: Int) -> String { found.text(first + column) ?? "" }
        func integer(_ column: Int) -> Int { Int(found.integer(first + column)) }
        let project = text(6)
        var row = AccountRow(
            requestID: text(0), entry: text(1), server: text(2), at: UInt64(clamping: found.integer(first + 3)),
            user: text(4),
            subject: text(5), project: project.isEmpty ? nil : project, model: text(7), variant: text(8), route: text(9),
            outcome: text(19), status: integer(20))
        row.isContinuation = integer(10) != 0
        row.requests = integer(11)
        row.failures = integer(12)
        row.inputTokens = integer(13)
        row.outputTokens = integer(14)
        row.cachedTokens = integer(15)
        row.isEstimated = integer(16) != 0
        row.firstTokenMilliseconds = found.isNull(first + 17) ? nil : integer(17)
        row.milliseconds = integer(18)
        return row
    }

    /// Updates our row to the agreed values, or records a dispute.
    static func compare(
        _ ours: AccountRow, _ theirs: AccountRow, _ database: borrowing Database, me: String, now: UInt64,
        isAgreed: Bool = false, _ tally: inout AccountTally
    ) throws(StorageError) {
        // An agreement is final: neither node may revise it.
        guard
            let agreement = AccountAgreement(ours: ours, theirs: theirs, me: me, now: now),
            !isAgreed || agreement.isCounted(by: ours)
        else {
            try dispute(ours, theirs, .tokens, database, now: now)
            tally.disputed += 1
            return
        }
        if !isAgreed { try apply(agreement, to: ours, database) }
        try settleDispute(of: ours, database)
        tally.agreed += 1
        guard ours.isSiteBatch, ours.server != me, !isAgreed else { return }
        // The entry node determines the user; the serving node only the usage.
        var siteBatch = ours
        siteBatch.inputTokens = agreement.inputTokens
        siteBatch.outputTokens = agreement.outputTokens
        tally.siteBatches.append(siteBatch)
    }

    private static func apply(
        _ agreement: AccountAgreement, to row: AccountRow, _ database: borrowing Database
    ) throws(StorageError) {
        var update = try database.statement(
            """
            UPDATE accounts SET state = 1, requests = ?5, failures = ?6, inputTokens = ?7, outputTokens = ?8, cachedTokens = ?9,
                isEstimated = ?10, isContinuation = ?11, outcome = ?12, status = ?13, project = ?14, at = ?15
            WHERE requestId = ?1 AND entry = ?2 AND server = ?3 AND milliseconds = ?4
            """)
        try bindPrimaryKey(of: row, &update)
        try update.bind(4, Int64(row.milliseconds))
        try update.bind(5, Int64(agreement.requests))
        try update.bind(6, Int64(agreement.failures))
        try update.bind(7, Int64(agreement.inputTokens))
        try update.bind(8, Int64(agreement.outputTokens))
        try update.bind(9, Int64(agreement.cachedTokens))
        try update.bind(10, agreement.isEstimated ? 1 : 0)
        try update.bind(11, agreement.isContinuation ? 1 : 0)
        try update.bind(12, agreement.outcome)
        try update.bind(13, Int64(agreement.status))
        try update.bind(14, agreement.project ?? "")
        try update.bind(15, Int64(clamping: agreement.at ?? row.at))
        try update.run()
    }

    /// An agreed row stays agreed, also beside a dispute. Otherwise a peer could revise it by contradicting it twice.
    static func set(_ state: AccountState, of row: AccountRow, _ database: borrowing Database) throws(StorageError) {
        var update = try database.statement(
            """
            UPDATE accounts SET state = ?4
            WHERE requestId = ?1 AND entry = ?2 AND server = ?3 AND milliseconds = ?5 AND state IS NOT 1
            """)
        try bindPrimaryKey(of: row, &update)
        try update.bind(4, state.rawValue)
        try update.bind(5, Int64(row.milliseconds))
        try update.run()
    }

    static func bindPrimaryKey(of row: AccountRow, _ statement: inout Statement) throws(StorageError) {
        try statement.bind(1, row.requestID)
        try statement.bind(2, row.entry)
        try statement.bind(3, row.server ?? "")
    }

    // MARK: Usage reconciliation: the side that receives a peer's report

    /// Allowed clock skew between two nodes.
    private static let clockSkewMilliseconds: UInt64 = 5000

    /// Replies to the rows that a peer reports, and adopts those that were lost here.
    ///
    /// - Parameters:
    ///   - reported: the reported rows, already validated as requests between the two nodes.
    ///   - now: milliseconds since 1970.
    ///   - disputeMilliseconds: how long after its reported end a request may still be in flight here, in milliseconds.
    func reconcile(
        _ reported: [AccountRow], now: UInt64, disputeMilliseconds: UInt64
    ) throws(StorageError) -> (replies: [ReconciliationReply], tally: AccountTally) {
        let (me, spans) = (me, try spans())
        return try transaction(matching: reported) { (grouped, database) throws(StorageError) in
            var tally = AccountTally()
            var replies: [ReconciliationReply] = []
            let oldest = try Self.oldestRecord(database)
            for row in reported {
                if let ours = try grouped.agree(with: row, now: now, database) {
                    replies.append(ReconciliationReply(.known, ours))
                    tally.agreed += 1
                    continue
                }
                try grouped.moveOut(row, database)
                if let (ours, state) = try Self.find(row, database) {
                    replies.append(ReconciliationReply(.known, ours))
                    try Self.compare(ours, row, database, me: me, now: now, isAgreed: state == .agreed, &tally)
                } else if Int64(clamping: row.at) < oldest || row.at < spans[0].startedAt {
                    replies.append(ReconciliationReply(.forgotten))
                } else if try Self.isRecordedUnderFormerName(row, database, me: me) {
                    replies.append(ReconciliationReply(.forgotten))
                } else if let adopted = try Self.adopt(row, spans, database, me: me) {
                    replies.append(ReconciliationReply(.known, adopted))
                    tally.adopted += 1
                } else if row.at + UInt64(row.milliseconds) + row.waitMilliseconds(disputeMilliseconds) > now {
                    replies.append(ReconciliationReply(.later))
                } else {
                    try Self.dispute(nil, row, .notInOurs, database, now: now)
                    replies.append(ReconciliationReply(.unknown))
                    tally.disputed += 1
                }
            }
            return (replies, tally)
        }
    }

    /// The time before which records exist only as totals.
    static func oldestRecord(_ database: borrowing Database) throws(StorageError) -> Int64 {
        guard try database.integer("SELECT 1 FROM totals LIMIT 1") != nil else { return 0 }
        return try database.integer(
            """
            SELECT coalesce(min(at), \(Int64.max)) FROM (
                SELECT min(at) AS at FROM accounts UNION ALL SELECT min(since) FROM accountGroups
                WHERE until <= (SELECT min(until) FROM accountGroups) + \(AccountGroup.spanMilliseconds))
            """) ?? .max
    }

    private static let findSQL =
        "SELECT state, \(reportedColumns) FROM accounts WHERE requestId = ?1 AND entry = ?2 AND server = ?3"

    static func find(
        _ row: AccountRow, _ database: borrowing Database
    ) throws(StorageError) -> (row: AccountRow, state: AccountState?)? {
        var rows = try database.statement(findSQL)
        try bindPrimaryKey(of: row, &rows)
        return try rows.step() ? (Self.row(rows, from: 1), AccountState(rawValue: rows.integer(0))) : nil
    }

    /// Whether this node has the request, but from before the linked peer changed its federation. The peer has stored it without a
    /// federation, and so reports as `south:lab/n1` what this node has recorded for `north:lab/n1`.
    static func isRecordedUnderFormerName(_ row: AccountRow, _ database: borrowing Database, me: String) throws(StorageError)
        -> Bool
    {
        guard let peer = row.entry == me ? row.server : row.entry, let colon = peer.firstIndex(of: ":") else { return false }
        func isFormerName(_ name: String?) -> Bool { name != peer && name?.hasSuffix(peer[colon...]) == true }
        var isFound = false
        var rows = try database.statement("SELECT peer FROM accounts WHERE requestId = ?1")
        try rows.bind(1, row.requestID)
        while try rows.step() { isFound = isFound || isFormerName(rows.text(0)) }
        guard !isFound, let number = RequestNumber(row.requestID) else { return isFound }
        try AccountGroups.read(idsIn: number.milliseconds...number.milliseconds, database) { (group) throws(StorageError) in
            guard isFormerName(group.parties.peer) else { return }
            try group.read(database) { isFound = isFound || $0.number == number }
        }
        return isFound
    }

    /// Adopts a peer's record of a request that is missing here, if the record is plausible.
    private static func adopt(
        _ row: AccountRow, _ spans: [AccountSpan], _ database: borrowing Database, me: String
    ) throws(StorageError) -> AccountRow? {
        var row = row.localized(to: me)
        // The node that runs a site batch records its usage at the end. Until then the peer only knows that it started.
        if row.isSiteBatch, row.server == me { return nil }
        // Reject implausibly large counts.
        guard row.inputTokens + row.outputTokens <= Self.maxAdoptedTokens else { return nil }
        if row.entry == me, let local = try localRow(of: row, database) {
            // A site batch runs on exactly one node, which our own row names.
            if row.isSiteBatch { return nil }
            // An attempt at a request that arrived here and was finally served elsewhere. Its tokens count, but not as another request. The user
            // is taken from our own row.
            (row.user, row.subject, row.project, row.at) = (local.user, local.subject, local.project, local.at)
            row.requests = 0
            row.failures = 0
        } else if !mayBeLost(row, spans) {
            return nil
        }
        try insert([AccountEntry(row)], database, me: me)
        try set(.agreed, of: row, database)
        return row
    }

    /// Maximum tokens of one adopted request; larger than any model's context.
    static let maxAdoptedTokens = 1 << 24

    /// Our record of the same request, wherever it was served; nil if the request did not arrive at this node.
    private static func localRow(of row: AccountRow, _ database: borrowing Database) throws(StorageError) -> AccountRow? {
        var rows = try database.statement(
            "SELECT \(reportedColumns) FROM accounts WHERE requestId = ?1 AND entry = ?2 ORDER BY id LIMIT 1")
        try rows.bind(1, row.requestID)
        try rows.bind(2, row.entry)
        return try rows.step()
            ? Self.row(rows, from: 0) : AccountGroups.rows(of: row.requestID, database).first { $0.entry == row.entry }
    }

    /// Whether the request was in flight during a possible gap in our records. A clean shutdown leaves no gap, and no request arrives while the
    /// node is down.
    static func mayBeLost(_ row: AccountRow, _ spans: [AccountSpan]) -> Bool {
        let ended = row.at + UInt64(row.milliseconds) + clockSkewMilliseconds
        let startedAt = row.at - min(row.at, clockSkewMilliseconds)
        return zip(spans, spans.dropFirst()).contains { before, after in
            before.end != .cleanShutdown && ended >= before.aliveAt
                && startedAt <= min(after.startedAt, before.latestLossAt ?? .max)
        }
    }
}

/// A query for the open records that are due to be reported to a peer; see `rowsToReport`.
private struct DueRecords {
    let peer: String
    let served: UInt64
    let entered: UInt64
    let after: Int64
    let limit: Int

    /// A row, or the due records of a group. Both take their IDs from one sequence.
    private typealias Part = (id: Int64, rows: [AccountRow])

    /// The first records by ID. A group is split only if it exceeds the limit alone; its rest then waits for the next round.
    func read(_ database: borrowing Database) throws(StorageError) -> (rows: [AccountRow], last: Int64) {
        var found: [AccountRow] = []
        var last = after
        for part in try (rows(database) + groups(database)).sorted(by: { $0.id < $1.id }) {
            guard found.isEmpty || found.count + part.rows.count <= limit else { break }
            found += part.rows.prefix(limit)
            last = part.id
        }
        return (found, last)
    }

    private func statement(_ sql: String, _ database: borrowing Database) throws(StorageError) -> Statement {
        var statement = try database.statement(sql)
        try statement.bind(1, peer)
        try statement.bind(2, after)
        try statement.bind(3, Int64(clamping: served))
        try statement.bind(4, Int64(clamping: entered))
        return statement
    }

    private func rows(_ database: borrowing Database) throws(StorageError) -> [Part] {
        var rows = try statement(
            """
            SELECT id, \(AccountStore.reportedColumns) FROM accounts
            WHERE state = 0 AND peer = ?1 AND id > ?2 AND at + milliseconds < iif(scope = 2, ?3, ?4) ORDER BY id
            """, database)
        var found: [Part] = []
        while found.count < limit, try rows.step() { found.append((rows.integer(0), [AccountStore.row(rows, from: 1)])) }
        return found
    }

    private func groups(_ database: borrowing Database) throws(StorageError) -> [Part] {
        var groups = try statement(
            """
            SELECT \(StoredGroup.columns) FROM accountGroups
            WHERE open > 0 AND peer = ?1 AND id > ?2 AND since < iif(isServed, ?3, ?4) ORDER BY id
            """, database)
        var found: [Part] = []
        var count = 0
        while count < limit, try groups.step() {
            let group = StoredGroup(groups)
            let cutoff = group.parties.isServed ? served : entered
            var due: [AccountRow] = []
            try group.read(database) {
                if $0.state == .open, $0.row.at + UInt64($0.row.milliseconds) < cutoff { due.append($0.row.withoutKey) }
            }
            if !due.isEmpty { found.append((group.id, due)) }
            count += due.count
        }
        return found
    }
}

extension AccountRow {
    /// Maximum size of each string in a row reported by a peer.
    static let maxReportedTextBytes = 512
    /// Maximum attempts of one request on one node: a request that fails before its response is retried.
    static let maxAttempts = 16
    /// Maximum duration of a reported request, sized for a batch that is handed over whole.
    static let maxReportedMilliseconds = 31 * 86_400_000

    /// Whether this is a valid row for `peer` to report about a request between it and this node.
    func isValid(between peer: String, and me: String) -> Bool {
        let involvesBoth = entry == peer && server == me || entry == me && server == peer
        let texts = [requestID, user, subject, project ?? "", model, variant, route, outcome]
        let numbers = [inputTokens, outputTokens, cachedTokens]
        return involvesBoth && !requestID.isEmpty && key == nil && !isDirect
            && texts.allSatisfy { $0.utf8.count <= Self.maxReportedTextBytes }
            && numbers.allSatisfy { (0...1 << 40).contains($0) }
            && (0...Self.maxAttempts).contains(requests) && (0...Self.maxAttempts).contains(failures)
            && (0...Self.maxReportedMilliseconds).contains(milliseconds)
            && (0...Self.maxReportedMilliseconds).contains(firstTokenMilliseconds ?? 0)
            && (0...999).contains(status) && at < 1 << 50
    }

    /// Whether this is a batch that the other site ran on its own file system (`StoredObjectID` of kind `siteBatch`).
    var isSiteBatch: Bool { requestID.hasPrefix("sitebatch_") }

    /// How long after the request's end the peer may still have no record of it, in milliseconds. One node records a site batch when it starts,
    /// the other when it ends.
    func waitMilliseconds(_ defaultWait: UInt64) -> UInt64 { isSiteBatch ? 8 * AccountTables.dayMilliseconds : defaultWait }

    /// The row with its user named as on this node. On other nodes, static token holders are qualified by their site.
    func localized(to me: String) -> AccountRow {
        guard EndUser.owner(in: subject).hasPrefix("static:") else { return self }
        var row = self
        let site = "@" + entry.prefix { $0 != "/" }
        if entry == me {
            if user.hasSuffix(site) { row.user.removeLast(site.count) }
            if subject.hasSuffix(site) { row.subject.removeLast(site.count) }
        } else if !user.hasSuffix(site) {
            row.user += site
            row.subject += site
        }
        return row
    }
}
