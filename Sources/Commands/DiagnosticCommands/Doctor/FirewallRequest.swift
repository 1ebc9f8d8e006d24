import Access
import AccessSettings
import Backends
import BackendsSettings
import CommandLine
import Configuration
import Federation
import Globus
import Logins
import Membership
import Transport
import Usage
import UsageSettings

/// A request to a site's network team, generated from a node's configuration: outbound and inbound connections, and exemptions from TLS
/// inspection.
struct FirewallRequest: Encodable {
    struct Row: Encodable, Equatable {
        /// The source of the connection.
        var source: String
        /// The destination: a host name or an address.
        var host: String
        var port: Int
        /// The protocols, such as `TCP, TLS 1.3 with certificates on both sides`.
        var network: String
        var purpose: String
    }

    var node: String
    var outbound: [Row] = []
    var inbound: [Row] = []
    /// The `host:port` pairs to exempt from TLS inspection.
    var exempt: [String] = []

    private static let meshNetwork = "TCP, TLS 1.3, certificates on both sides"
    /// The proxy for outbound connections, if any.
    private let proxy: HTTPProxy?

    private enum CodingKeys: CodingKey {
        case node, outbound, inbound, exempt
    }

    init(_ configuration: NodeConfiguration) {
        proxy = configuration.proxy.flatMap { proxy in
            WebAddress(proxy.url).map {
                HTTPProxy(address: HostAndPort(host: $0.host, port: $0.port), bypass: proxy.bypass)
            }
        }
        if let proxy {
            outbound.append(
                Row(
                    source: "this node", host: proxy.address.host, port: Int(proxy.address.port),
                    network: "TCP, HTTP CONNECT",
                    purpose: "the proxy, which must allow the connections marked as using it"))
        }
        node = "\(configuration.site)/\(configuration.node) of \(configuration.federation)"
        addMesh(configuration)
        addAPI(configuration)
        addGlobus(configuration)
        addBackends(configuration)
        addTelemetry(configuration)
        outbound.append(
            Row(source: "this node", host: "the site's NTP servers", port: 123, network: "UDP, NTP", purpose: "the clock"))
    }

    private mutating func addMesh(_ configuration: NodeConfiguration) {
        let relays = configuration.outbound?.carriers ?? []
        for relay in relays { addPeer(relay, "the federation's mesh, and connections relayed by this carrier") }
        for seed in configuration.seeds where !relays.contains(seed) {
            addPeer(seed, "the federation's mesh: other nodes too, as they join")
        }
        // A node with relays needs no inbound mesh connections.
        guard configuration.outbound == nil else { return }
        let advertised = configuration.advertise.mesh.flatMap { WebAddress($0) }
        let (host, port) = (
            advertised?.host ?? configuration.listen.mesh.address, advertised?.port ?? configuration.listen.mesh.port
        )
        inbound.append(
            Row(
                source: "the federation's nodes", host: host, port: port, network: Self.meshNetwork,
                purpose: "the federation's mesh"))
        exempt.append(HostAndPort(host: host, port: port).description)
    }

    private mutating func addPeer(_ peer: HostAndPort, _ purpose: String) {
        outbound.append(
            Row(
                source: "this node", host: peer.host, port: peer.port, network: Self.meshNetwork + proxyNote(to: peer.host),
                purpose: purpose))
        exempt.append(peer.description)
    }

    private func proxyNote(to host: String) -> String { proxy?.covers(host) == true ? ", through the proxy" : "" }

    private mutating func addAPI(_ configuration: NodeConfiguration) {
        guard configuration.tls != nil || !configuration.trustedProxies.isEmpty else { return }
        let advertised = configuration.advertise.api.flatMap { WebAddress($0) }
        let proxies = configuration.trustedProxies.map(\.description).joined(separator: ", ")
        inbound.append(
            Row(
                source: configuration.tls == nil ? proxies : "users",
                host: advertised?.host ?? configuration.listen.api.address,
                port: configuration.tls == nil
                    ? configuration.listen.api.port : advertised?.port ?? configuration.listen.api.port,
                network: configuration.tls == nil ? "TCP, HTTP" : "TCP, TLS 1.2 or later, HTTP", purpose: "users' requests"))
        if configuration.globusCompute != nil {
            let callback = (configuration.globusCompute?.callbackURL ?? configuration.advertise.api).flatMap {
                WebAddress($0)
            }
            inbound.append(
                Row(
                    source: "the compute nodes of the Globus Compute endpoints",
                    host: callback?.host ?? configuration.listen.api.address,
                    port: callback?.port ?? configuration.listen.api.port, network: "TCP, TLS 1.2 or later, HTTP",
                    purpose: "streamed responses of Globus tasks"))
        }
    }

    private mutating func addGlobus(_ configuration: NodeConfiguration) {
        func add(_ url: String, _ purpose: String, _ proxy: String?) {
            guard let address = WebAddress(url), !SharedNames.isLoopback(address.host) else { return }
            let proxySuffix = proxy.map { ", through the proxy \($0)" } ?? proxyNote(to: address.host)
            let row = Row(
                source: "this node", host: address.host, port: address.port,
                network: "TCP, TLS 1.2 or later, HTTP\(proxySuffix)",
                purpose: purpose)
            if !outbound.contains(row) { outbound.append(row) }
        }
        if let compute = configuration.globusCompute {
            let services = compute.services.services
            add(services.auth, "Globus Auth", compute.services.proxy)
            add(services.compute, "Globus Compute", compute.services.proxy)
        }
        for issuer in configuration.authentication.issuers {
            add(issuer.rules.issuer, "OpenID provider \(issuer.name)", nil)
        }
        if let globus = configuration.authentication.globus {
            add(globus.services.auth, "Globus Auth", globus.reach.proxy)
            if globus.groups { add(globus.services.groups, "Globus Groups", globus.reach.proxy) }
        }
    }

    private mutating func addBackends(_ configuration: NodeConfiguration) {
        for model in configuration.models {
            switch model.backend {
            case .openAI(let server): for url in server.urls { addServer(url) }
            case .first(let gateway): addServer(gateway.url)
            case .job(let own):
                let job = configuration.sharedJobs.first { $0.name == own.sharedJob }?.backend ?? own
                guard job.scheduler != .local else { continue }
                let advertised = configuration.advertise.mesh.flatMap { HostAndPort(meshURL: $0) }
                let address = job.nodeAddress ?? advertised
                let row = Row(
                    source: job.proxy ?? "compute nodes", host: address?.host ?? configuration.listen.mesh.address,
                    port: address?.port ?? configuration.listen.mesh.port, network: "TCP, TLS 1.3",
                    purpose: "jobs that attach their servers")
                if !inbound.contains(row) { inbound.append(row) }
            case .simulated, .globusCompute: continue
            }
        }
    }

    private mutating func addServer(_ url: String) {
        guard let address = WebAddress(url), !SharedNames.isLoopback(address.host) else { return }
        let row = Row(
            source: "this node", host: address.host, port: address.port,
            network: address.scheme == "https" ? "TCP, TLS 1.2 or later, HTTP" : "TCP, HTTP", purpose: "inference servers")
        if !outbound.contains(row) { outbound.append(row) }
    }

    /// Adds the destinations of the audit log and traces.
    private mutating func addTelemetry(_ configuration: NodeConfiguration) {
        if let syslog = configuration.audit.syslog, !SharedNames.isLoopback(syslog.host) {
            outbound.append(
                Row(
                    source: "this node", host: syslog.host, port: syslog.port, network: "TCP, TLS 1.2 or later, syslog",
                    purpose: "the audit log"))
        }
        if let address = configuration.tracing.flatMap({ WebAddress($0.url) }), !SharedNames.isLoopback(address.host) {
            let network =
                (address.scheme == "https" ? "TCP, TLS 1.2 or later, HTTP" : "TCP, HTTP") + proxyNote(to: address.host)
            outbound.append(
                Row(source: "this node", host: address.host, port: address.port, network: network, purpose: "traces"))
        }
    }

    /// The request as text, ready to forward.
    func text(columns: Int?) -> String {
        func table(_ rows: [Row]) -> String {
            var table = Table(["FROM", "TO", "PORT", "PROTOCOL", "PURPOSE"])
            for row in rows { table.add([row.source, row.host, String(row.port), row.network, row.purpose]) }
            return table.isEmpty ? "none\n" : table.text(.plain, columns: columns)
        }
        return """
            Firewall request for the MeshNode \(node)

            Outbound:
            \(table(outbound))
            Inbound:
            \(table(inbound))
            Must not be opened by TLS inspection
            (both sides authenticate with certificates; an opened connection is refused):
            \(exempt.map { "\($0)\n" }.joined())
            """
    }
}
