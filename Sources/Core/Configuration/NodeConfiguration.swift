import Base
import Gossip
import Selection
import Transport

/// The configuration of one node of a site, for `meshnode serve --config node.json5`. See docs/reference/configuration.md.
package struct NodeConfiguration: Equatable, Sendable {
    /// Maximum number of models and of event loops per node.
    package static let maxModels = 1024
    package static let maxLoops = 256
    /// The context lengths that a model may declare.
    package static let contextTokensRange = 1...100_000_000

    package var federation: String
    package var site: String
    package var node: String
    /// The oldest first.
    package var formerNames: [FullNodeName] = []
    package var listen: ListenConfiguration
    package var advertise = AdvertiseConfiguration()
    /// The API port's own certificate. If nil, the port serves plain HTTP, on loopback or behind `trustedProxies` only.
    package var tls: TLSConfiguration?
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
    /// The site's nodes that have the same secret are replicas.
    package var siteSecretFile: String?
    package var access = AccessConfiguration()
    /// The data classes, and where users' data may be sent.
    package var data = DataPolicy.none
    /// Other federations that this node is linked with.
    package var links: [LinkConfiguration] = []
    /// The projects that requests are charged to.
    package var projects: [Project] = []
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
    package var routing = RoutingSettings.initial
    package var modelGroups = ModelGroups()
    package var timeouts = TimeoutConfiguration()
    package var log = LogConfiguration()
    package var fips = FIPSRequirement.off
    package var audit = AuditConfiguration()
    package var responses = ResponseConfiguration()
    package var idempotency = IdempotencySettings()
    /// The settings that are declared by capabilities.
    package var capabilities = CapabilitySettingsList()
}

extension NodeConfiguration {
    /// The defaults, and placeholders for required settings.
    package static func initial(with capabilities: [any CapabilitySettings]) -> Self {
        Self(
            federation: "", site: "", node: "", listen: ListenConfiguration(api: .loopback, mesh: .loopback),
            trust: .initial, stateDirectory: "", capabilities: CapabilitySettingsList(all: capabilities))
    }

    /// Reads the settings of the core and of the given capabilities.
    package static func decode(_ fields: ConfigurationFields, with capabilities: [any CapabilitySettings]) -> Self {
        SettingsTable.read(initial(with: capabilities), from: fields) { $0.visit($1) }
    }

    private mutating func visit(_ table: SettingsTable) {
        table.order(
            first: [
                "federation", "site", "node", "formerly", "listen", "advertise", "tls", "trustedProxies", "trust", "seeds",
                "proxy",
                "carriers", "parkedPerCarrier", "carrier", "stateDirectory", "siteSecretFile", "tokens", "authentication",
                "access", "data",
                "links", "keys",
            ])
        table.comment("The API port's own certificate.").section("tls", &tls)
        table.list("trustedProxies", &trustedProxies, atMost: 64) { $0.addressRange() }
        table.section("advertise", &advertise)
        OutboundConfiguration.visit(&outbound, table)
        RelayConfiguration.visit(&carrier, table)
        table.section("data", &data)
        if carrier != nil, outbound != nil {
            table.reading?["carrier"].fail(
                "conflicts with carriers; allowed: one of the two, since a carrier must accept connections")
        }
        Project.visit(&projects, table)
        table.text("federation", &federation) { $0.federation() }
        table.text("site", &site) { $0.label() }
        table.text("node", &node) { $0.label() }
        FullNodeName.visit(former: &formerNames, table)
        table.comment("Where the node listens: clients at api, other nodes at mesh. Port 0 lets the kernel choose.")
            .object("listen", .required) {
                listen.visit($0, isProtected: tls != nil || !trustedProxies.isEmpty, advertise: advertise)
            }
        table.comment("The federation's root, and this node's certificate and key.")
            .object("trust", .required) { trust.visit($0) }
        table.comment("Mesh addresses of nodes through which this node finds the mesh.").written(if: true)
            .list("seeds", &seeds, atMost: 64) { $0.hostAndPort() }
        table.section("proxy", &proxy)
        table.text("stateDirectory", &stateDirectory) { $0.directory() }
        table.file("siteSecretFile", &siteSecretFile)
        table.section("access", &access)
        LinkConfiguration.visit(&links, table, own: table.reading?["federation"])
        table.section("clusters", &clusters)
        table.section("cors", &cors)
        table.comment("The number of event loops; 0 means one per core.").integer("loops", &loops, in: 0...Self.maxLoops)
        table.written(if: true).section("limits", &limits)
        Settings.visitNodeSettings(&gossip, table)
        table.section("routing", &routing)
        table.section("modelGroups", &modelGroups)
        if let fields = table.reading { modelGroups.check(against: routing.policies.aliases.keys.sorted(), by: fields) }
        table.written(if: true).section("timeouts", &timeouts)
        table.written(if: true).section("log", &log)
        table.comment("All cryptography from OpenSSL's FIPS provider; without it the node does not start.")
            .written(if: fips != .off).choice("fips", &fips)
        table.section("audit", &audit)
        table.section("responses", &responses)
        table.section("idempotency", &idempotency)
        let core = self
        for index in capabilities.all.indices { capabilities.all[index].visit(table, node: core) }
    }
}

extension NodeConfiguration {
    /// Reads the core's settings from a node's file, and ignores all others.
    package static func loadCore(path: String) throws(ConfigurationErrors) -> Self {
        try Decoding.decode(path: path, validatingFiles: false) { fields in
            defer { fields.ignoreUnknown() }
            return decode(fields, with: [])
        }
    }

    package var warnings: [String] { accessWarnings + capabilities.all.flatMap(\.warnings) }

    /// Renders the configuration as a commented file that decodes to an equal value. It contains no secrets, only references to them.
    package func render() -> String {
        var out = ConfigurationWriter()
        out.comment("One node of a MeshNode federation. For every field, see \(ManualPage.configuration).")
        out.object(nil) { out in out.settings(of: self) { $0.visit($1) } }
        return out.text
    }
}
