import Base
import Configuration

/// The settings of the capability `Batches`.
package struct BatchSettings: CapabilitySettings {
    var batches = BatchConfiguration()

    package init() {}

    package mutating func visit(_ table: SettingsTable, node: NodeConfiguration) { table.section("batches", &batches) }
}

extension NodeConfiguration {
    package var batches: BatchConfiguration {
        get { capabilities[BatchSettings.self].batches }
        set { capabilities[BatchSettings.self].batches = newValue }
    }

    /// The directory of the node's files and batches. Several nodes may share the configured parent directory.
    package var batchDirectory: String {
        batches.directory.map { "\($0)/\(firstName.site)_\(firstName.node)" } ?? "\(stateDirectory)/batches"
    }
}

/// Files that users upload, and the batches that run them: docs/use/batches.md.
package struct BatchConfiguration: Equatable, Sendable {
    /// If false, uploads are rejected.
    package var store = true
    /// The absolute path of the storage directory; nil to use the state directory.
    package var directory: String?
    package var fileBytes = 209_715_200
    package var filesPerUser = 1000
    package var bytesPerUser = 10_737_418_240
    /// Maximum number of lines per batch.
    package var lines = 50_000
    /// Maximum size of a line; nil for that of a request and what a line has around it.
    package var lineBytes: Int?
    /// Maximum number of unfinished batches per user.
    package var batchesPerUser = 20
    package var keptDays = 30
}

extension BatchConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }
    package static let comment = "Files that users upload, and their batches. See \(ManualPage.batches)."

    package mutating func visit(_ table: SettingsTable) {
        let terabytes = 1_099_511_627_776
        table.boolean("store", &store)
        table.text("directory", &directory) { $0.directory() }
        table.integer("fileBytes", &fileBytes, in: 1024...terabytes)
        table.integer("filesPerUser", &filesPerUser, in: 1...1_000_000)
        table.integer("bytesPerUser", &bytesPerUser, in: 1024...1000 * terabytes)
        table.integer("lines", &lines, in: 1...10_000_000)
        table.integer("lineBytes", &lineBytes, in: 1024...1_073_741_824)
        table.integer("batchesPerUser", &batchesPerUser, in: 1...10_000)
        table.integer("keptDays", &keptDays, in: 1...3650)
    }
}
