import Storage

/// Whether responses are kept for the users who ask for it, and how many.
struct ResponseConfiguration: Equatable, Sendable {
    /// Off: what is said here is nowhere on the disk.
    var store = false
    var keptDays = 30
    var countPerUser = 1000
    var bytesPerUser = 67_108_864
    /// Of all users together.
    var keptBytes = 4_294_967_296

    /// nil: nothing is kept.
    var shelf: ResponseShelf.Limits? {
        guard store else { return nil }
        return ResponseShelf.Limits(
            days: keptDays, countPerUser: countPerUser, bytesPerUser: bytesPerUser, bytes: keptBytes)
    }
}

extension ResponseConfiguration: ConfigurationSection {
    static var initial: Self { Self() }
    static let comment = "Responses that users ask to be kept: docs/compatibility.md."

    mutating func visit(_ table: SettingsTable) {
        table.boolean("store", &store)
        table.integer("keptDays", &keptDays, in: 1...3650)
        table.integer("countPerUser", &countPerUser, in: 1...1_000_000)
        table.integer("bytesPerUser", &bytesPerUser, in: 65_536...1_099_511_627_776)
        table.integer("keptBytes", &keptBytes, in: 1_048_576...1_099_511_627_776)
    }
}
