/// How this site reaches Globus Compute, for all of its models with the backend `globusCompute`.
struct GlobusComputeConfiguration: Equatable, Sendable {
    /// The confidential client whose tasks these are: its identity must be mapped at, or own, the endpoints.
    var clientID: String
    /// Where its secret is; exactly one of the two.
    var secretFile: String?
    var secretEnvironment: String?
    var services = GlobusServicesConfiguration()
    /// Requests of this client in any ten seconds: submissions, polls and status together (the service's limit is 20).
    var requestsPerTenSeconds = 20
    /// How long an endpoint's status is good for: each look is a request of the budget.
    var statusSeconds = 60.0
    /// Where functions reach this node's API port, where that is not `advertise.api`.
    var callbackURL: String?
    /// The roots that our function checks this node's certificate against; nil: its system's.
    var callbackCAFile: String?
    /// The proxy between the compute nodes and this node.
    var callbackProxy: String?
    /// Where the secret is that FIRST's functions prove themselves by (`INTERNAL_STREAMING_SECRET` beside them).
    var internalSecretFile: String?
    var internalSecretEnvironment: String?
    /// Endpoints of other sites to which this node may submit while their nodes are away, as those sites offer.
    var direct: [DirectPeer] = []

    /// A site, and the endpoints that are known to be its own: an offer of any other is not believed.
    struct DirectPeer: Equatable, Sendable {
        var site: String
        var endpoints: [String]
    }
}

extension GlobusComputeConfiguration: ConfigurationSection {
    static var initial: Self { Self(clientID: "") }
    static let comment = "How this site reaches Globus Compute."

    mutating func visit(_ table: SettingsTable) {
        table.text("clientId", &clientID) { $0.uuid() }
        table.file("secretFile", &secretFile)
        table.text("secretEnvironment", &secretEnvironment) { $0.environmentVariable() }
        table.section("services", &services)
        table.integer("requestsPerTenSeconds", &requestsPerTenSeconds, in: 1...1000)
        table.seconds("statusSeconds", &statusSeconds, in: 1...3600)
        table.text("callbackURL", &callbackURL) { $0.webAddress(allowsPath: false) }
        table.file("callbackCAFile", &callbackCAFile)
        table.text("callbackProxy", &callbackProxy) { $0.webAddress(schemes: ["http"], allowsPath: false) }
        table.file("internalSecretFile", &internalSecretFile)
        table.text("internalSecretEnvironment", &internalSecretEnvironment) { $0.environmentVariable() }
        table.objects("direct", &direct, initial: DirectPeer(site: "", endpoints: []), atMost: 64) { peer, table in
            table.text("site", &peer.site) { $0.label() }
            table.list("endpoints", &peer.endpoints, atLeast: 1, atMost: 256) { $0.uuid() }
        }
        guard let fields = table.reading else { return }
        Self.oneOf(fields, "secretFile", "secretEnvironment", isNeeded: true)
        Self.oneOf(fields, "internalSecretFile", "internalSecretEnvironment", isNeeded: false)
    }

    /// Two ways of giving one secret.
    static func oneOf(_ fields: ConfigurationFields, _ first: String, _ second: String, isNeeded: Bool) {
        switch (fields[first].isPresent, fields[second].isPresent) {
        case (true, true): fields[second].fail("stands beside \(first); allowed: one of the two")
        case (false, false) where isNeeded:
            fields[first].fail("is missing; allowed: \(first), a file, or \(second), a variable's name")
        default: break
        }
    }
}

/// Where Globus' services are, where they are not the hosted ones, and how they are reached.
struct GlobusServicesConfiguration: Equatable, Sendable {
    var auth: String?
    var groups: String?
    var compute: String?
    /// Roots for these services' certificates instead of the system's.
    var caFile: String?
    /// `http://host:port` of a proxy for calls outwards, and the hosts that need none.
    var proxy: String?
    var noProxy: [String] = []
}

extension GlobusServicesConfiguration: ConfigurationSection {
    static var initial: Self { Self() }

    mutating func visit(_ table: SettingsTable) {
        table.text("auth", &auth) { $0.webAddress(allowsPath: false) }
        table.text("groups", &groups) { $0.webAddress(allowsPath: false) }
        table.text("compute", &compute) { $0.webAddress(allowsPath: false) }
        table.file("caFile", &caFile)
        table.text("proxy", &proxy) { $0.webAddress(schemes: ["http"], allowsPath: false) }
        table.list("noProxy", &noProxy, atMost: 64) {
            $0.string(length: 1...253, allowed: "a host or domain", where: Names.isVisible)
        }
    }
}
