import Configuration
import Glibc
import OperatingSystem
import Transport

/// Moves a mesh port from loopback to all addresses, so that compute nodes or other sites reach it.
package enum MeshPortOpening {
    package static func isClosed(_ configuration: NodeConfiguration) -> Bool {
        // Behind a tunnel or a proxy, loopback is reachable as it is.
        let isForwarded = configuration.advertise.mesh.flatMap { WebAddress($0) }?.isLoopback == false
        return configuration.listen.mesh.isLoopback && !isForwarded
    }

    package static func port(of configuration: NodeConfiguration) -> Int {
        let port = configuration.listen.mesh.port
        return port == 0 ? NodeAddresses.freePort("0.0.0.0", from: NodeAddresses.defaultMeshPort) : port
    }

    /// - Parameter address: where others reach it.
    package static func open(in change: inout NodeFileChange, at address: HostAndPort) throws(CommandFailure) {
        let everywhere = ListenAddress(
            address: address.host.contains(":") ? "::" : "0.0.0.0", port: port(of: change.configuration))
        try change.set("mesh", of: "listen", to: .text(everywhere.description))
        try change.set("mesh", of: "advertise", to: .text("https://\(address)"))
    }

    /// Opens it for compute nodes.
    ///
    /// - Returns: a note, if it has changed anything.
    package static func open(in change: inout NodeFileChange) throws(CommandFailure) -> String? {
        guard isClosed(change.configuration), let host else { return nil }
        let address = HostAndPort(host: host, port: port(of: change.configuration))
        try open(in: &change, at: address)
        return "the mesh port is opened for compute nodes, at \(address); it admits only the node's jobs and its federation"
    }

    /// On a cluster, a login node's name leads to the inner network, and its default route to the outer one.
    private static var host: String? {
        let names = MachineNames.all
        return names.first.flatMap { leadsBeyondLoopback($0) ? $0 : nil } ?? names.first(where: HostAndPort.isAddress)
    }

    private static func leadsBeyondLoopback(_ name: String) -> Bool {
        var hints = addrinfo()
        hints.ai_family = AF_INET
        var found: UnsafeMutablePointer<addrinfo>?
        guard getaddrinfo(name, nil, &hints, &found) == 0, let found else { return false }
        defer { freeaddrinfo(found) }
        let address = UnsafeRawPointer(found.pointee.ai_addr).load(as: sockaddr_in.self).sin_addr
        return withUnsafeBytes(of: address) { $0[0] != IN_LOOPBACKNET }
    }
}
