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
