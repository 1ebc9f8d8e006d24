import API
import Gossip
import Routing

/// The configuration of one node of a site, for `meshnode serve --config node.json5`. See docs/reference/configuration.md.
package struct NodeConfiguration: Equatable, Sendable {
    /// Maximum number of models and of event loops per node.
    package static let modelsAllowed = 256
    package static let loopsAllowed = 256

    package var federation: String
    package var site: String
    package var node: String
    package var listen: ListenConfiguration
    package var advertise = AdvertiseConfiguration()
    /// The API port's own certificate. If nil, the port serves plain HTTP, on loopback or behind `trustedProxies` only.
    package var tls: CertificateConfiguration?
    /// Proxies whose `X-Forwarded-For` is trusted.
    package var trustedProxies: [AddressRange] = []
    package var trust: TrustConfiguration
    /// The mesh addresses of the nodes to join through.
    package var seeds: [HostAndPort] = []
    /// The proxy for outbound connections, if any.
    package var proxy: ProxyConfiguration?
    /// This node's relays, if it accepts no inbound connections; nil if it is reachable at its own address.
    package var outbound: OutboundConfiguration?
    /// Settings for relaying to other nodes; nil disables relaying.
    package var carrier: RelayConfiguration?
    /// The absolute path of the directory for state that must survive a restart.
    package var stateDirectory: String
    package var tokens: [TokenConfiguration] = []
    package var authentication = AuthenticationConfiguration()
    package var access = AccessConfiguration()
    /// The data classes, and where users' data may be sent.
    package var data = DataPolicy.none
    /// Other federations that this node is linked with.
    package var links: [LinkConfiguration] = []
    package var keys = KeyConfiguration()
    /// The projects that requests are charged to.
    package var projects: [Project] = []
    /// Usage limits.
    package var quotas: [QuotaRule] = []
    /// Site aliases for FIRST's users.
    package var clusters = ClusterNames()
    /// The origins that may call from a browser.
    package var cors = CrossOriginPolicy()
    /// The number of event loops; 0 for one per core.
    package var loops = 0
    package var limits = LimitConfiguration()
    /// The gossip protocol's settings and budgets, under the same names as in scenarios.
    package var gossip = Gossip.Settings()
    /// How sites are chosen.
    package var routing = RoutingPolicies()
    package var timeouts = TimeoutConfiguration()
    package var health = HealthConfiguration()
    package var log = LogConfiguration()
    /// The export of request traces; nil disables tracing.
    package var tracing: TracingConfiguration?
    package var fips = FIPSRequirement.off
    package var audit = AuditConfiguration()
    package var receipts = ReceiptConfiguration()
    package var accounts = AccountConfiguration()
    package var responses = ResponseConfiguration()
    package var batches = BatchConfiguration()
    package var idempotency = IdempotencySettings()
    /// The Globus Compute settings, required by models with the backend `globusCompute`.
    package var globusCompute: GlobusComputeConfiguration?
    package var models: [ModelConfiguration] = []
}

extension NodeConfiguration: ConfigurationSection {
    package static var initial: Self {
        Self(
            federation: "", site: "", node: "", listen: ListenConfiguration(api: .loopback, mesh: .loopback),
            trust: .initial, stateDirectory: "")
    }

    package mutating func visit(_ table: SettingsTable) {
        table.order(
            first: [
                "federation", "site", "node", "listen", "advertise", "tls", "trustedProxies", "trust", "seeds", "proxy",
                "carriers", "parkedPerCarrier", "carrier", "stateDirectory", "tokens", "authentication", "access", "data",
                "links", "keys",
            ], last: ["globusCompute", "models"])
        table.comment("The API port's own certificate.").section("tls", &tls)
        table.list("trustedProxies", &trustedProxies, atMost: 64) { $0.addressRange() }
        table.section("advertise", &advertise)
        table.section("globusCompute", &globusCompute)
        ModelConfiguration.visit(&models, table)
        OutboundConfiguration.visit(&outbound, table)
        RelayConfiguration.visit(&carrier, table)
        table.section("data", &data)
        if let fields = table.reading { checkAcrossSections(fields) }
        Project.visit(&projects, table)
        table.text("federation", &federation) { $0.federation() }
        table.text("site", &site) { $0.label() }
        table.text("node", &node) { $0.label() }
        table.comment("Where it listens: clients at api, other nodes at mesh. Port 0 lets the kernel choose.")
            .object("listen", .required) {
                listen.visit($0, isProtected: tls != nil || !trustedProxies.isEmpty, advertise: advertise)
            }
        table.comment("The federation's root, and this node's certificate and key.")
            .object("trust", .required) { trust.visit($0) }
        table.comment("Mesh addresses of nodes to join by.").written(if: true)
            .list("seeds", &seeds, atMost: 64) { $0.hostAndPort() }
        table.section("proxy", &proxy)
        table.text("stateDirectory", &stateDirectory) { $0.directory() }
        TokenConfiguration.visit(&tokens, table)
        table.section("authentication", &authentication)
        table.section("access", &access)
        LinkConfiguration.visit(&links, table, own: table.reading?["federation"])
        table.section("keys", &keys)
        QuotaRule.visit(&quotas, table, projects: projects)
        table.section("clusters", &clusters)
        table.section("cors", &cors)
        table.comment("Event loops; 0 is one a core.").integer("loops", &loops, in: 0...Self.loopsAllowed)
        table.written(if: true).section("limits", &limits)
        Settings.visitOfNode(&gossip, table)
        table.section("routing", &routing)
        table.written(if: true).section("timeouts", &timeouts)
        table.written(if: true).section("health", &health)
        table.written(if: true).section("log", &log)
        table.section("tracing", &tracing)
        table.comment("All cryptography from OpenSSL's FIPS provider; without it the node does not start.")
            .written(if: fips != .off).choice("fips", &fips)
        table.section("audit", &audit)
        table.section("receipts", &receipts)
        table.section("accounts", &accounts)
        table.section("responses", &responses)
        table.section("batches", &batches)
        table.section("idempotency", &idempotency)
    }

    private func checkAcrossSections(_ fields: ConfigurationFields) {
        if globusCompute == nil, models.contains(where: \.isBehindGlobus) {
            fields["globusCompute"].fail(
                "is missing, and a model has the backend globusCompute; allowed: globusCompute: { clientId: …, secretFile: … }"
            )
        }
        if carrier != nil, outbound != nil {
            fields["carrier"].fail(
                "conflicts with carriers; allowed: one of the two, since a carrier must accept connections")
        }
        for model in models { model.data.check(data, model: model.id, path: model.path, by: fields["models"]) }
    }
}

extension NodeConfiguration {
    /// Reads a node's configuration.
    /// - Parameters:
    ///   - path: the file. Relative paths in it are resolved against its directory.
    ///   - validatingFiles: whether the files that it references must exist and be readable (`meshnode check`).
    /// - Throws: all errors in the file.
    package static func load(path: String, validatingFiles: Bool = false) throws(ConfigurationErrors) -> NodeConfiguration {
        try Decoding.decode(path: path, validatingFiles: validatingFiles, decode)
    }

    /// Like `load`, but also returns the absolute paths of all files that the configuration references.
    package static func loadWithFiles(path: String) throws(ConfigurationErrors) -> (node: NodeConfiguration, files: [String])
    {
        try Decoding.decode(path: path, validatingFiles: false) { fields in
            let node = decode(fields)
            return (node, fields.cursor.decoding.files)
        }
    }

    /// Renders the configuration as a commented file that decodes to an equal value. It contains no secrets, only references to them.
    package func render() -> String {
        var out = ConfigurationWriter()
        out.comment("One node of a MeshNode federation. docs/reference/configuration.md explains every field.")
        out.object(nil) { out in out.settings(of: self) { $0.visit($1) } }
        return out.text
    }

    /// Warnings about settings that are accepted only for backward compatibility, each with the field and the fix.
    package var warnings: [String] {
        models.enumerated().compactMap { index, model in
            guard case .globusCompute(let globus) = model.backend, let batch = globus.batch, batch.directories.isEmpty else {
                return nil
            }
            let effect =
                batch.style == .first
                ? "no batch runs, since FIRST's function would read and write any user's files"
                : "batches read and write wherever the endpoint's user can, as long as everyone who can read the results can also read the requests"
            return """
                models[\(index)].backend.batch.directories is missing (model \(model.id)): \(effect). Name the directories that batches \
                may use, such as directories: ["/data/batches/{username}"]
                """
        }
    }
}
