import TestSupport
import Testing

@testable import Storage

struct StatementReuseTests {
    private let tables = ["CREATE TABLE fruit (number INTEGER PRIMARY KEY, name TEXT, colour TEXT, weight INTEGER)"]

    /// Covers all combinations of short, long, empty and null texts, and texts with a NUL byte.
    @Test func rowsAreReadBackAsTheyWereWritten() throws {
        let folder = try Folder()
        let database = try DatabaseFile.open(folder.file, migrations: tables, nowSeconds: 1)
        let texts: [String?] = [
            "apple", "", nil, String(repeating: "long ", count: 3000), "né \u{0} ☃", "'; DROP TABLE fruit; --",
        ]
        var rows: [(name: String?, colour: String?, weight: Int64?)] = []
        for name in texts {
            for colour in texts { rows.append((name, colour, rows.count.isMultiple(of: 3) ? nil : Int64(rows.count))) }
        }
        // The second half uses the cached statement.
        for half in [rows[..<20], rows[20...]] {
            var writer = try database.statement("INSERT INTO fruit VALUES (?, ?, ?, ?)")
            for index in half.indices {
                try writer.bind(1, Int64(index))
                try writer.bind(2, half[index].name)
                try writer.bind(3, half[index].colour)
                try writer.bind(4, half[index].weight)
                try writer.run()
                writer.reset()
            }
        }
        var statement = try database.prepare("SELECT name, colour, weight FROM fruit ORDER BY number")
        for row in rows {
            #expect(try statement.step())
            #expect(statement.text(0) == row.name)
            #expect(statement.text(1) == row.colour)
            #expect(statement.integer(2) == row.weight ?? 0)
        }
        #expect(try !statement.step())
    }

    /// A nested use of the same SQL gets a separate statement.
    @Test func cachedStatementsAreIndependent() throws {
        let folder = try Folder()
        let database = try DatabaseFile.open(folder.file, migrations: tables, nowSeconds: 1)
        try database.execute("INSERT INTO fruit (number) VALUES (1), (2), (3)")
        let sql = "SELECT number FROM fruit WHERE number >= ? ORDER BY number"
        for _ in 0..<2 {
            var outer = try database.statement(sql)
            try outer.bind(1, Int64(1))
            var found: [Int64] = []
            while try outer.step() {
                var inner = try database.statement(sql)
                try inner.bind(1, outer.integer(0))
                while try inner.step() { found.append(inner.integer(0)) }
            }
            #expect(found == [1, 2, 3, 2, 3, 3])
        }
        // Bindings are cleared between uses.
        var unbound = try database.statement(sql)
        #expect(try !unbound.step())
    }
}
