import API
import Storage

/// Files that users upload, and the batches that run them: docs/batches.md.
struct BatchConfiguration: Equatable, Sendable {
    /// Off: no files are taken.
    var store = true
    /// An absolute path; nil: in the state directory.
    var directory: String?
    var fileBytes = 209_715_200
    var filesPerUser = 1000
    var bytesPerUser = 10_737_418_240
    /// Of one batch.
    var lines = 50_000
    var lineBytes = 1_048_576
    /// That have not ended.
    var batchesPerUser = 20
    var keptDays = 30

    var files: FileShelf.Limits {
        FileShelf.Limits(fileBytes: fileBytes, bytesPerUser: bytesPerUser, countPerUser: filesPerUser)
    }

    var settings: BatchDesk.Settings {
        BatchDesk.Settings(lines: lines, lineBytes: lineBytes, perUser: batchesPerUser, keptDays: keptDays)
    }
}

extension BatchConfiguration: ConfigurationSection {
    static var initial: Self { Self() }
    static let comment = "Files that users upload, and their batches: docs/batches.md."

    mutating func visit(_ table: SettingsTable) {
        let terabytes = 1_099_511_627_776
        table.boolean("store", &store)
        table.text("directory", &directory) { $0.directory() }
        table.integer("fileBytes", &fileBytes, in: 1024...terabytes)
        table.integer("filesPerUser", &filesPerUser, in: 1...1_000_000)
        table.integer("bytesPerUser", &bytesPerUser, in: 1024...1000 * terabytes)
        table.integer("lines", &lines, in: 1...10_000_000)
        table.integer("lineBytes", &lineBytes, in: 1024...16_777_216)
        table.integer("batchesPerUser", &batchesPerUser, in: 1...10_000)
        table.integer("keptDays", &keptDays, in: 1...3650)
    }
}
