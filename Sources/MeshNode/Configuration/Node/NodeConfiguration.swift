import API
import Gossip
import Routing

/// What `meshnode serve --config node.json5` runs: one node of a site. docs/reference/configuration.md is its reference.
struct NodeConfiguration: Equatable, Sendable {
    /// The most models and event loops one node may have.
    static let modelsAllowed = 256
    static let loopsAllowed = 256

    var federation: String
    var site: String
    var node: String
    var listen: ListenConfiguration
    var advertise = AdvertiseConfiguration()
    /// The API port's own certificate. nil: plain HTTP, on loopback or behind `trustedProxies` only.
    var tls: CertificateConfiguration?
    /// Proxies whose `X-Forwarded-For` counts.
    var trustedProxies: [AddressRange] = []
    var trust: TrustConfiguration
    /// Nodes to join by: mesh addresses.
    var seeds: [HostAndPort] = []
    /// What connections outwards go through; nil: nothing.
    var proxy: ProxyConfiguration?
    /// Who carries calls to this node, where it takes none; nil: it is called at its own address.
    var outbound: OutboundConfiguration?
    /// What this node carries for others; nil: nothing.
    var carrier: CarrierConfiguration?
    /// Where the node keeps what must survive a restart; an absolute path.
    var stateDirectory: String
    var tokens: [TokenConfiguration] = []
    var authentication = AuthenticationConfiguration()
    var access = AccessConfiguration()
    /// Classes of data, and where users' data may go.
    var data = DataPolicy.none
    /// Other federations that this node is linked with.
    var links: [LinkConfiguration] = []
    var keys = KeyConfiguration()
    /// What requests are booked to.
    var projects: [Project] = []
    /// How much may be whose.
    var quotas: [QuotaRule] = []
    /// What FIRST's users call sites beside their own names.
    var clusters = ClusterNames()
    /// Whose pages may call from a browser.
    var cors = CrossOriginPolicy()
    /// Event loops; 0 is one a core.
    var loops = 0
    var limits = LimitConfiguration()
    /// The protocol's settings, its budgets among them, by the names that scenarios have for them too.
    var gossip = Gossip.Settings()
    /// How sites are chosen.
    var routing = RoutingPolicies()
    var timeouts = TimeoutConfiguration()
    var health = HealthConfiguration()
    var log = LogConfiguration()
    /// Where traces of requests go; nil: nowhere.
    var tracing: TracingConfiguration?
    var fips = FIPSRequirement.off
    var audit = AuditConfiguration()
    var receipts = ReceiptConfiguration()
    var accounts = AccountConfiguration()
    var responses = ResponseConfiguration()
    var batches = BatchConfiguration()
    var idempotency = IdempotencySettings()
    /// Needed by models with the backend `globusCompute`.
    var globusCompute: GlobusComputeConfiguration?
    var models: [ModelConfiguration] = []
}

extension NodeConfiguration: ConfigurationSection {
    static var initial: Self {
        Self(
            federation: "", site: "", node: "", listen: ListenConfiguration(api: .loopback, mesh: .loopback),
            trust: .initial, stateDirectory: "")
    }

    mutating func visit(_ table: SettingsTable) {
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
        CarrierConfiguration.visit(&carrier, table)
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
            fields["carrier"].fail("stands beside carriers; allowed: one of the two, since a carrier must take calls")
        }
        for model in models { model.data.check(data, model: model.id, path: model.path, by: fields["models"]) }
    }
}

extension NodeConfiguration {
    /// Reads a node's configuration.
    /// - Parameters:
    ///   - path: the file; relative paths in it begin at its directory.
    ///   - validatingFiles: whether the files that it names must exist and be readable (`meshnode check`).
    /// - Throws: everything wrong with the file.
    static func load(path: String, validatingFiles: Bool = false) throws(ConfigurationErrors) -> NodeConfiguration {
        try Decoding.decode(path: path, validatingFiles: validatingFiles, decode)
    }

    /// As `load`, with the absolute paths of all files that the configuration names.
    static func loadWithFiles(path: String) throws(ConfigurationErrors) -> (node: NodeConfiguration, files: [String]) {
        try Decoding.decode(path: path, validatingFiles: false) { fields in
            let node = decode(fields)
            return (node, fields.cursor.decoding.files)
        }
    }

    /// The configuration as a commented file. Reading it gives an equal value. Holds no secret: keys are named, not shown.
    func render() -> String {
        var out = ConfigurationWriter()
        out.comment("One node of a MeshNode federation. docs/reference/configuration.md explains every field.")
        out.object(nil) { out in out.settings(of: self) { $0.visit($1) } }
        return out.text
    }
}
