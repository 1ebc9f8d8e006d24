import CLinux
import Glibc

/// Sends datagrams to a Unix domain socket, addressed by path or by a name in Linux's abstract namespace (`@NAME`, unix(7)).
package final class UnixDatagramSender: Sendable {
    private let descriptor: Int32
    private let address: sockaddr_un
    private let length: socklen_t

    /// Maximum length of a socket path, in bytes.
    package static let pathBytes = MemoryLayout.size(ofValue: sockaddr_un().sun_path) - 1

    /// Fails if the path is empty or too long, or if no socket can be created.
    package init?(to path: String) {
        guard !path.isEmpty, path.utf8.count <= Self.pathBytes else { return nil }
        var address = sockaddr_un()
        address.sun_family = sa_family_t(AF_UNIX)
        withUnsafeMutableBytes(of: &address.sun_path) {
            $0.copyBytes(from: path.utf8)
            if path.hasPrefix("@") { $0[0] = 0 }
        }
        self.address = address
        // An abstract name is delimited by the address length, not by a NUL byte.
        length =
            path.hasPrefix("@")
            ? socklen_t(MemoryLayout<sa_family_t>.size + path.utf8.count) : socklen_t(MemoryLayout<sockaddr_un>.size)
        descriptor = socket(AF_UNIX, Int32(SOCK_DGRAM.rawValue) | Int32(SOCK_CLOEXEC.rawValue), 0)
        guard descriptor >= 0 else { return nil }
    }

    deinit { if descriptor >= 0 { close(descriptor) } }

    /// - Parameter waits: whether to block until the receiver has room. Otherwise the datagram is dropped.
    /// - Returns: the error, or nil on success.
    package func send(_ text: String, waits: Bool = false) -> String? {
        var address = address
        let bytes = Array(text.utf8)
        let sent = withUnsafePointer(to: &address) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
                sendto(descriptor, bytes, bytes.count, Int32(MSG_NOSIGNAL) | (waits ? 0 : Int32(MSG_DONTWAIT)), $0, length)
            }
        }
        return sent < 0 ? String(cString: strerror(mesh_errno())) : nil
    }
}

/// An IPv4 address and port, for commands that call the socket API directly.
package struct IPv4SocketAddress {
    private var raw = sockaddr_in()

    /// - Parameter bytes: the four bytes of the address.
    package init(_ bytes: [UInt8], port: UInt16) {
        raw.sin_family = sa_family_t(AF_INET)
        raw.sin_port = port.bigEndian
        withUnsafeMutableBytes(of: &raw.sin_addr.s_addr) { $0.copyBytes(from: bytes) }
    }

    package var bytes: [UInt8] { withUnsafeBytes(of: raw.sin_addr.s_addr) { Array($0) } }
    package var port: UInt16 { UInt16(bigEndian: raw.sin_port) }

    /// Passes the address and its length as socket calls take them. The pointer is valid during the call only.
    package mutating func withPointer<Value>(_ body: (UnsafeMutablePointer<sockaddr>, inout socklen_t) -> Value) -> Value {
        var length = socklen_t(MemoryLayout<sockaddr_in>.size)
        return withUnsafeMutablePointer(to: &raw) {
            $0.withMemoryRebound(to: sockaddr.self, capacity: 1) { body($0, &length) }
        }
    }
}
