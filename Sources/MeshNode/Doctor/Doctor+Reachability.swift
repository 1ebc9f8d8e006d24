import API
import CLinux
import Gossip
import Routing
import Storage
import Transport

/// Whether the seeds, and the peers that the node knew last, are reached from here over mesh TLS, whether they reach this node, and what
/// their clocks and versions are.
extension Doctor {
    /// More seeds than these are not tried.
    private static let seedsTried = 8
    /// Of the peers that it knows beside them.
    private static let peersTried = 64
    /// Clocks further apart than these are worth a word, and too far: identity assertions are taken 30 s early or late.
    static let (fewSeconds, tooManySeconds) = (5.0, 30.0)

    mutating func reachability(_ worker: Worker, _ trust: MeshTrust, _ links: MeshLinks, _ ports: Ports) {
        let carriers = configuration.outbound?.carriers ?? []
        let seeds = Array((carriers + configuration.seeds.filter { !carriers.contains($0) }).prefix(Self.seedsTried))
        let known = knownPeers
        let places = seeds + known.map(\.address).filter { !seeds.contains($0) }.prefix(Self.peersTried)
        if seeds.isEmpty {
            add([
                .warn(
                    "seed", "no seeds: a node that none other names as its seed stays alone",
                    "name mesh addresses of others in seeds")
            ])
        }
        guard !places.isEmpty else { return }
        let standIn = configuration.outbound == nil && !ports.isRunning ? listenInstead(worker, trust) : nil
        let mayBeDialled = configuration.outbound == nil && (ports.isRunning || standIn != nil)
        var isAsked = false
        var found: [Finding] = []
        var met: Set<NodeID> = []
        for (index, (place, result)) in zip(places, probe(places, worker, links)).enumerated() {
            let name = index < seeds.count ? "seed" : "peer"
            let site = (try? result.get().peer.siteName) ?? known.first { $0.address == place }?.site
            func add(_ new: [Finding]) { found += new.map { $0.about(site: site) } }
            switch result {
            case .failure(let error): add([Self.unreached(place, error, name)])
            case .success(let answer) where answer.peer == trust.me: add([.ok(name, "\(place) is this node itself")])
            // A peer may be known by another address than its seed's.
            case .success(let answer) where !met.insert(answer.peer).inserted && name == "peer": break
            case .success(let answer):
                let role = carriers.contains(place) ? ", a carrier" : ""
                add([
                    .ok(name, "\(place) is \(answer.peer)\(role), \(short(answer.roundTripSeconds * 1000)) ms to connect")
                ])
                if answer.dialledBack != nil { add(Self.skew(answer)) }
                if let software = answer.software { add([Self.version(software, of: answer.peer)]) }
                if mayBeDialled, let finding = Self.dialBack(answer) {
                    add([finding])
                    isAsked = true
                }
            }
        }
        add(found)
        if standIn != nil { _ = Blocking.run { await worker.drain() } }
        if configuration.outbound != nil {
            add([.ok("dial-back", "this node takes no calls: its carriers bring them")])
        } else if !isAsked {
            add([
                .warn(
                    "dial-back", "no peer was asked to reach this node",
                    "start the node, or free its mesh port, and try again")
            ])
        }
    }

    /// Other nodes as this one knew them when it ran last, or knows them while it runs.
    private var knownPeers: [(address: HostAndPort, site: String)] {
        let path = configuration.stateDirectory + "/" + MeshMemoryKeeper.fileName
        let nodes = (try? MeshMemory.look(at: path, now: Int64(mesh_realtime_ns() / 1_000_000_000))) ?? []
        return nodes.filter {
            $0.state != "dead" && $0.state != "left" && ($0.site, $0.node) != (configuration.site, configuration.node)
        }
        .compactMap { node in HostAndPort(node.address).map { ($0, node.site) } }
    }

    /// Tries them all at once: one that does not answer takes its time.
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
        if software == Version.text { return .ok("version", "\(peer) runs \(software), as this is") }
        return .warn(
            "version", "\(peer) runs \(software), this is \(Version.text)", "that works; upgrade the older one when it suits"
        )
    }

    /// Listens on the mesh port in the node's place; nil where that cannot be done.
    private func listenInstead(_ worker: Worker, _ trust: MeshTrust) -> ListeningSocket? {
        guard configuration.listen.mesh.port > 0, let address = try? configuration.listen.mesh.socketAddress,
            let socket = try? ListeningSocket.bind(address, count: 1)
        else { return nil }
        let service = HTTPService(handler: Stopgap(), securedBy: trust.serverTLS)
        Blocking.run { await worker.serve(socket, service) }
        return socket
    }

    static func skew(_ answer: MeshProbe.Answer) -> [Finding] {
        let ahead = answer.aheadSeconds
        let what = "\(answer.peer)'s is \(short(ahead.magnitude)) s \(ahead < 0 ? "behind" : "ahead of") this one"
        if ahead.magnitude > tooManySeconds {
            return [.fail("clock", what, "set the wrong one right: what either signs is refused as too early or too late")]
        }
        if ahead.magnitude > fewSeconds { return [.warn("clock", what, "let both be kept right by NTP")] }
        return [.ok("clock", what)]
    }

    static func dialBack(_ answer: MeshProbe.Answer) -> Finding? {
        guard let (result, address) = answer.dialledBack else {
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
                "does advertise.mesh name the place that leads to listen.mesh? look at port forwarding and NAT, and give the network team "
                    + "meshnode doctor --firewall; if no port can be opened, name carriers (docs/network.md)")
        case .timedOut:
            return .fail(
                "dial-back", "\(answer.peer) gets no answer from \(address)",
                "inbound TCP to it is dropped: \(Reachability.advice)")
        }
    }

    static func unreached(_ seed: HostAndPort, _ error: TransportError, _ name: String = "seed") -> Finding {
        let advice: String
        switch error.code {
        case .timedOut:
            advice = "outbound TCP to it is dropped, or it is down: give the network team meshnode doctor --firewall"
        case .unknownHost: advice = "is its name right in seeds? does this machine's DNS know it?"
        case .tls, .handshakeCut:
            advice =
                "a certificate of another federation, a wrong clock, or a device in between that opens TLS: exempt \(seed) from it"
        default: advice = "does a node listen there? is the address in seeds right?"
        }
        return .fail(name, "\(seed) is not reached: \(error.message)", advice)
    }
}

/// Answers in the node's place while a peer tries to reach it: the handshake is all that counts.
private struct Stopgap: HTTPHandler {
    func handle(_ exchange: HTTPExchange) async {
        exchange.closesAfter = true
        await exchange.respond(status: 503, contentType: "text/plain", body: "this node is not started yet\n")
    }

    func refused(_ error: TransportError, from address: SocketAddress?) {}
}
