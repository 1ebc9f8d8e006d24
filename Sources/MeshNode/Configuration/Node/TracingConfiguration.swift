/// Where traces of requests go, and of how many.
struct TracingConfiguration: Equatable, Sendable {
    /// Takes OTLP by HTTP; without a path at `/v1/traces`.
    var endpoint: String
    /// Of the requests that belong to no trace yet.
    var ratio = 0.01
    /// Lines `Name: value`, sent with what is exported: keys of the service that takes it.
    var headersFile: String?
    /// The root that its certificate must lead to; nil: the system's.
    var caFile: String?
    /// Whether the names of users are in traces.
    var users = false

    /// With its path.
    var url: String {
        guard let address = WebAddress(endpoint), address.path.isEmpty || address.path == "/" else { return endpoint }
        return endpoint + (address.path.isEmpty ? "/v1/traces" : "v1/traces")
    }
}

extension TracingConfiguration: ConfigurationSection {
    static var initial: Self { Self(endpoint: "") }
    static let comment = "Where traces of requests go (OTLP): docs/monitoring.md."

    mutating func visit(_ table: SettingsTable) {
        table.text("endpoint", &endpoint) { $0.webAddress() }
        table.number("ratio", &ratio, in: 0...1)
        table.file("headersFile", &headersFile)
        table.file("caFile", &caFile)
        table.boolean("users", &users)
    }
}
