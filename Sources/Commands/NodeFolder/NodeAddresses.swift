import CommandLine
import Configuration
import Glibc
import OperatingSystem
import Transport

/// The listen addresses and advertised addresses of a new node.
package struct NodeAddresses: Sendable, Equatable {
    package var api: ListenAddress
    package var mesh: ListenAddress
    /// Set only if they differ from the listen addresses.
    package var advertisedAPI: String?
    package var advertisedMesh: HostAndPort?

    package static let defaultAPIPort = 8101
    package static let defaultMeshPort = 8201
    /// How many ports are tried, from the default upwards, to find a free one.
    private static let maxPortAttempts = 100

    /// - Parameter local: this machine's local address on the route to the federation.
    package init(_ invocation: Invocation, local: String) throws(CommandFailure) {
        if let mesh = invocation.text(.advertiseMesh) { advertisedMesh = HostAndPort(mesh) }
        if let api = invocation.text(.advertiseAPI) {
            guard let url = WebAddress(api), url.isOrigin else {
                throw CommandFailure(
                    exitCode: 2,
                    message: "--advertise-api: \(Quoting.excerpt(api)) is not a URL of the form http(s)://HOST[:PORT]")
            }
            advertisedAPI = api
        }
        if let explicit = invocation.text(.listenMesh).flatMap({ ListenAddress($0) }) {
            mesh = explicit
        } else {
            // If the advertised address is not this machine's own, listen on all interfaces.
            let isLocal = advertisedMesh.map { $0.host == local } ?? true
            let address = isLocal ? local : (local.contains(":") ? "::" : "0.0.0.0")
            let port = advertisedMesh?.port ?? Self.defaultMeshPort
            mesh = ListenAddress(
                address: address, port: advertisedMesh == nil ? Self.freePort(address, from: port) : port)
        }
        if mesh.isWildcard, advertisedMesh == nil { advertisedMesh = HostAndPort(host: local, port: mesh.port) }
        if let explicit = invocation.text(.listenAPI).flatMap({ ListenAddress($0) }) {
            api = explicit
        } else {
            api = ListenAddress(address: "127.0.0.1", port: Self.freePort("127.0.0.1", from: Self.defaultAPIPort))
        }
        if api.isWildcard, advertisedAPI == nil {
            advertisedAPI = "https://\(HostAndPort(host: local, port: api.port))"
        }
    }

    /// The names for the node's certificate, besides the local address on the route to the federation.
    package static func names(_ invocation: Invocation) -> [String] {
        let listening = invocation.text(.listenMesh).flatMap { ListenAddress($0) }
        return [
            invocation.text(.advertiseMesh).flatMap { HostAndPort($0)?.host },
            invocation.text(.advertiseAPI).flatMap { WebAddress($0)?.host },
            listening.flatMap { $0.isWildcard ? nil : $0.address },
        ].compactMap { $0 }.uniqued
    }

    /// The source address of this machine's outbound connections. No packet is sent to find it.
    package static var outboundAddress: String {
        let descriptor = socket(AF_INET, Int32(SOCK_DGRAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
        guard descriptor >= 0 else { return "127.0.0.1" }
        defer { close(descriptor) }
        // TEST-NET-1 (RFC 5737) follows the default route and belongs to nobody.
        var address = IPv4SocketAddress([192, 0, 2, 1], port: 9)
        let isKnown = address.withPointer { connect(descriptor, $0, $1) == 0 && getsockname(descriptor, $0, &$1) == 0 }
        return isKnown ? address.bytes.map(String.init).joined(separator: ".") : "127.0.0.1"
    }

    /// The first free port from `first` upwards.
    package static func freePort(_ address: String, from first: Int) -> Int {
        (first...Int(UInt16.max)).prefix(maxPortAttempts).first { isFree(address, $0) } ?? first
    }

    private static func isFree(_ address: String, _ port: Int) -> Bool {
        guard let bytes = AddressBytes.parse(address), bytes.count == 4 else { return true }
        let descriptor = socket(AF_INET, Int32(SOCK_STREAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
        guard descriptor >= 0 else { return true }
        defer { close(descriptor) }
        var one: Int32 = 1
        setsockopt(descriptor, SOL_SOCKET, SO_REUSEADDR, &one, socklen_t(MemoryLayout<Int32>.size))
        var socketAddress = IPv4SocketAddress(bytes, port: UInt16(port))
        return socketAddress.withPointer { bind(descriptor, $0, $1) == 0 }
    }
}

extension ListenAddress {
    /// Why a node cannot listen here; nil if it can.
    package var bindProblem: String? {
        do throws(TransportError) {
            try ListeningSocket.bind(try socketAddress, count: 1).close()
            return nil
        } catch { return error.message }
    }
}
