import API
import CLinux
import Transport

/// Whether this machine's DNS knows the names that the configuration has.
extension Doctor {
    /// More names than these are not looked up.
    private static let namesTried = 32
    private static let slowSeconds = 1.0

    mutating func names(_ worker: Worker) {
        let places = configuration.seeds + (configuration.outbound?.carriers ?? []) + advertised
        var hosts: [String] = []
        for place in places where !HostAndPort.isAddress(place.host) && !hosts.contains(place.host) {
            hosts.append(place.host)
        }
        guard !hosts.isEmpty else { return add([.ok("dns", "not needed: other nodes are named by their addresses")]) }
        for host in hosts.prefix(Self.namesTried) {
            let began = mesh_monotonic_ns()
            let found = Blocking.run {
                await worker.run { context -> [String] in
                    let (waiter, deadline) = (RequestCancellation(loop: context.loop), context.loop.now + 10_000_000_000)
                    return
                        ((try? await Resolver.shared.resolve(HostPort(host: host, port: 0), for: waiter, deadline: deadline))
                        ?? []).map(\.host)
                }
            }
            add([Self.name(host, found, seconds: Double(mesh_monotonic_ns() - began) / 1e9)])
        }
    }

    /// Where others are told to call this node.
    private var advertised: [HostAndPort] {
        [configuration.advertise.mesh, configuration.advertise.api].compactMap { $0 }.compactMap { WebAddress($0) }.map {
            HostAndPort(host: $0.host, port: $0.port)
        }
    }

    static func name(_ host: String, _ addresses: [String], seconds: Double) -> Finding {
        guard !addresses.isEmpty else {
            return .fail("dns", "no address is known for \(host)", "is it spelt right? what does getent hosts \(host) say?")
        }
        let what = "\(host) is \(addresses.joined(separator: ", ")), after \(short(seconds * 1000)) ms"
        return seconds > slowSeconds
            ? .warn("dns", what, "a name server of /etc/resolv.conf does not answer: resolvectl status") : .ok("dns", what)
    }
}
