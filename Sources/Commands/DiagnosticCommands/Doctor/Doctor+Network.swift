import Access
import AccessSettings
import Backends
import BackendsSettings
import Base
import CLinux
import Configuration
import Findings
import Glibc
import Gossip
import Membership
import NodeCore
import NodeFolder
import OperatingSystem
import Transport

/// DNS checks: whether the host names in the configuration resolve on this machine.
extension Doctor {
    /// Maximum number of names to resolve.
    private static let maximumNames = 32
    private static let slowSeconds = 1.0

    mutating func checkNames(_ worker: Worker) {
        let addresses = configuration.seeds + (configuration.outbound?.carriers ?? []) + advertised
        let hosts = addresses.map(\.host).filter { !HostAndPort.isAddress($0) }.uniqued
        guard !hosts.isEmpty else { return add([.ok("dns", "not needed: other nodes are named by their addresses")]) }
        for host in hosts.prefix(Self.maximumNames) {
            let startedAt = mesh_monotonic_ns()
            let found = Blocking.run {
                await worker.run { context -> [String] in
                    let (waiter, deadline) = (RequestCancellation(loop: context.loop), context.loop.now + 10_000_000_000)
                    return
                        ((try? await Resolver.shared.resolve(
                            HostAndPort(host: host, port: 0), for: waiter, deadline: deadline))
                        ?? []).map(\.host)
                }
            }
            add([Self.evaluateLookup(host, found, seconds: Double(mesh_monotonic_ns() - startedAt) / 1e9)])
        }
    }

    /// The addresses that this node advertises to others.
    private var advertised: [HostAndPort] {
        [configuration.advertise.mesh, configuration.advertise.api].compactMap { $0 }.compactMap { WebAddress($0) }.map {
            HostAndPort(host: $0.host, port: $0.port)
        }
    }

    static func evaluateLookup(_ host: String, _ addresses: [String], seconds: Double) -> Finding {
        guard !addresses.isEmpty else {
            return .fail(
                "dns", "no address is known for \(host)", "is it spelled correctly? what does getent hosts \(host) say?")
        }
        let summary = "\(host) is \(addresses.joined(separator: ", ")), after \(short(seconds * 1000)) ms"
        return seconds > slowSeconds
            ? .warn("dns", summary, "a name server of /etc/resolv.conf does not answer: resolvectl status")
            : .ok("dns", summary)
    }

    // MARK: Port checks: whether the node's ports are free or held by the node itself

    private struct WellKnown: Decodable {
        var site: String
        var node: String
    }

    private var me: NodeID { NodeID(site: configuration.site, node: configuration.node) }

    /// - Returns: whether the node is running, that is, whether one of its ports responds with its identity.
    mutating func checkPorts(_ worker: Worker, _ trust: MeshTrust?) -> Bool {
        var isRunning = false
        let listeners: [(String, ListenAddress?)] = [
            ("listen.api", configuration.listen.api), ("listen.mesh", configuration.listen.mesh),
            ("listen.admin", configuration.listen.admin),
        ]
        for case (let field, let address?) in listeners {
            let isMesh = field == "listen.mesh"
            guard let bindError = address.bindProblem else {
                add([.ok("port", "\(field) \(address) is free\(address.port == 0 ? ": the kernel chooses" : "")")])
                continue
            }
            let owner =
                isMesh ? trust.flatMap { meshOwner(of: address, worker, $0) } : apiOwner(of: address, worker)
            if owner == me {
                isRunning = true
                add([.ok("port", "\(field) \(address) is in use by this node, which is running")])
            } else if let owner {
                add([
                    .fail(
                        "port", "\(field) \(address) is in use by the node \(owner)",
                        "choose another port, or stop that node"
                    )
                ])
            } else {
                add([.fail("port", "\(field): \(bindError)", Self.advice(bindError, address))])
            }
        }
        return isRunning
    }

    private static func advice(_ bindError: String, _ address: ListenAddress) -> String {
        func isError(_ code: Int32) -> Bool { bindError.hasSuffix(String(cString: strerror(code))) }
        if isError(EADDRNOTAVAIL) { return "this machine has no address \(address.address): see ip address" }
        if isError(EACCES) {
            return "ports below 1024 need AmbientCapabilities=CAP_NET_BIND_SERVICE, or choose a higher port"
        }
        return "see what uses it: ss -ltnp 'sport = :\(address.port)'"
    }

    /// The address at which this machine reaches its own listener.
    private static func target(_ address: ListenAddress) -> HostAndPort {
        let host = address.isWildcard ? (address.address.contains(":") ? "::1" : "127.0.0.1") : address.address
        return HostAndPort(host: host, port: address.port)
    }

    /// Identifies the node whose API listens on the address. Its certificate is not verified, because the response is used only for its name.
    private func apiOwner(of address: ListenAddress, _ worker: Worker) -> NodeID? {
        var tls: TLSContext?
        if configuration.tls != nil {
            guard let tlsContext = try? TLSContext(TLSContext.Settings(role: .client, verification: .none)) else {
                return nil
            }
            tls = tlsContext
        }
        let upstream = Upstream(target: Self.target(address), tls: tls)
        return Blocking.run {
            await worker.run { context in
                let response = try? await context.pool.request(
                    upstream, target: "/.well-known/meshnode", limit: 1 << 20,
                    deadline: mesh_monotonic_ns() &+ 3_000_000_000)
                guard let response, response.status == 200,
                    let identity = JSONCoding.decode(WellKnown.self, response.body)
                else { return nil }
                return NodeID(site: identity.site, node: identity.node)
            }
        }
    }

    /// Identifies the node whose mesh port listens on the address.
    private func meshOwner(of address: ListenAddress, _ worker: Worker, _ trust: MeshTrust) -> NodeID? {
        let upstream = Upstream(target: Self.target(address), securedBy: trust.clientTLS)
        return Blocking.run {
            await worker.run { context in
                guard
                    let connection = try? await context.pool.acquire(
                        upstream, deadline: mesh_monotonic_ns() &+ 3_000_000_000)
                else { return nil }
                defer { connection.stream.close() }
                return connection.stream.peerIdentity as? NodeID
            }
        }
    }

    // MARK: Proxy checks. A node takes its proxies only from its configuration

    /// - Parameter environment: looks up an environment variable.
    static func proxies(_ configuration: NodeConfiguration, environment: (String) -> String?) -> [Finding] {
        let configured = configuration.proxiesInUse
        let variable = ProxyConfiguration.variables.first { environment($0) != nil }
        if !configured.isEmpty { return [.ok("proxy", configured.joined(separator: "; "))] }
        guard let variable else { return [.ok("proxy", "none")] }
        return [
            .warn(
                "proxy", "\(variable) is set here, but the configuration names no proxy: the node will not use one",
                "if outbound connections need it, set proxy in the configuration")
        ]
    }
}

extension NodeConfiguration {
    /// Describes each proxy for outbound connections, and what it is used for.
    var proxiesInUse: [String] {
        var found: [String] = []
        if let proxy {
            let hosts = (proxy.noProxy ?? []).joined(separator: ", ")
            found.append("outbound connections through \(proxy.url)\(hosts.isEmpty ? "" : ", except for \(hosts)")")
        }
        if let proxy = globusCompute?.services.proxy { found.append("Globus Compute through \(proxy)") }
        if let proxy = authentication.globus?.reach.proxy { found.append("Globus Auth through \(proxy)") }
        return found
    }
}
