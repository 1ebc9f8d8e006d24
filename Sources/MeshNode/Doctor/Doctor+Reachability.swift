import API
import CLinux
import Client
import Configuration
import Gossip
import Host
import NodeCore
import Routing
import Transport

/// Reachability checks: whether the seeds and last known peers are reachable over mesh TLS, whether they can reach this node, and their clocks
/// and versions.
extension Doctor {
    /// Maximum number of seeds to probe.
    private static let maximumSeeds = 8
    /// Maximum number of other known peers to probe.
    private static let maximumPeers = 64

    mutating func reachability(_ worker: Worker, _ trust: MeshTrust, _ links: MeshLinks, _ ports: Ports) {
        let carriers = configuration.outbound?.carriers ?? []
        let seeds = Array((carriers + configuration.seeds.filter { !carriers.contains($0) }).prefix(Self.maximumSeeds))
        let known = knownPeers
        let places = seeds + known.map(\.address).filter { !seeds.contains($0) }.prefix(Self.maximumPeers)
        if seeds.isEmpty {
            add([
                .warn(
                    "seed", "no seeds: this node stays alone unless another node lists it as a seed",
                    "add other nodes' mesh addresses to seeds")
            ])
        }
        guard !places.isEmpty else { return }
        let standIn = configuration.outbound == nil && !ports.isRunning ? listenInstead(worker, trust) : nil
        let mayBeDialed = configuration.outbound == nil && (ports.isRunning || standIn != nil)
        var hasRequestedDialBack = false
        var found: [Finding] = []
        var met: Set<NodeID> = []
        for (index, (place, result)) in zip(places, probe(places, worker, links)).enumerated() {
            let name = index < seeds.count ? "seed" : "peer"
            let site = (try? result.get().peer.siteName) ?? known.first { $0.address == place }?.site
            func add(_ new: [Finding]) { found += new.map { $0.about(site: site) } }
            switch result {
            case .failure(let error): add([Self.unreached(place, error, name)])
            case .success(let answer) where answer.peer == trust.me: add([.ok(name, "\(place) is this node itself")])
            // A peer may also have been probed as a seed, under another address.
            case .success(let answer) where !met.insert(answer.peer).inserted && name == "peer": break
            case .success(let answer):
                let role = carriers.contains(place) ? ", a carrier" : ""
                add([
                    .ok(name, "\(place) is \(answer.peer)\(role), \(short(answer.roundTripSeconds * 1000)) ms to connect")
                ])
                if answer.dialedBack != nil { add(Self.skew(answer)) }
                if let software = answer.software { add([Self.version(software, of: answer.peer)]) }
                if mayBeDialed, let finding = Self.dialBack(answer) {
                    add([finding])
                    hasRequestedDialBack = true
                }
            }
        }
        add(found)
        if standIn != nil { _ = Blocking.run { await worker.drain() } }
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

    /// The other nodes in this node's saved view of the mesh, from its current or last run.
    private var knownPeers: [(address: HostAndPort, site: String)] {
        let path = configuration.stateDirectory + "/" + MeshMemoryWriter.fileName
        let nodes = (try? KnownPeerStore.readOnly(at: path, now: Int64(wallSeconds()))) ?? []
        return nodes.filter {
            $0.state != "dead" && $0.state != "left" && ($0.site, $0.node) != (configuration.site, configuration.node)
        }
        .compactMap { node in HostAndPort(node.address).map { ($0, node.site) } }
    }

    /// Probes all addresses concurrently, because an unresponsive one takes the full timeout.
    private func probe(
        _ places: [HostAndPort], _ worker: Worker, _ links: MeshLinks
    ) -> [Result<MeshProbe.Answer, TransportError>] {
        let probes = places.map { place in
            MeshProbe(
                upstream: links.upstream(at: HostPort(host: place.host, port: UInt16(clamping: place.port))),
                port: configuration.listen.mesh.port)
        }
        return Blocking.run {
            await withTaskGroup(of: (Int, Result<MeshProbe.Answer, TransportError>).self) { group in
                for (index, probe) in probes.enumerated() {
                    group.addTask {
                        let result = await worker.run { context -> Result<MeshProbe.Answer, TransportError> in
                            do throws(TransportError) {
                                return .success(try await probe.run(context.pool))
                            } catch { return .failure(error) }
                        }
                        return (index, result)
                    }
                }
                var found: [(Int, Result<MeshProbe.Answer, TransportError>)] = []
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
    private func listenInstead(_ worker: Worker, _ trust: MeshTrust) -> ListeningSocket? {
        guard configuration.listen.mesh.port > 0, let address = try? configuration.listen.mesh.socketAddress,
            let socket = try? ListeningSocket.bind(address, count: 1)
        else { return nil }
        let service = HTTPService(handler: DialBackResponder(), securedBy: trust.serverTLS)
        Blocking.run { await worker.serve(socket, service) }
        return socket
    }

    static func skew(_ answer: MeshProbe.Answer) -> [Finding] {
        let ahead = answer.aheadSeconds
        let what = "\(answer.peer)'s is \(short(ahead.magnitude)) s \(ahead < 0 ? "behind" : "ahead of") this one"
        if ahead.magnitude > Finding.skewFailureSeconds {
            return [
                .fail(
                    "clock", what, "correct the wrong clock: signatures of either node are refused as too early or too late")
            ]
        }
        if ahead.magnitude > Finding.skewWarningSeconds { return [.warn("clock", what, "synchronize both with NTP")] }
        return [.ok("clock", what)]
    }

    static func dialBack(_ answer: MeshProbe.Answer) -> Finding? {
        guard let (result, address) = answer.dialedBack else {
            switch answer.status {
            case 404: return nil
            case 429: return .warn("dial-back", "\(answer.peer) was asked too often", "try again in a minute")
            default: return .warn("dial-back", "\(answer.peer) answered \(answer.status) when asked to dial this node")
            }
        }
        switch result {
        case .reached: return .ok("dial-back", "\(answer.peer) reaches this node at \(address)")
        case .refused:
            return .fail(
                "dial-back", "\(answer.peer) does not reach this node at \(address)",
                "does advertise.mesh name an address that leads to listen.mesh? check port forwarding and NAT, and give the network team "
                    + "meshnode doctor --firewall; if no port can be opened, name carriers (docs/network.md)")
        case .timedOut:
            return .fail(
                "dial-back", "\(answer.peer) gets no answer from \(address)",
                "inbound TCP to it is dropped: \(DialBack.advice)")
        }
    }

    static func unreached(_ seed: HostAndPort, _ error: TransportError, _ name: String = "seed") -> Finding {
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
    struct Answer: Sendable {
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

    func run(_ pool: ConnectionPool) async throws(TransportError) -> Answer {
        var peer: NodeID?
        let startedAt = mesh_monotonic_ns()
        var sent = startedAt
        let answer = try await pool.request(
            upstream, method: "POST", target: MeshPort.dialBackPath.description,
            fields: [("Content-Type", "application/json")], body: Array(#"{"port":\#(port)}"#.utf8), limit: 4096,
            deadline: startedAt &+ Self.timeoutNanoseconds
        ) { (stream) throws(TransportError) in
            peer = stream.peerIdentity as? NodeID
            sent = mesh_monotonic_ns()
        }
        let now = mesh_monotonic_ns()
        guard let peer else { throw TransportError(.tls, "the server did not prove a node identity") }
        var found = Answer(
            peer: peer, roundTripSeconds: Double(sent - startedAt) / 1e9, aheadSeconds: 0, dialedBack: nil,
            status: answer.status)
        if let dialBackResult = JSONCoding.decode(MeshPort.DialBackResponse.self, answer.body) {
            found.dialedBack = (dialBackResult.result, dialBackResult.dialled)
            found.software = dialBackResult.software
            // The peer reads its clock as it responds, so only the return trip adds error.
            let ours = Double(mesh_realtime_ns() - (mesh_monotonic_ns() - now)) / 1e9
            found.aheadSeconds = Double(dialBackResult.at) / 1000 - ours
        }
        return found
    }
}
