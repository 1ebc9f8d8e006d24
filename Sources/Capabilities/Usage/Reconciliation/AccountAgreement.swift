import Storage

/// The agreed usage of a request that two nodes recorded. It is computed from the two rows alone, so both nodes reach the same result.
///
/// The entry node knows how the request ended for the user. Token counts come from a node that saw the inference server's own count; for a
/// truncated response, that may be only one of the two, or neither.
struct AccountAgreement: Equatable {
    var requests: Int
    var failures: Int
    var inputTokens: Int
    var outputTokens: Int
    var cachedTokens: Int
    var isEstimated: Bool
    var isContinuation: Bool
    var outcome: String
    var status: Int
    var project: String?
    /// The arrival at the entry node, if midnight lies between it and that at the serving node. Both then count the request on one day.
    var at: UInt64?

    /// Tolerances between a count and an estimate: tokens vary in length, and part of a truncated response may have been in transit.
    private static let inputFactor = 8
    private static let inputSlack = 8192
    private static let outputFactor = 4
    private static let outputSlack = 1024
    /// How far a peer's word may move a request in time.
    private static let maxShiftMilliseconds: UInt64 = 3_600_000
    /// Upper bound on a site batch's tokens per second, including cached prompts. It exceeds what one job's servers can process.
    private static let maxSiteBatchTokensPerSecond = 1_000_000

    /// - Parameter now: milliseconds since 1970.
    /// - Returns: nil if the two rows contradict each other.
    init?(server: AccountRow, entry: AccountRow, now: UInt64) {
        // For a site batch, the entry node only knows that it started, and when.
        if server.isSiteBatch {
            let seconds = Int(clamping: (now - min(now, entry.at)) / 1000) + 1
            guard (server.inputTokens + server.outputTokens) / Self.maxSiteBatchTokensPerSecond < seconds else { return nil }
            requests = server.requests
            failures = server.failures
            inputTokens = server.inputTokens
            outputTokens = server.outputTokens
            cachedTokens = server.cachedTokens
            isEstimated = server.isEstimated
            isContinuation = false
            outcome = server.outcome
            status = server.status
            project = entry.project
            return
        }
        // The server knows whether it continued a response, so the entry node cannot avoid the prompt's cost by claiming so afterwards.
        guard server.isContinuation || !entry.isContinuation else { return nil }
        let counted = server.isEstimated && !entry.isEstimated ? entry : server
        // The prompt of a continued response is counted once, where the response began.
        let input = entry.isContinuation ? 0 : counted.inputTokens
        if server.isEstimated || entry.isEstimated {
            guard
                entry.isContinuation
                    || Self.isNear(server.inputTokens, entry.inputTokens, Self.inputFactor, Self.inputSlack),
                Self.isNear(server.outputTokens, entry.outputTokens, Self.outputFactor, Self.outputSlack)
            else { return nil }
        } else {
            guard entry.isContinuation || server.inputTokens == entry.inputTokens, server.outputTokens == entry.outputTokens,
                entry.isContinuation || server.cachedTokens == entry.cachedTokens
            else { return nil }
        }
        requests = entry.requests
        failures = entry.failures
        inputTokens = input
        outputTokens = counted.outputTokens
        // If only one node has an exact count, cached tokens must not exceed input tokens.
        let isExact = !server.isEstimated && !entry.isEstimated
        cachedTokens = entry.isContinuation ? 0 : isExact ? counted.cachedTokens : min(counted.cachedTokens, input)
        isEstimated = counted.isEstimated
        isContinuation = entry.isContinuation
        outcome = entry.outcome
        status = entry.status
        project = entry.project
        let isSameDay = entry.at / AccountTables.dayMilliseconds == server.at / AccountTables.dayMilliseconds
        if !isSameDay, max(entry.at, server.at) - min(entry.at, server.at) <= Self.maxShiftMilliseconds { at = entry.at }
    }

    init?(ours: AccountRow, theirs: AccountRow, me: String, now: UInt64) {
        if ours.server == me {
            self.init(server: ours, entry: theirs, now: now)
        } else {
            self.init(server: theirs, entry: ours, now: now)
        }
    }

    /// Whether a row already holds all agreed values.
    func leavesUnchanged(_ row: AccountRow) -> Bool {
        isCounted(by: row) && row.failures == failures && row.isEstimated == isEstimated && row.outcome == outcome
            && row.status == status && row.project == project && row.at == at ?? row.at
    }

    /// Whether a row already holds the agreed counts.
    func isCounted(by row: AccountRow) -> Bool {
        row.requests == requests && row.inputTokens == inputTokens && row.outputTokens == outputTokens
            && row.cachedTokens == cachedTokens && row.isContinuation == isContinuation
    }

    private static func isNear(_ one: Int, _ other: Int, _ factor: Int, _ slack: Int) -> Bool {
        max(one, other) <= min(one, other) * factor + slack
    }
}

/// A node's reply to a usage record that a peer reported.
struct ReconciliationReply: Sendable, Equatable, Codable {
    enum Verdict: String, Sendable, Codable {
        /// The node has a matching record, given in `row`.
        case known
        /// The node has no record yet; the request may still be in flight there.
        case later
        /// The node has no record and lost none from that time.
        case unknown
        /// The node has only totals for that time.
        case forgotten
    }

    var verdict: Verdict
    /// The replying node's record, before reconciliation.
    var row: AccountRow?

    init(_ verdict: Verdict, _ row: AccountRow? = nil) {
        self.verdict = verdict
        self.row = row
    }
}

/// A request for which two nodes have contradictory records. Each node counts its own.
struct AccountDispute: Sendable, Equatable {
    enum Reason: String, Sendable, CaseIterable {
        /// Only one of the nodes has a record, and the other lost none from that time.
        case notInOurs, notInTheirs
        /// Both have a record, but the token counts differ.
        case tokens
    }

    struct Tokens: Sendable, Equatable {
        var input: Int
        var output: Int
    }

    var reason: Reason
    var requestID: String
    /// The entry node and the serving node.
    var entry: String
    var server: String
    /// When the request arrived and when the dispute was found, in milliseconds since 1970.
    var at: UInt64
    var foundAt: UInt64
    var model: String
    var ours: Tokens?
    var theirs: Tokens?
}

/// The outcome of reconciling a set of rows.
struct AccountTally: Sendable, Equatable {
    var agreed = 0
    /// Records copied from the peer because this node lost them when it was killed or could not write.
    var adopted = 0
    var disputed = 0
    /// This node's records of site batches that were submitted here and whose usage is now known.
    var siteBatches: [AccountRow] = []
}

/// A peer's signed statement of the usage between it and this node, stored as evidence.
struct UsageStatement: Sendable, Equatable {
    var peer: String
    /// Milliseconds since 1970.
    var at: UInt64
    var requests: Int
    var inputTokens: Int
    var outputTokens: Int
    var cachedTokens: Int
    /// The signed statement itself, a compact JWS.
    var jws: String
}

extension AccountStore {
    /// Maximum number of statements stored (about 100 MB); the oldest are deleted.
    private static let maxStatements = 100_000

    func save(_ statement: UsageStatement) throws(StorageError) {
        var insert = try database.prepare(
            """
            INSERT INTO statements(peer, at, requests, inputTokens, outputTokens, cachedTokens, jws)
            VALUES(?1,?2,?3,?4,?5,?6,?7)
            """)
        try insert.bind(1, statement.peer)
        try insert.bind(2, Int64(clamping: statement.at))
        try insert.bind(3, Int64(statement.requests))
        try insert.bind(4, Int64(statement.inputTokens))
        try insert.bind(5, Int64(statement.outputTokens))
        try insert.bind(6, Int64(statement.cachedTokens))
        try insert.bind(7, statement.jws)
        try insert.run()
        try database.execute("DELETE FROM statements WHERE id <= (SELECT max(id) FROM statements) - \(Self.maxStatements)")
    }

    /// The stored statements, newest first.
    func statements(limit: Int) throws(StorageError) -> [UsageStatement] {
        var rows = try database.prepare(
            """
            SELECT peer, at, requests, inputTokens, outputTokens, cachedTokens, jws FROM statements ORDER BY id DESC LIMIT ?1
            """)
        try rows.bind(1, Int64(limit))
        var found: [UsageStatement] = []
        while try rows.step() {
            found.append(
                UsageStatement(
                    peer: rows.text(0) ?? "", at: UInt64(clamping: rows.integer(1)), requests: Int(rows.integer(2)),
                    inputTokens: Int(rows.integer(3)), outputTokens: Int(rows.integer(4)),
                    cachedTokens: Int(rows.integer(5)),
                    jws: rows.text(6) ?? ""))
        }
        return found
    }
}
