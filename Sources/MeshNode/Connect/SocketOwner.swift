import Glibc
import Transport

/// Asks the kernel whose a TCP socket on this machine is (`sock_diag(7)`).
enum SocketOwner {
    /// Whether the IPv4 socket at `local` that is connected to `remote`, or listens for it, is another user's. False where the kernel
    /// does not say.
    static func isForeign(_ local: SocketAddress, remote: SocketAddress) -> Bool {
        let (socketDiagnosis, byFamily, isRequest) = (Int32(4), UInt16(20), UInt16(1))
        let descriptor = socket(AF_NETLINK, Int32(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue), socketDiagnosis)
        guard descriptor >= 0 else { return false }
        defer { close(descriptor) }
        var message: [UInt8] = []
        func put(_ values: any FixedWidthInteger...) {
            func bytes(_ value: some FixedWidthInteger) -> [UInt8] { withUnsafeBytes(of: value) { Array($0) } }
            for value in values { message += bytes(value) }
        }
        // nlmsghdr, then inet_diag_req_v2 for all states, on any interface, without a cookie.
        put(UInt32(72), byFamily, isRequest, UInt64(0))
        put(UInt8(AF_INET), UInt8(IPPROTO_TCP), UInt16(0), UInt32.max, local.port.bigEndian, remote.port.bigEndian)
        for address in [local, remote] { message += address.bytes.suffix(4) + [UInt8](repeating: 0, count: 12) }
        put(UInt32(0), UInt64.max)
        var answer = [UInt8](repeating: 0, count: 512)
        let userOffset = 80
        guard send(descriptor, message, message.count, 0) > 0,
            recv(descriptor, &answer, answer.count, Int32(MSG_DONTWAIT)) >= userOffset + 4
        else { return false }
        return answer.withUnsafeBytes {
            $0.loadUnaligned(fromByteOffset: 4, as: UInt16.self) == byFamily
                && $0.loadUnaligned(fromByteOffset: userOffset, as: uid_t.self) != geteuid()
        }
    }
}
