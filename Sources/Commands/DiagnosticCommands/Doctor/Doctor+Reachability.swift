import API
import APITypes
import Base
import CLinux
import Configuration
import Findings
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Routing
import Transport

/// Reachability checks: whether the seeds and last known peers are reachable over mesh TLS, whether they can reach this node, and their clocks
/// and versions.
extension Doctor {
    /// Maximum number of seeds to probe.
    private static let maximumSeeds = 8
    /// Maximum number of other known peers to probe.
    private static let maximumPeers = 64

    mutating func checkReachability(_ worker: Worker, _ trust: MeshTrust, _ links: MeshLinks, isRunning: Bool) {
        let relays = configuration.outbound?.carriers ?? []
        let peers = KnownPeers(of: configuration, ledger: trust.ledger)
        let former = configuration.seeds.filter { peers.formerMemberAddresses.contains($0.description) }
        add(former.map { .ok("seed", "\($0) is no longer a member, and is not dialed: you can remove it from seeds") })
        let seeds = Array(
            (relays + configuration.seeds.filter { !(relays + former).contains($0) }).prefix(Self.maximumSeeds))
        let known = Self.lastRunning(among: peers)
        let addresses = seeds + known.map(\.address).filter { !seeds.contains($0) }.prefix(Self.maximumPeers)
        // An authority needs none, because the nodes that it invites have it as their seed.
        if seeds.isEmpty, configuration.trust.issuer == nil {
            add([
                .warn(
                    "seed", "no seeds: this node stays alone unless another node lists it as a seed",
                    "add other nodes' mesh addresses to seeds")
            ])
        }
        guard !addresses.isEmpty else { return }
        let temporaryListener = configuration.outbound == nil && !isRunning ? listenTemporarily(worker, trust) : nil
        let mayBeDialed = configuration.outbound == nil && (isRunning || temporaryListener != nil)
        var hasRequestedDialBack = false
        var results: [Finding] = []
        var probedPeers: Set<NodeID> = []
        for (index, (address, result)) in zip(addresses, probe(addresses, worker, links)).enumerated() {
            let name = index < seeds.count ? "seed" : "peer"
            let site = (try? result.get().peer.siteName) ?? known.first { $0.address == address }?.site
            func add(_ new: [Finding]) { results += new.map { $0.about(site: site) } }
            switch result {
            case .failure(let error): add([Self.unreachable(address, error, name)])
            case .success(let report) where report.peer == trust.me: add([.ok(name, "\(address) is this node itself")])
            // A peer may also have been probed as a seed, under another address.
            case .success(let report) where !probedPeers.insert(report.peer).inserted && name == "peer": break
            case .success(let report):
                let role = relays.contains(address) ? ", a carrier" : ""
                add([
                    .ok(name, "\(address) is \(report.peer)\(role), \(short(report.roundTripSeconds * 1000)) ms to connect")
                ])
                if report.dialedBack != nil { add(Self.clockSkew(report)) }
                if let software = report.software { add([Self.version(software, of: report.peer)]) }
                if mayBeDialed, let finding = Self.dialBack(report) {
                    add([finding])
                    hasRequestedDialBack = true
                }
            }
        }
        add(results)
        if temporaryListener != nil { _ = Blocking.run { await worker.drain() } }
        if configuration.outbound != nil {
            add([.ok("dial-back", "this node accepts no inbound connections: its carriers relay them")])
        } else if !hasRequestedDialBack {
            add([
                .warn(
                    "dial-back", "no peer was asked to reach this node",
                    "start the node, or free its mesh port, and try again")
            ])
        }
    }

    private static func lastRunning(among peers: KnownPeers) -> [(address: HostAndPort, site: String)] {
        peers.members.filter { !["dead", "left", KnownPeerStore.goneState].contains($0.state) }
            .compactMap { node in HostAndPort(node.address).map { ($0, node.site) } }
    }

    /// Probes all addresses concurrently, because an unresponsive one takes the full timeout.
    private func probe(
        _ addresses: [HostAndPort], _ worker: Worker, _ links: MeshLinks
    ) -> [Result<MeshProbe.Report, TransportError>] {
        let probes = addresses.map { address in
            MeshProbe(
                upstream: links.upstream(at: address),
                port: configuration.listen.mesh.port)
        }
        return Blocking.run {
            await withTaskGroup(of: (Int, Result<MeshProbe.Report, TransportError>).self) { group in
                for (index, probe) in probes.enumerated() {
                    group.addTask {
                        let result = await worker.run { context -> Result<MeshProbe.Report, TransportError> in
                            do throws(TransportError) {
                                return .success(try await probe.run(context.pool))
                            } catch { return .failure(error) }
                        }
                        return (index, result)
                    }
                }
                var found: [(Int, Result<MeshProbe.Report, TransportError>)] = []
                for await result in group { found.append(result) }
                return found.sorted { $0.0 < $1.0 }.map(\.1)
            }
        }
    }

    static func version(_ software: String, of peer: NodeID) -> Finding {
        if software == Version.text { return .ok("version", "\(peer) runs \(software), the same as this node") }
        return .warn(
            "version", "\(peer) runs \(software), this is \(Version.text)",
            "they are compatible; upgrade the older one when convenient"
        )
    }

    /// Listens on the mesh port in place of the node. Returns nil if that is not possible.
    private func listenTemporarily(_ worker: Worker, _ trust: MeshTrust) -> ListeningSocket? {
        guard configuration.listen.mesh.port > 0, let address = try? configuration.listen.mesh.socketAddress,
            let socket = try? ListeningSocket.bind(address, count: 1)
        else { return nil }
        let service = HTTPService(handler: DialBackResponder(), securedBy: trust.serverTLS)
        Blocking.run { await worker.serve(socket, service) }
        return socket
    }

    static func clockSkew(_ report: MeshProbe.Report) -> [Finding] {
        let ahead = report.aheadSeconds
        let summary = "\(report.peer)'s is \(short(ahead.magnitude)) s \(ahead < 0 ? "behind" : "ahead of") this one"
        if ahead.magnitude > Finding.skewFailureSeconds {
            return [
                .fail(
                    "clock", summary,
                    "correct the wrong clock: signatures of either node are refused as too early or too late")
            ]
        }
        if ahead.magnitude > Finding.skewWarningSeconds { return [.warn("clock", summary, "synchronize both with NTP")] }
        return [.ok("clock", summary)]
    }

    static func dialBack(_ report: MeshProbe.Report) -> Finding? {
        guard let (result, address) = report.dialedBack else {
            switch report.status {
            case 404: return nil
            case 429: return .warn("dial-back", "\(report.peer) was asked too often", "try again in a minute")
            default: return .warn("dial-back", "\(report.peer) answered \(report.status) when asked to dial this node")
            }
        }
        switch result {
        case .reached: return .ok("dial-back", "\(report.peer) reaches this node at \(address)")
        case .refused:
            return .fail(
                "dial-back", "\(report.peer) does not reach this node at \(address)",
                "does advertise.mesh name an address that leads to listen.mesh? check port forwarding and NAT, and give the network team "
                    + "meshnode doctor --firewall; if no port can be opened, name carriers (see \(ManualPage.network))")
        }
    }

    static func unreachable(_ seed: HostAndPort, _ error: TransportError, _ name: String) -> Finding {
        let advice: String
        switch error.code {
        case .timedOut:
            advice = "outbound TCP to it is dropped, or it is down: give the network team meshnode doctor --firewall"
        case .unknownHost: advice = "is its name correct in seeds? does this machine's DNS know it?"
        case .tls, .handshakeCut:
            advice =
                "a certificate of another federation, a wrong clock, or a device in between that inspects TLS: exempt \(seed) from it"
        default: advice = "is a node listening there? is the address in seeds correct?"
        }
        return .fail(name, "\(seed) is unreachable: \(error.message)", advice)
    }
}

/// Stands in for the node while a peer dials back. Only the handshake matters.
private struct DialBackResponder: HTTPHandler {
    func handle(_ exchange: HTTPExchange) async {
        exchange.closesAfter = true
        await exchange.respond(status: 503, contentType: "text/plain", body: "this node is not started yet\n")
    }

    func refused(_ error: TransportError, from address: SocketAddress?) {}
}

/// One probe of a peer's mesh port: its identity, its clock, and whether it can reach this node.
struct MeshProbe: Sendable {
    struct Report: Sendable {
        var peer: NodeID
        var roundTripSeconds: Double
        /// How far the peer's clock is ahead of this machine's.
        var aheadSeconds: Double
        /// The dial-back result, or nil if the peer did not dial back.
        var dialedBack: (result: DialBack.Result, address: String)?
        /// The HTTP status of the peer's response.
        var status: Int
        /// The peer's software version, if reported.
        var software: String?
    }

    let upstream: Upstream
    /// Where this node listens, for a peer that does not know it yet.
    let port: Int

    /// The probe's timeout. The peer itself may wait for `DialBack.Limits.timeout`.
    private static let timeoutNanoseconds: UInt64 = 15_000_000_000

    func run(_ pool: ConnectionPool) async throws(TransportError) -> Report {
        var peer: NodeID?
        let startedAt = mesh_monotonic_ns()
        var sentAt = startedAt
        let response = try await pool.request(
            upstream, method: "POST", target: MeshWire.dialBackPath.description,
            fields: [("Content-Type", "application/json")], body: Array(#"{"port":\#(port)}"#.utf8), limit: 4096,
            deadline: startedAt &+ Self.timeoutNanoseconds
        ) { (stream) throws(TransportError) in
            peer = stream.peerIdentity as? NodeID
            sentAt = mesh_monotonic_ns()
        }
        let now = mesh_monotonic_ns()
        guard let peer else { throw TransportError(.tls, "the server did not prove a node identity") }
        var report = Report(
            peer: peer, roundTripSeconds: Double(sentAt - startedAt) / 1e9, aheadSeconds: 0, dialedBack: nil,
            status: response.status)
        if let dialBack = JSONCoding.decode(MeshPort.DialBackResponse.self, response.body) {
            report.dialedBack = (dialBack.result, dialBack.dialled)
            report.software = dialBack.software
            // The peer reads its clock as it responds, so only the return trip adds error.
            let localSeconds = Double(mesh_realtime_ns() - (mesh_monotonic_ns() - now)) / 1e9
            report.aheadSeconds = Double(dialBack.at) / 1000 - localSeconds
        }
        return report
    }
}
