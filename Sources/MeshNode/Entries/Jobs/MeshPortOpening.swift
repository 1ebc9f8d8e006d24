import Client
import ClientSetup
import Configuration
import Glibc
import Host

/// Moves a mesh port from loopback to all addresses, so that compute nodes reach it.
enum MeshPortOpening {
    /// - Returns: a note, if it has changed anything.
    static func open(in change: inout NodeFileChange) throws(CommandFailure) -> String? {
        let listen = change.configuration.listen.mesh
        // Behind a tunnel or a proxy, loopback is reachable as it is.
        let isForwarded = change.configuration.advertise.mesh.flatMap { WebAddress($0) }?.isLoopback == false
        guard listen.isLoopback, !isForwarded, let host else { return nil }
        let everywhere = "0.0.0.0"
        let port = listen.port == 0 ? NodeAddresses.freePort(everywhere, from: NodeAddresses.defaultMeshPort) : listen.port
        let address = HostAndPort(host: host, port: port)
        try change.set("mesh", of: "listen", to: .text("\(everywhere):\(port)"))
        try change.set("mesh", of: "advertise", to: .text("https://\(address)"))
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
