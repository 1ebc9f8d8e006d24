import Routing
import Storage

/// How many receipts of routing a node remembers, how many it keeps on disk, and how long records of requests can be had.
struct ReceiptConfiguration: Equatable, Sendable {
    /// In memory: all requests, the latest.
    var recentCount = 512
    var recentBytes = 8_388_608
    /// On disk: of all requests this share, beside those that something was amiss with.
    var sampledShare = 0.01
    /// 0: none, and no file.
    var keptCount = 20_000
    var keptBytes = 268_435_456
    var keptDays = 30
    /// On disk, of all requests: by what records of them are signed; 0: none, and no file.
    var recordCount = 1_000_000
    var recordDays = 90

    var ring: ReceiptRing.Limits {
        var limits = ReceiptRing.Limits()
        limits.count = recentCount
        limits.bytes = recentBytes
        limits.sampledShare = sampledShare
        return limits
    }

    var shelf: ReceiptShelf.Limits { ReceiptShelf.Limits(count: keptCount, bytes: keptBytes, days: keptDays) }
    var records: RequestShelf.Limits { RequestShelf.Limits(count: recordCount, days: recordDays) }
}

extension ReceiptConfiguration: ConfigurationSection {
    static var initial: Self { Self() }
    static let comment = "How many receipts of routing are remembered, and kept on disk: docs/troubleshooting.md."

    mutating func visit(_ table: SettingsTable) {
        table.integer("recentCount", &recentCount, in: 16...10_000)
        table.integer("recentBytes", &recentBytes, in: 262_144...1_073_741_824)
        table.number("sampledShare", &sampledShare, in: 0...1)
        table.integer("keptCount", &keptCount, in: 0...10_000_000)
        table.integer("keptBytes", &keptBytes, in: 1_048_576...1_099_511_627_776)
        table.integer("keptDays", &keptDays, in: 1...3650)
        table.integer("recordCount", &recordCount, in: 0...100_000_000)
        table.integer("recordDays", &recordDays, in: 1...3650)
    }
}
