import Configuration
import Glibc
import OperatingSystem
import Transport

/// A node's listening sockets: inherited through socket activation or, where none was passed, bound to the configured address.
struct ListeningSockets: Sendable {
    let api: [ListeningSocket]
    let mesh: [ListeningSocket]
    let admin: [ListeningSocket]
    /// Whether the API sockets were inherited. Their creator then keeps them open, and queues connections, while no node is running.
    let areInherited: Bool

    /// - Parameter count: the number of event loops.
    /// - Throws: a one-line error that names the unusable socket.
    init(_ configuration: NodeConfiguration, count: Int) throws(CommandFailure) {
        let activation = try SocketActivation()
        areInherited = activation.descriptors["api"] != nil
        func sockets(_ name: String, _ address: ListenAddress?) throws(CommandFailure) -> [ListeningSocket] {
            do throws(TransportError) {
                if let inherited = activation.descriptors[name] {
                    var sockets: [ListeningSocket] = []
                    for descriptor in inherited { sockets.append(try ListeningSocket.inherited(descriptor: descriptor)) }
                    return sockets
                }
                return try address.map { (address) throws(TransportError) in
                    [try ListeningSocket.bind(try address.socketAddress, count: count)]
                } ?? []
            } catch { throw CommandFailure(exitCode: 1, message: error.message) }
        }
        api = try sockets("api", configuration.listen.api)
        mesh = try sockets("mesh", configuration.listen.mesh)
        admin = try sockets("admin", configuration.listen.admin)
        try check(configuration)
    }

    /// The URL that clients are given.
    func apiURL(_ configuration: NodeConfiguration) -> String {
        configuration.advertise.api ?? "\(configuration.tls == nil ? "http" : "https")://\(api[0].address)"
    }

    /// Applies the rules for `listen` to inherited sockets as well.
    private func check(_ configuration: NodeConfiguration) throws(CommandFailure) {
        let isSecured = configuration.tls != nil || !configuration.trustedProxies.isEmpty
        for socket in api + admin where !isSecured && !socket.address.isLoopback {
            throw CommandFailure(
                exitCode: 2,
                message:
                    "the socket at \(socket.address) was inherited for the API, where tokens would cross the network in the "
                    + "clear; allowed: a loopback address, or a certificate in `tls`, or the proxies in front of it in `trustedProxies`"
            )
        }
        for (name, socket, url) in [
            ("api", api[0], configuration.advertise.api), ("mesh", mesh[0], configuration.advertise.mesh),
        ] where url == nil && socket.address.isWildcard {
            throw CommandFailure(
                exitCode: 2,
                message:
                    "the socket at \(socket.address) was inherited, which is not a reachable address; specify in `advertise.\(name)` "
                    + "where others reach it")
        }
    }
}

/// Listening sockets inherited through systemd's socket activation (sd_listen_fds(3)). They outlive this process.
struct SocketActivation: Equatable {
    /// The valid socket names, in the order in which they are assigned to unnamed sockets.
    static let names = ["api", "mesh", "admin"]
    private static let firstDescriptor: Int32 = 3
    private static let maximumSockets = 64

    /// Descriptors by name.
    private(set) var descriptors: [String: [Int32]] = [:]

    /// - Parameters:
    ///   - variable: looks up an environment variable.
    ///   - process: this process's id. Sockets meant for another process are ignored.
    /// - Throws: a failure with exit code 2 if a socket would not be served, because its clients would wait forever.
    init(
        _ variable: (String) -> String? = { name in getenv(name).map { String(cString: $0) } }, process: Int32 = getpid()
    ) throws(CommandFailure) {
        guard variable("LISTEN_PID") == "\(process)", let count = variable("LISTEN_FDS").flatMap({ Int($0) }), count > 0
        else {
            return
        }
        guard count <= Self.maximumSockets else {
            throw CommandFailure(
                exitCode: 2, message: "\(count) sockets were inherited; allowed: at most \(Self.maximumSockets)")
        }
        let passedNames = (variable("LISTEN_FDNAMES") ?? "").split(separator: ":", omittingEmptySubsequences: false).map(
            String.init)
        let areNamed = passedNames.contains { Self.names.contains($0) }
        for index in 0..<count {
            let name =
                areNamed
                ? (index < passedNames.count ? passedNames[index] : "") : (index < Self.names.count ? Self.names[index] : "")
            guard Self.names.contains(name) else {
                throw CommandFailure(
                    exitCode: 2,
                    message: areNamed
                        ? "a socket with the name “\(name)” was inherited; allowed in FileDescriptorName=: api, mesh, admin"
                        : "\(count) sockets without names were inherited; allowed: one for the API, one for the mesh, one for "
                            + "operators, or more with FileDescriptorName=")
            }
            descriptors[name, default: []].append(Self.firstDescriptor + Int32(index))
        }
    }
}
