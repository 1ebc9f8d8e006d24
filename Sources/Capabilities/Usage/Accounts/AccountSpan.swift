import Storage

/// A period in which every request that finished at a node was recorded. Records may be missing between two spans if the node was killed or could
/// not write, but not after a clean shutdown.
struct AccountSpan: Sendable, Equatable {
    /// Milliseconds since 1970.
    var startedAt: UInt64
    var aliveAt: UInt64
    var end: End

    /// How the span ended, which determines what may be missing after it. Stored in the column `isEnded`.
    enum End: Int64, Sendable {
        /// Any record up to the next span may be missing: the node kept running but could not write, or an earlier version wrote this span.
        case withLosses
        /// Clean shutdown: nothing is missing.
        case cleanShutdown
        /// Requests that finished just before the node was killed may be missing. The span is extended at least every `extensionSeconds`, so the
        /// kill happened soon after `aliveAt`. The current span also has this value.
        case killed
    }

    /// Interval at which an idle node extends its span.
    static let extensionSeconds = 10
    /// How late an extension may be on a slow disk.
    private static let lateMilliseconds: UInt64 = 50_000

    /// The latest start time of a request that may be missing after this span. If nil, losses are possible until the next span began.
    var latestLossAt: UInt64? {
        end == .killed ? aliveAt + UInt64(Self.extensionSeconds) * 1000 + Self.lateMilliseconds : nil
    }

    /// How a write affects the current span.
    enum Change: Sendable {
        /// No change: requests that finished earlier are still to be written.
        case none
        /// Extend the span: everything finished by now is written.
        case extend
        /// Begin a new span: everything is written, but earlier rows were lost.
        case begin
    }

    /// Maximum number of spans retained.
    private static let limit = 10_000

    /// - Returns: the new span's ID.
    static func begin(_ database: borrowing Database, now: UInt64) throws(StorageError) -> Int64 {
        var insert = try database.prepare(
            "INSERT INTO spans(startedAt, aliveAt, isEnded) VALUES(?1, ?1, \(End.killed.rawValue))")
        try insert.bind(1, Int64(clamping: now))
        try insert.run()
        guard let id = try database.integer("SELECT last_insert_rowid()") else {
            throw StorageError(.library, "\(database.path): a row was not written")
        }
        try database.execute("DELETE FROM spans WHERE id <= \(id - Int64(limit))")
        return id
    }

    static func extend(
        _ id: Int64, _ database: borrowing Database, now: UInt64, isEnd: Bool = false
    ) throws(StorageError) {
        var update = try database.statement("UPDATE spans SET aliveAt = ?1, isEnded = ?2 WHERE id = ?3")
        try update.bind(1, Int64(clamping: now))
        try update.bind(2, (isEnd ? End.cleanShutdown : .killed).rawValue)
        try update.bind(3, id)
        try update.run()
    }

    /// Records that rows were lost after this span while the node kept running.
    static func endWithLosses(_ id: Int64, _ database: borrowing Database) throws(StorageError) {
        try database.execute("UPDATE spans SET isEnded = \(End.withLosses.rawValue) WHERE id = \(id)")
    }

    static func all(_ database: borrowing Database) throws(StorageError) -> [AccountSpan] {
        var rows = try database.prepare("SELECT startedAt, aliveAt, isEnded FROM spans ORDER BY id")
        var found: [AccountSpan] = []
        while try rows.step() {
            found.append(
                AccountSpan(
                    startedAt: UInt64(clamping: rows.integer(0)), aliveAt: UInt64(clamping: rows.integer(1)),
                    end: End(rawValue: rows.integer(2)) ?? .withLosses))
        }
        return found
    }
}
