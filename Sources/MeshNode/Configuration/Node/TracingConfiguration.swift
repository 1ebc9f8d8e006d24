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

extension TracingConfiguration {
    static func decode(_ cursor: ConfigurationCursor) -> TracingConfiguration {
        cursor.object { fields in
            TracingConfiguration(
                endpoint: fields["endpoint"].webAddress(), ratio: fields["ratio"].number(in: 0...1, default: 0.01),
                headersFile: fields["headersFile"].optional { $0.file() }, caFile: fields["caFile"].optional { $0.file() },
                users: fields["users"].boolean(default: false))
        }
    }

    func render(_ out: inout ConfigurationWriter) {
        out.comment("Where traces of requests go (OTLP): docs/monitoring.md.")
        out.object("tracing") { out in
            out.field("endpoint", .text(endpoint))
            out.field("ratio", .number(ratio))
            out.field("headersFile", headersFile.map { .text($0) })
            out.field("caFile", caFile.map { .text($0) })
            out.field("users", .boolean(users))
        }
    }
}
