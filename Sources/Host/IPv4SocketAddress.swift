import Glibc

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
