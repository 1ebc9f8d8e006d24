/// The schema of `usage.db`. Absent values are empty strings, because NULLs are all distinct in unique keys.
enum AccountTables {
    /// `scope` has a bit for each `AccountScope`. `peer` is the other node involved, or this node if there was none.
    ///
    /// `state` is an `AccountState`, or NULL if no other node has a record of the request.
    static let migrations = [
        """
        CREATE TABLE accounts(
            id INTEGER PRIMARY KEY, requestId TEXT NOT NULL, entry TEXT NOT NULL, server TEXT NOT NULL, scope INTEGER NOT NULL,
            peer TEXT GENERATED ALWAYS AS (iif(scope = 2, entry, server)) VIRTUAL,
            at INTEGER NOT NULL, user TEXT NOT NULL, subject TEXT NOT NULL, institution TEXT NOT NULL, key TEXT NOT NULL,
            project TEXT NOT NULL, model TEXT NOT NULL, variant TEXT NOT NULL, route TEXT NOT NULL,
            isDirect INTEGER NOT NULL, isContinuation INTEGER NOT NULL,
            requests INTEGER NOT NULL, failures INTEGER NOT NULL,
            inputTokens INTEGER NOT NULL, outputTokens INTEGER NOT NULL, cachedTokens INTEGER NOT NULL,
            isEstimated INTEGER NOT NULL, firstTokenMilliseconds INTEGER, milliseconds INTEGER NOT NULL,
            outcome TEXT NOT NULL, status INTEGER NOT NULL, state INTEGER,
            UNIQUE(requestId, entry, server)) STRICT;
        CREATE INDEX accountsByTime ON accounts(at);
        CREATE INDEX accountsByUser ON accounts(user, at);
        CREATE INDEX accountsOpen ON accounts(peer, id) WHERE state = 0;

        CREATE TABLE totals(
            day INTEGER NOT NULL, scope INTEGER NOT NULL, user TEXT NOT NULL, subject TEXT NOT NULL,
            institution TEXT NOT NULL, key TEXT NOT NULL, project TEXT NOT NULL, model TEXT NOT NULL,
            entry TEXT NOT NULL, server TEXT NOT NULL,
            peer TEXT GENERATED ALWAYS AS (iif(scope = 2, entry, server)) VIRTUAL,
            requests INTEGER NOT NULL, failures INTEGER NOT NULL,
            inputTokens INTEGER NOT NULL, outputTokens INTEGER NOT NULL, cachedTokens INTEGER NOT NULL,
            milliseconds INTEGER NOT NULL,
            PRIMARY KEY(day, scope, user, subject, institution, key, project, model, entry, server)) STRICT, WITHOUT ROWID;
        CREATE INDEX totalsByUser ON totals(user, day);

        CREATE TABLE spans(
            id INTEGER PRIMARY KEY, startedAt INTEGER NOT NULL, aliveAt INTEGER NOT NULL, isEnded INTEGER NOT NULL) STRICT;

        CREATE TABLE jobs(
            id TEXT NOT NULL, model TEXT NOT NULL, elapsedSeconds INTEGER NOT NULL, seenAt INTEGER NOT NULL,
            PRIMARY KEY(id, model)) STRICT, WITHOUT ROWID;
        CREATE TABLE nodeTimes(
            day INTEGER NOT NULL, model TEXT NOT NULL, seconds REAL NOT NULL, PRIMARY KEY(day, model)) STRICT, WITHOUT ROWID;

        CREATE TABLE disputes(
            id INTEGER PRIMARY KEY, foundAt INTEGER NOT NULL, reason TEXT NOT NULL, requestId TEXT NOT NULL, entry TEXT NOT NULL,
            server TEXT NOT NULL, at INTEGER NOT NULL, model TEXT NOT NULL, ourInput INTEGER, ourOutput INTEGER,
            theirInput INTEGER, theirOutput INTEGER, UNIQUE(requestId, entry, server)) STRICT;

        CREATE TABLE statements(
            id INTEGER PRIMARY KEY, peer TEXT NOT NULL, at INTEGER NOT NULL, requests INTEGER NOT NULL,
            inputTokens INTEGER NOT NULL, outputTokens INTEGER NOT NULL, cachedTokens INTEGER NOT NULL, jws TEXT NOT NULL) STRICT;
        """,
        // A group's ID is the sequence number of its last record. The sequence is shared with `accounts`.
        """
        CREATE TABLE accountGroups(
            id INTEGER PRIMARY KEY, node TEXT NOT NULL, since INTEGER NOT NULL, until INTEGER NOT NULL,
            accounts BLOB NOT NULL) STRICT;
        CREATE INDEX accountGroupsByTime ON accountGroups(until, since);
        """,
        // `open` counts the records that are not compared with those of `peer` yet.
        """
        ALTER TABLE accountGroups ADD COLUMN peer TEXT NOT NULL DEFAULT '';
        ALTER TABLE accountGroups ADD COLUMN isServed INTEGER NOT NULL DEFAULT 0;
        ALTER TABLE accountGroups ADD COLUMN open INTEGER NOT NULL DEFAULT 0;
        ALTER TABLE accountGroups ADD COLUMN idsSince INTEGER;
        ALTER TABLE accountGroups ADD COLUMN idsUntil INTEGER;
        CREATE INDEX accountGroupsOpen ON accountGroups(peer, id) WHERE open > 0;
        """,
    ]

    static let dayMilliseconds: UInt64 = 86_400_000

    /// The columns that totals are keyed by (besides the day), and the columns that are summed.
    private static let names = "scope, user, subject, institution, key, project, model, entry, server"
    private static let anonymousNames = "scope, '', '', institution, '', project, model, entry, server"
    static let sums = "requests, failures, inputTokens, outputTokens, cachedTokens, milliseconds"
    private static let summed = sums.split(separator: ", ").map { "sum(\($0))" }.joined(separator: ", ")
    private static let added = sums.split(separator: ", ").map { "\($0) = \($0) + excluded.\($0)" }.joined(separator: ", ")

    /// A per-connection temporary table like `totals` that holds the grouped records' share of a query. `isAsked` marks rows within the queried
    /// time range, as opposed to merely on its first or last day.
    static let recent = """
        CREATE TEMP TABLE IF NOT EXISTS recent(
            day INTEGER NOT NULL, scope INTEGER NOT NULL, user TEXT NOT NULL, subject TEXT NOT NULL, institution TEXT NOT NULL,
            key TEXT NOT NULL, project TEXT NOT NULL, model TEXT NOT NULL, entry TEXT NOT NULL, server TEXT NOT NULL,
            peer TEXT GENERATED ALWAYS AS (iif(scope = 2, entry, server)) VIRTUAL,
            requests INTEGER NOT NULL, failures INTEGER NOT NULL,
            inputTokens INTEGER NOT NULL, outputTokens INTEGER NOT NULL, cachedTokens INTEGER NOT NULL,
            milliseconds INTEGER NOT NULL, isAsked INTEGER NOT NULL);
        DELETE FROM recent;
        """

    private static let values = (1...16).map { "?\($0)" }.joined(separator: ", ")
    /// Adds one total. Parameters are bound in column order.
    static let addTotal = """
        INSERT INTO totals(day, \(names), \(sums)) VALUES(\(values)) ON CONFLICT(day, \(names)) DO UPDATE SET \(added)
        """
    static let addRecent = "INSERT INTO recent(day, \(names), \(sums), isAsked) VALUES(\(values), ?17)"

    /// Adds records to their daily totals.
    static func addAccounts(where condition: String) -> String {
        """
        INSERT INTO totals(day, \(names), \(sums))
        SELECT at / \(dayMilliseconds), \(names), \(summed) FROM accounts WHERE \(condition)
        GROUP BY at / \(dayMilliseconds), \(names) ON CONFLICT(day, \(names)) DO UPDATE SET \(added)
        """
    }

    /// Adds totals to the anonymous totals.
    static func addAnonymized(where condition: String) -> String {
        """
        INSERT INTO totals(day, \(names), \(sums))
        SELECT day, \(anonymousNames), \(summed) FROM totals WHERE \(condition)
        GROUP BY day, scope, institution, project, model, entry, server
        ON CONFLICT(day, \(names)) DO UPDATE SET \(added)
        """
    }
}
