import Backends
import Access
import API
import CLinux
import Client
import Configuration
import Glibc
import Gossip
import Host
import NodeCore
import Transport

/// DNS checks: whether the host names in the configuration resolve on this machine.
extension Doctor {
    /// Maximum number of names to resolve.
    private static let maximumNames = 32
    private static let slowSeconds = 1.0

    mutating func names(_ worker: Worker) {
        let places = configuration.seeds + (configuration.outbound?.carriers ?? []) + advertised
        let hosts = places.map(\.host).filter { !HostAndPort.isAddress($0) }.uniqued
        guard !hosts.isEmpty else { return add([.ok("dns", "not needed: other nodes are named by their addresses")]) }
        for host in hosts.prefix(Self.maximumNames) {
            let startedAt = mesh_monotonic_ns()
            let found = Blocking.run {
                await worker.run { context -> [String] in
                    let (waiter, deadline) = (RequestCancellation(loop: context.loop), context.loop.now + 10_000_000_000)
                    return
                        ((try? await Resolver.shared.resolve(HostPort(host: host, port: 0), for: waiter, deadline: deadline))
                        ?? []).map(\.host)
                }
            }
            add([Self.name(host, found, seconds: Double(mesh_monotonic_ns() - startedAt) / 1e9)])
        }
    }

    /// The addresses that this node advertises to others.
    private var advertised: [HostAndPort] {
        [configuration.advertise.mesh, configuration.advertise.api].compactMap { $0 }.compactMap { WebAddress($0) }.map {
            HostAndPort(host: $0.host, port: $0.port)
        }
    }

    static func name(_ host: String, _ addresses: [String], seconds: Double) -> Finding {
        guard !addresses.isEmpty else {
            return .fail(
                "dns", "no address is known for \(host)", "is it spelled correctly? what does getent hosts \(host) say?")
        }
        let what = "\(host) is \(addresses.joined(separator: ", ")), after \(short(seconds * 1000)) ms"
        return seconds > slowSeconds
            ? .warn("dns", what, "a name server of /etc/resolv.conf does not answer: resolvectl status") : .ok("dns", what)
    }

    // MARK: Port checks: whether the node's ports are free or held by the node itself

    private struct WellKnown: Decodable {
        var site: String
        var node: String
    }

    private var me: NodeID { NodeID(site: configuration.site, node: configuration.node) }

    mutating func ports(_ worker: Worker, _ trust: MeshTrust?) -> Ports {
        var found = Ports()
        let listeners: [(String, ListenAddress?)] = [
            ("listen.api", configuration.listen.api), ("listen.mesh", configuration.listen.mesh),
            ("listen.admin", configuration.listen.admin),
        ]
        for case (let field, let address?) in listeners {
            let isMesh = field == "listen.mesh"
            guard let refusal = Self.refusal(address) else {
                add([.ok("port", "\(field) \(address) is free\(address.port == 0 ? ": the kernel chooses" : "")")])
                continue
            }
            let holder =
                isMesh ? trust.flatMap { meshHolder(of: address, worker, $0) } : apiHolder(of: address, worker)
            if holder == me {
                found.isRunning = true
                add([.ok("port", "\(field) \(address) is in use by this node, which is running")])
            } else if let holder {
                add([
                    .fail(
                        "port", "\(field) \(address) is in use by the node \(holder)",
                        "choose another port, or stop that node"
                    )
                ])
            } else {
                add([.fail("port", "\(field): \(refusal)", Self.advice(refusal, address))])
            }
        }
        return found
    }

    /// Returns the error from binding the address, or nil if it can be bound.
    private static func refusal(_ address: ListenAddress) -> String? {
        do throws(TransportError) {
            try ListeningSocket.bind(try address.socketAddress, count: 1).close()
            return nil
        } catch { return error.message }
    }

    private static func advice(_ refusal: String, _ address: ListenAddress) -> String {
        func isError(_ code: Int32) -> Bool { refusal.hasSuffix(String(cString: strerror(code))) }
        if isError(EADDRNOTAVAIL) { return "this machine has no address \(address.address): see ip address" }
        if isError(EACCES) {
            return "ports below 1024 need AmbientCapabilities=CAP_NET_BIND_SERVICE, or choose a higher port"
        }
        return "see what uses it: ss -ltnp 'sport = :\(address.port)'"
    }

    /// The address at which this machine reaches its own listener.
    private static func target(_ address: ListenAddress) -> HostPort {
        let host = address.isWildcard ? (address.address.contains(":") ? "::1" : "127.0.0.1") : address.address
        return HostPort(host: host, port: UInt16(clamping: address.port))
    }

    /// Identifies the node whose API listens on the address. Its certificate is not verified, because the response is used only for its name.
    private func apiHolder(of address: ListenAddress, _ worker: Worker) -> NodeID? {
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
                let answer = try? await context.pool.request(
                    upstream, target: "/.well-known/meshnode", limit: 1 << 20,
                    deadline: mesh_monotonic_ns() &+ 3_000_000_000)
                guard let answer, answer.status == 200,
                    let known = JSONCoding.decode(WellKnown.self, answer.body)
                else { return nil }
                return NodeID(site: known.site, node: known.node)
            }
        }
    }

    /// Identifies the node whose mesh port listens on the address.
    private func meshHolder(of address: ListenAddress, _ worker: Worker, _ trust: MeshTrust) -> NodeID? {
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

    /// - Parameter value: looks up an environment variable.
    static func proxies(_ configuration: NodeConfiguration, of value: (String) -> String?) -> [Finding] {
        let configured = configuration.proxiesInUse
        let variables = ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"]
        let named = variables.first { value($0) != nil }
        if !configured.isEmpty { return [.ok("proxy", configured.joined(separator: "; "))] }
        guard let named else { return [.ok("proxy", "none")] }
        return [
            .warn(
                "proxy", "\(named) is set here, but the configuration names no proxy: the node will not use one",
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
