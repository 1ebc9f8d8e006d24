import APITypes
import AccessSettings
import BackendsSettings
import Base
import BatchesSettings
import CommandLine
import Configuration
import Glibc
import Gossip
import Membership
import NodeFolder
import OperatingSystem
import QuotasSettings
import Transport
import Trust
import UsageSettings

/// The files that `up` writes before it starts anything: the federation's authority, and for each node a directory with its certificate, key and
/// configuration.
struct FederationFiles {
    struct PlannedNode {
        let id: NodeID
        let directory: String
        let apiPort: Int
        let meshPort: Int
        var api: String { "http://127.0.0.1:\(apiPort)" }
        var mesh: String { "https://127.0.0.1:\(meshPort)" }
        var meshAddress: HostAndPort { HostAndPort(host: "127.0.0.1", port: meshPort) }
    }

    /// The tokens of one `up` run, valid at every node.
    struct Tokens {
        let user: String
        let viewer: String
        let operate: String

        var configured: [TokenConfiguration] {
            let all: [(TokenRole, String)] = [(.user, user), (.viewer, viewer), (.operator, operate)]
            return all.map { role, token in
                TokenConfiguration(name: role.rawValue, role: role, sha256: Digest.hex(Digest.sha256(Array(token.utf8))))
            }
        }
    }

    private static let authorityDays = 365

    let topology: Topology
    let directory: String
    let tokens: Tokens
    let nodes: [PlannedNode]
    /// The configuration of the Globus emulation, or nil if no model needs it.
    let globus: EmulatedGlobus?
    var authorityFile: String { directory + "/ca.pem" }

    init(_ topology: Topology, directory: String) throws(CommandFailure) {
        self.topology = topology
        self.directory = directory
        tokens = Tokens(
            user: topology.tokens?.user ?? TokenStrength.draw(), viewer: topology.tokens?.viewer ?? TokenStrength.draw(),
            operate: topology.tokens?.operator ?? TokenStrength.draw())
        var planned: [PlannedNode] = []
        for site in topology.sites {
            for node in site.nodes {
                planned.append(
                    PlannedNode(
                        id: NodeID(site: site.site, node: node.node), directory: "\(directory)/\(site.site)-\(node.node)",
                        apiPort: try Self.port(node.apiPort), meshPort: try Self.port(node.meshPort)))
            }
        }
        nodes = planned
        globus = try EmulatedGlobus(topology)
        try orFail {
            try SecretFile.makeDirectory(directory)
            let authority = try Self.authority(topology.federation, directory)
            for node in planned { try Self.issue(node, topology.federation, authority) }
            try Self.admit(topology, planned, by: authority)
        }
    }

    /// Reuses the authority of an earlier `up` in the same directory if it belongs to this federation, or creates one.
    private static func authority(_ federation: String, _ directory: String) throws -> FederationAuthority {
        if access(directory + "/federation.json", F_OK) == 0 {
            let existing = try FederationAuthority.load(directory: directory)
            if existing.federation == federation { return existing }
            throw CommandFailure(
                exitCode: 1,
                message:
                    "\(directory) holds the federation \(existing.federation); give another --state folder for \(federation)"
            )
        }
        let created = try FederationAuthority.create(federation: federation, directory: directory, validDays: authorityDays)
        // Also write the root as `ca.pem`: some tools used with a local federation cannot follow a chain sent by the server.
        try created.root.write(pemFile: directory + "/ca.pem")
        return created
    }

    /// The first node is the registration authority, and uses the federation's own issuer files.
    private func issuer(of node: PlannedNode) -> CertificateConfiguration? {
        guard node.id == nodes.first?.id else { return nil }
        return CertificateConfiguration(
            certificateFile: directory + "/issuer.pem", keyFile: directory + "/issuer.key")
    }

    private static func issue(_ node: PlannedNode, _ federation: String, _ authority: FederationAuthority) throws {
        try SecretFile.makeDirectory(node.directory)
        let key = try PrivateKey.generate()
        let certificate = try authority.issue(
            id: try SPIFFEID(federation: federation, site: node.id.site, node: node.id.node), key: key,
            dnsNames: ["localhost"],
            addresses: ["127.0.0.1"], validSeconds: Issuer.validSeconds)
        try key.write(pemFile: node.directory + "/node.key")
        try certificate.write(pemFile: node.directory + "/node.pem", issuers: authority.issuer.chain)
        // Each node has its own copy, which it rewrites when the roots change.
        try authority.root.write(pemFile: node.directory + "/ca.pem")
    }

    /// Returns `requested`, or a free port if that is 0.
    private static func port(_ requested: Int) throws(CommandFailure) -> Int {
        if requested != 0 { return requested }
        guard let port = freePort() else {
            throw CommandFailure(exitCode: 1, message: "no free port: \(String(cString: strerror(errno)))")
        }
        return port
    }

    /// Writes the configuration of one node.
    ///
    /// - Parameters:
    ///   - servers: the URLs of its simulated servers, by model.
    ///   - globusURL: where the Globus emulation is; nil without one.
    func writeConfiguration(
        of node: PlannedNode, servers: [String: String], globusURL: String?
    ) throws(CommandFailure) -> String {
        guard let site = topology.sites.first(where: { $0.site == node.id.site }) else {
            throw CommandFailure(exitCode: 1, message: "no site \(node.id.site)")
        }
        let models = site.models.map { model in
            let backend: BackendConfiguration
            switch model.backend {
            case .external(let external): backend = external
            case .simulated: backend = .simulated(url: servers[model.id] ?? "")
            case .emulatedGlobus(let emulated):
                var globus = emulated.backend
                globus.endpoint = EmulatedGlobus.endpoint(topology.federation, site.site, model.id)
                let url: String? = if case .url(let url) = emulated.server { url } else { servers[model.id] }
                if emulated.function == nil {
                    globus.serverURL = url
                } else {
                    globus.function = EmulatedGlobus.function(topology.federation, site.site, model.id)
                    globus.apiPort = url.flatMap { WebAddress($0)?.port }
                }
                if emulated.batchFunctionFile != nil {
                    globus.batch?.function = EmulatedGlobus.batchFunction(topology.federation, site.site, model.id)
                }
                backend = .globusCompute(globus)
            case .emulatedJobs(let server):
                var job = JobBackend.initial
                job.endpoint = JobEndpoint(id: EmulatedGlobus.endpoint(topology.federation, site.site, model.id))
                job.slots = server.slots
                backend = .job(job)
            }
            var created = ModelConfiguration.model(model.id, on: backend)
            (created.aliases, created.description, created.retirement) = (model.aliases, model.description, model.retirement)
            (created.policy, created.access, created.data) = (model.policy, model.access, model.data)
            (created.admission, created.start, created.adapters) = (model.admission, model.start, model.adapters)
            (created.promptCache, created.servers) = (model.promptCache, model.servers)
            return created
        }
        var configuration = NodeConfiguration.initial
        (configuration.federation, configuration.site, configuration.node) = (
            topology.federation, node.id.site, node.id.node
        )
        configuration.listen = ListenConfiguration(
            api: ListenAddress(address: "127.0.0.1", port: node.apiPort),
            mesh: ListenAddress(address: "127.0.0.1", port: node.meshPort))
        configuration.trust.caFile = node.directory + "/ca.pem"
        configuration.trust.certificateFile = node.directory + "/node.pem"
        configuration.trust.keyFile = node.directory + "/node.key"
        configuration.trust.issuer = issuer(of: node)
        configuration.seeds = nodes.filter { $0.id != node.id && !isOutbound($0.id.site) }.prefix(8).map(\.meshAddress)
        (configuration.outbound, configuration.carrier) = (outbound(site), isRelay(node.id) ? .initial : nil)
        (configuration.stateDirectory, configuration.tokens) = (node.directory, tokens.configured)
        configuration.authentication = site.authentication ?? topology.authentication
        (configuration.access, configuration.data) = (site.access ?? topology.access, site.data ?? topology.data)
        (configuration.links, configuration.keys) = (site.links, site.keys ?? topology.keys)
        (configuration.projects, configuration.quotas) = (topology.projects, topology.quotas)
        (configuration.clusters, configuration.cors, configuration.loops) = (
            topology.clusters, topology.cors, topology.loops
        )
        (configuration.limits, configuration.routing) = (topology.limits, topology.routing)
        (configuration.timeouts, configuration.health) = (topology.timing.timeouts, topology.timing.health)
        configuration.gossip.periodSeconds *= Double(gossipSlowdown)
        configuration.gossip.probeTimeoutSeconds *= Double(gossipSlowdown)
        (configuration.log, configuration.tracing) = (topology.log, topology.tracing)
        (configuration.receipts, configuration.accounts) = (topology.receipts, topology.accounts)
        (configuration.responses, configuration.batches) = (topology.responses, topology.batches)
        configuration.fips = FIPS.isOn ? .required : .off
        (configuration.globusCompute, configuration.models) = (try globusCompute(of: node, globusURL), models)
        let path = node.directory + "/node.json5"
        try orFail { try SecretFile.write(path, Array(configuration.render().utf8)) }
        return path
    }

    /// A site's client configuration for the emulation, with its secret in a separate file.
    private func globusCompute(
        of node: PlannedNode, _ globusURL: String?
    ) throws(CommandFailure) -> GlobusComputeConfiguration? {
        guard let globusURL, let globus, let client = globus.client(of: node.id.site) else { return nil }
        let secretFile = node.directory + "/globus.secret"
        let internalFile = node.directory + "/internal.secret"
        try orFail {
            try SecretFile.write(secretFile, Array(client.secret.utf8))
            try SecretFile.write(internalFile, Array(globus.internalSecret.utf8))
        }
        // Functions registered with an earlier emulation no longer exist.
        unlink(FunctionStore(stateDirectory: node.directory).path)
        var configuration = GlobusComputeConfiguration.initial
        (configuration.clientID, configuration.secretFile) = (client.id, secretFile)
        configuration.internalSecretFile = internalFile
        configuration.direct = directPeers(of: node.id.site)
        (configuration.services.auth, configuration.services.groups, configuration.services.compute) = (
            globusURL, globusURL, globusURL
        )
        return configuration
    }

    /// The endpoints that other sites of the topology offer to this site.
    private func directPeers(of site: String) -> [GlobusComputeConfiguration.DirectPeer] {
        topology.sites.filter { $0.site != site }.compactMap { other in
            let endpoints = other.models.compactMap { model -> String? in
                guard case .emulatedGlobus(let emulated) = model.backend, let direct = emulated.backend.direct,
                    direct.entrySites.contains(site)
                else { return nil }
                return EmulatedGlobus.endpoint(topology.federation, other.site, model.id)
            }
            return endpoints.isEmpty ? nil : GlobusComputeConfiguration.DirectPeer(site: other.site, endpoints: endpoints)
        }
    }

    /// By how much gossip is slowed down. Nodes that wait for a core would otherwise suspect each other, and spend what is left on that.
    var gossipSlowdown: Int { min(max(nodes.count / (4 * max(sysconf(Int32(_SC_NPROCESSORS_ONLN)), 1)), 1), 16) }

    /// The JSON that `up --ready-file` writes once all nodes are ready: their addresses and processes, tokens, and the authority.
    func readyText(pids: [NodeID: pid_t]) -> String {
        var entries: [String] = []
        for node in nodes {
            entries.append(
                #"{"site":"\#(node.id.site)","node":"\#(node.id.node)","api":"\#(node.api)","mesh":"\#(node.mesh)","#
                    + #""pid":\#(pids[node.id] ?? 0),"state":"\#(jsonEscaped(node.directory))"}"#)
        }
        return #"{"federation":"\#(topology.federation)","nodes":[\#(entries.joined(separator: ","))],"#
            + #""tokens":{"user":"\#(jsonEscaped(tokens.user))","viewer":"\#(jsonEscaped(tokens.viewer))","operator":"\#(jsonEscaped(tokens.operate))"},"#
            + #""ca":"\#(jsonEscaped(authorityFile))"}"# + "\n"
    }
}

extension FederationFiles {
    /// Writes each site's admission, with its domains from the topology, to every node's statement store. Statements left by an earlier `up` in
    /// the same directory are kept, so a restart does not undo a revocation.
    static func admit(_ topology: Topology, _ nodes: [PlannedNode], by authority: FederationAuthority) throws {
        let now = FederationAuthority.currentSeconds()
        let log = Logger(level: .warning, json: false, source: "up")
        let stores = nodes.map { StatementStore(directory: $0.directory, log: log) }
        let ledgers = stores.map { store in
            let ledger = TrustLedger(federation: topology.federation, roots: [authority.root])
            store.load(into: ledger, now: now)
            return ledger
        }
        for site in topology.sites {
            let admission = Admission(site: site.site, domains: site.vouches, nodes: site.nodes.count)
            if ledgers.allSatisfy({ $0.admission(of: site.site) == admission }) { continue }
            let previous = ledgers.flatMap(\.held).map(\.statement.serial).max() ?? 0
            // All nodes get the same token, because signing a statement twice would yield two statements.
            let token = try authority.issuer.sign(.admission(admission), now: now, previous: previous)
            for ledger in ledgers { _ = try ledger.take(token, now: now) }
        }
        for (store, ledger) in zip(stores, ledgers) { store.save(ledger) }
    }

    func isOutbound(_ site: String) -> Bool { topology.sites.contains { $0.site == site && $0.outboundOnly } }

    /// The relay configuration for a site whose nodes accept no inbound connections.
    func outbound(_ site: Topology.Site) -> OutboundConfiguration? {
        let relays = topology.relays(of: site)
        guard !relays.isEmpty else { return nil }
        return OutboundConfiguration(carriers: nodes.filter { relays.contains($0.id) }.map(\.meshAddress))
    }

    /// Whether a node is a relay for others.
    func isRelay(_ id: NodeID) -> Bool { topology.sites.contains { topology.relays(of: $0).contains(id) } }
}

/// Ports below Linux's ephemeral range (`ip_local_port_range` starts at 32768), so that a port that is free now is not taken by chance before it
/// is bound.
private let nonEphemeralPorts = 20_000..<32_000
private let maximumPortAttempts = 256

/// Returns a free loopback TCP port, reserved for a minute. Its user has yet to bind it, while others, including other `meshnode up` processes,
/// are looking for ports too.
func freePort() -> Int? {
    for _ in 0..<maximumPortAttempts {
        if let port = reserve(Int.random(in: nonEphemeralPorts)) { return port }
    }
    return reserve(0)
}

/// Returns the port if it could be bound; 0 lets the kernel choose.
///
/// This opens a connection to the port and closes it at once, which leaves it in TIME_WAIT for 60 s. The kernel then refuses the port to a plain
/// bind like this one, but grants it to servers, which set SO_REUSEADDR or SO_REUSEPORT.
private func reserve(_ port: Int) -> Int? {
    let listener = socket(AF_INET, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
    guard listener >= 0 else { return nil }
    defer { close(listener) }
    var address = IPv4SocketAddress([127, 0, 0, 1], port: UInt16(port))
    let isBound = address.withPointer { address, length in
        guard bind(listener, address, length) == 0, getsockname(listener, address, &length) == 0 else { return false }
        leaveInTimeWait(listener, address)
        return true
    }
    return isBound ? Int(address.port) : nil
}

/// Leaves a connection in TIME_WAIT by closing this side first. If that fails, the port is still free, just not reserved.
private func leaveInTimeWait(_ listener: Int32, _ address: UnsafePointer<sockaddr>) {
    var one: Int32 = 1
    for option in [SO_REUSEADDR, SO_REUSEPORT] {
        setsockopt(listener, SOL_SOCKET, option, &one, socklen_t(MemoryLayout<Int32>.size))
    }
    let client = socket(AF_INET, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
    guard client >= 0 else { return }
    defer { close(client) }
    guard listen(listener, 1) == 0, connect(client, address, socklen_t(MemoryLayout<sockaddr_in>.size)) == 0 else { return }
    close(accept(listener, nil, nil))
}
