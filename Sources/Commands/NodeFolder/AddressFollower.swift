import Base
import Configuration
import Membership
import OperatingSystem
import Transport
import Trust

/// Puts a machine's new address in the place of a numeric one that it once had and has lost. A name stays, and so does an address that
/// was never the machine's, as behind NAT.
///
/// The node's file is not changed, so the node returns to its address when the machine does.
package struct AddressFollower {
    /// An address of the node's file, as last seen on this machine.
    private struct Sighting: Codable, Equatable {
        var address: String
        /// The machine's other addresses at that time. They belong to other networks, such as that of containers.
        var others: [String]
    }

    private static let fileName = "address.json"
    private static let maxOthers = 256
    /// Two addresses that share this many bytes are taken for one network's, by their length.
    private static let networkBytes = [4: 3, 16: 8]

    private let path: String
    private var sighting: Sighting?
    private var saved: Sighting?
    /// An address that `wasOnThisMachine` has been asked about. That reads files.
    private var examined: String?
    package private(set) var change: AddressChange?

    package init(stateDirectory: String) {
        path = "\(stateDirectory)/\(Self.fileName)"
        saved = (try? PublicFile.read(path)).flatMap { JSONCoding.decode(Sighting.self, $0) }
        sighting = saved
    }

    /// The configuration as it holds on this machine now.
    package mutating func apply(to written: NodeConfiguration) -> NodeConfiguration {
        change = findChange(in: written)
        guard let former = change?.former.host, let current = change?.current else { return written }
        var configuration = written
        if written.advertise.mesh != nil { configuration.advertise.mesh = "https://\(current)" }
        if written.listen.mesh.address == former { configuration.listen.mesh.address = current.host }
        if written.listen.api.address == former { configuration.listen.api.address = current.host }
        return configuration
    }

    /// Stores what has been seen, for later starts.
    package mutating func save() throws(TrustError) {
        guard sighting != saved, let bytes = sighting.flatMap({ JSONCoding.encode($0) }) else { return }
        try SecretFile.write(path, bytes)
        saved = sighting
    }

    private mutating func findChange(in written: NodeConfiguration) -> AddressChange? {
        guard let former = HostAndPort(meshURL: written.advertise.mesh ?? "https://\(written.listen.mesh)"),
            let bytes = AddressBytes.parse(former.host), !SharedNames.isLoopback(former.host)
        else { return nil }
        let present = MachineNames.allInterfaceAddresses
        // Even a machine without a network has loopback. Without that, the list could not be read.
        guard !present.isEmpty else { return change }
        let others = present.filter { AddressBytes.parse($0) != bytes }
        guard others.count == present.count else {
            sighting = Sighting(address: former.host, others: Array(others.prefix(Self.maxOthers)))
            return nil
        }
        if sighting?.address != former.host, examined != former.host {
            examined = former.host
            if Self.wasOnThisMachine(former, written) { sighting = Sighting(address: former.host, others: []) }
        }
        let listen = written.listen.mesh
        guard let sighting, sighting.address == former.host, listen.isWildcard || listen.address == former.host else {
            return nil
        }
        let host = successor(of: bytes, among: present, beside: sighting.others, mayChangeNetwork: listen.isWildcard)
        return AddressChange(former: former, current: host.map { HostAndPort(host: $0, port: former.port) })
    }

    /// Prefers an address of the same network, then that of the default route, then the one in use.
    ///
    /// - Parameter mayChangeNetwork: whether the default route's address will do although the machine had it beside the lost one.
    private func successor(of lost: [UInt8], among present: [String], beside others: [String], mayChangeNetwork: Bool)
        -> String?
    {
        let outbound = NodeAddresses.outboundAddress
        let network = lost.prefix(Self.networkBytes[lost.count] ?? lost.count)
        func isOfSameNetwork(_ address: String) -> Bool { AddressBytes.parse(address)?.starts(with: network) == true }
        let usable = present.filter {
            AddressBytes.parse($0)?.count == lost.count && !SharedNames.isLoopback($0) && !$0.hasPrefix("169.254.")
        }
        let candidates = usable.filter { address in
            let isFallback = mayChangeNetwork && address == outbound
            return !others.contains(address) || isOfSameNetwork(address) || isFallback
        }
        let nearby = candidates.filter(isOfSameNetwork)
        let best = nearby.isEmpty ? candidates : nearby
        return best.first { $0 == outbound } ?? best.first { $0 == change?.current?.host } ?? best.first
    }

    /// Whether the node's files show that an address was this machine's. Releases up to 0.4.0 stored no sighting.
    private static func wasOnThisMachine(_ address: HostAndPort, _ written: NodeConfiguration) -> Bool {
        if written.listen.mesh.address == address.host { return true }
        guard written.listen.mesh.port == address.port else { return false }
        guard written.trust.issuer == nil else {
            // `share` made the API's first root for the machine's own address, and for the one that the API advertises.
            let firstNames = (try? written.tls?.authority())?.scopes.first?.names ?? []
            return firstNames.contains(address.host) && WebAddress(written.apiURL)?.host != address.host
        }
        // A join puts the local address of its connection last, and the authority adds loopback.
        let certified = (try? Certificate(pemFile: written.trust.certificateFile))?.addresses ?? []
        return certified.contains(where: SharedNames.isLoopback)
            && certified.last { !SharedNames.isLoopback($0) } == address.host
    }
}
