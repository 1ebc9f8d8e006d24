import Base
import Configuration

/// The settings of the capability `Usage`.
package struct UsageSettings: CapabilitySettings {
    /// The export of request traces; nil disables tracing.
    var tracing: TracingConfiguration?
    package var receipts = ReceiptConfiguration()
    package var accounts = AccountConfiguration()

    package init() {}

    package mutating func visit(_ table: SettingsTable, node: NodeConfiguration) {
        table.section("tracing", &tracing)
        table.section("receipts", &receipts)
        table.section("accounts", &accounts)
    }
}

extension NodeConfiguration {
    package var tracing: TracingConfiguration? {
        get { capabilities[UsageSettings.self].tracing }
        set { capabilities[UsageSettings.self].tracing = newValue }
    }

    package var receipts: ReceiptConfiguration {
        get { capabilities[UsageSettings.self].receipts }
        set { capabilities[UsageSettings.self].receipts = newValue }
    }

    package var accounts: AccountConfiguration {
        get { capabilities[UsageSettings.self].accounts }
        set { capabilities[UsageSettings.self].accounts = newValue }
    }
}

/// Retention and reconciliation of usage records.
package struct AccountConfiguration: Equatable, Sendable {
    /// Maximum number of per-request rows; 0 stores only daily totals.
    package var requestCount = 1_000_000
    package var requestDays = 90
    /// Maximum number of totals for older requests: one per day, user, model, project and pair of nodes.
    package var totalCount = 1_000_000
    package var totalDays = 1830
    /// Interval between reconciliations with other nodes' records.
    package var reconcileSeconds = 5.0
    /// A request that only one of two nodes has recorded this long after its end is disputed.
    package var disputeSeconds = 600.0
}

extension AccountConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }
    package static let comment = "How long records of usage are kept. See \(ManualPage.usage)."

    package mutating func visit(_ table: SettingsTable) {
        table.integer("requestCount", &requestCount, in: 0...100_000_000)
        table.integer("requestDays", &requestDays, in: 1...3650)
        table.integer("totalCount", &totalCount, in: 1000...100_000_000)
        table.integer("totalDays", &totalDays, in: 1...36_500)
        table.number("reconcileSeconds", &reconcileSeconds, in: 0.5...3600)
        table.number("disputeSeconds", &disputeSeconds, in: 1...86_400)
    }
}

/// Retention of routing receipts, in memory and on disk, and of request records.
package struct ReceiptConfiguration: Equatable, Sendable {
    /// The number of most recent receipts held in memory, for all requests.
    package var recentCount = 512
    package var recentBytes = 8_388_608
    /// The share of all requests whose receipts are stored on disk, in addition to those with problems.
    package var sampledShare = 0.01
    /// Maximum number of receipts on disk; 0 disables the file.
    package var keptCount = 20_000
    package var keptBytes = 268_435_456
    package var keptDays = 30
    /// Maximum number of request records on disk, from which provenance is signed. Covers all requests; 0 disables the file.
    package var recordCount = 1_000_000
    package var recordDays = 90
}

extension ReceiptConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }
    package static let comment =
        "How many receipts are kept in memory and on disk. See \(ManualPage.troubleshooting)."

    package mutating func visit(_ table: SettingsTable) {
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

/// The destination and sampling of request traces.
package struct TracingConfiguration: Equatable, Sendable {
    /// The OTLP/HTTP endpoint. Without a path, `/v1/traces` is used.
    package var endpoint: String
    /// The sampling ratio for requests that are not yet part of a trace.
    package var ratio = 0.01
    /// A file of `Name: value` headers sent with each export, such as the collector's API key.
    package var headersFile: String?
    /// The CA root for verifying the endpoint; nil for the system's.
    package var caFile: String?
    /// Whether traces include usernames.
    package var users = false

    /// The endpoint URL, including its path.
    package var url: String {
        guard let address = WebAddress(endpoint), address.isOrigin else { return endpoint }
        return endpoint + (address.path.isEmpty ? "/v1/traces" : "v1/traces")
    }
}

extension TracingConfiguration: ConfigurationSection {
    package static var initial: Self { Self(endpoint: "") }
    package static let comment = "Where traces of requests go (OTLP). See \(ManualPage.monitoring)."

    package mutating func visit(_ table: SettingsTable) {
        table.text("endpoint", &endpoint) { $0.webAddress() }
        table.number("ratio", &ratio, in: 0...1)
        table.file("headersFile", &headersFile)
        table.file("caFile", &caFile)
        table.boolean("users", &users)
    }
}
