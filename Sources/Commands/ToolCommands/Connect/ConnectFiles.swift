import Base
import ClientCommands
import CommandLine
import Configuration
import Glibc
import OperatingSystem
import Transport
import Trust

/// Where the user's tools find `meshnode connect`.
struct LocalAddress: Codable, Sendable {
    /// A random port below the ports that the kernel gives to outgoing connections.
    var port = UInt16.random(in: 20_000..<32_000)
    var key = "mlocal_" + Digest.hex(Random.bytes(24))
    /// The files into which `meshnode setup` has written port or key.
    var clientFiles: [String] = []

    var url: String { "http://127.0.0.1:\(port)" }
    var socket: SocketAddress { SocketAddress(bytes: [127, 0, 0, 1], port: port) }
    /// Whether another user listens on the port.
    var belongsToOtherUser: Bool {
        SocketOwner.belongsToOtherUser(socket, remote: SocketAddress(bytes: [127, 0, 0, 1], port: 0))
    }

    func isSame(as other: LocalAddress) -> Bool { port == other.port && key == other.key }
}

/// Cached federation data, so that `meshnode connect` can start while the first node is unreachable.
struct KnownFederation: Codable, Equatable, Sendable {
    var name: String
    /// The first node, and its site.
    var homeURL: String
    var homeSite: String
    /// Whether that site has rules on where its users' data may go. Only its own nodes apply them.
    var hasDataRules: Bool
    var nodes: [NodeDiscovery.Node]
}

/// The files of `meshnode connect`, beside the user's tokens.
struct ConnectFiles: Sendable {
    let directory: String

    init() throws(CommandFailure) { directory = try TokenStore.forCurrentUser().directory }

    var addressFile: String { "\(directory)/connect.json" }
    var federationFile: String { "\(directory)/connect-nodes.json" }
    /// The path of a per-machine file. Login nodes share home directories, and each runs its own process.
    func perMachinePath(_ suffix: String) -> String { "\(directory)/connect-\(NodeName.machine ?? "here").\(suffix)" }

    var address: LocalAddress? { read(addressFile) }
    var federation: KnownFederation? { read(federationFile) }
    var isLocked: Bool { FileLock.isHeld(perMachinePath("lock")) }

    /// The address of the user's running process.
    var running: LocalAddress? {
        guard isLocked, let address = machineAddress ?? address, !address.belongsToOtherUser else { return nil }
        return address
    }

    /// Where this machine's process listens. Another machine may have changed the shared address since.
    private var machineAddress: LocalAddress? { read(perMachinePath("address")) }

    /// Saves this machine's address. If the disk is full, the shared address is used instead.
    private func saveMachineAddress(_ address: LocalAddress) {
        guard machineAddress?.isSame(as: address) != true else { return }
        let path = perMachinePath("address")
        if (try? write(encode(address), to: path)) == nil { unlink(path) }
    }

    private func read<Value: Decodable>(_ path: String) -> Value? {
        (try? SecretFile.readOwnedByCurrentUser(path)).flatMap { JSONCoding.decode(Value.self, $0) }
    }

    func prepare() throws(CommandFailure) {
        try orFail { try SecretFile.makeDirectory(directory) }
    }

    func write(_ text: String, to path: String) throws(CommandFailure) {
        try orFail { try SecretFile.write(path, Array(text.utf8)) }
    }

    /// Listens on the user's port. If another process holds it, that process may have received the key, so this picks a new port and a new key.
    func listen() throws(CommandFailure) -> (LocalAddress, ListeningSocket) {
        let old = address
        if let old, let socket = bind(old) { return (old, socket) }
        for _ in 0..<100 {
            let new = LocalAddress(clientFiles: old?.clientFiles ?? [])
            guard let socket = try? ListeningSocket.bind(new.socket, count: 1) else { continue }
            do { try write(encode(new), to: addressFile) } catch {
                socket.close()
                throw error
            }
            saveMachineAddress(new)
            if let old {
                Output.note(
                    "another program uses port \(old.port): switching to port \(new.port) and a new key; restart your tools")
                for path in old.clientFiles { update(path, from: old, to: new) }
            }
            return (new, socket)
        }
        throw CommandFailure(exitCode: 1, message: "no free port was found on 127.0.0.1")
    }

    /// Listens on the shared address if another machine has changed it, because the user's tools on this machine now use it too.
    ///
    /// - Returns: nil if it is unchanged or cannot be bound right now.
    func follow(from current: LocalAddress) -> (LocalAddress, ListeningSocket)? {
        guard let shared = address, !shared.isSame(as: current) else { return nil }
        if let socket = bind(shared) { return (shared, socket) }
        // Two processes of this user in one network namespace must not force each other from port to port.
        return shared.belongsToOtherUser ? try? listen() : nil
    }

    private func bind(_ address: LocalAddress) -> ListeningSocket? {
        guard let socket = try? ListeningSocket.bind(address.socket, count: 1) else { return nil }
        saveMachineAddress(address)
        return socket
    }

    private func update(_ path: String, from old: LocalAddress, to new: LocalAddress) {
        do {
            let file = try FileText(reading: path)
            let text = file.bytes.replacing(old.url.utf8, with: new.url.utf8).replacing(old.key.utf8, with: new.key.utf8)
            guard text != file.bytes else { return }
            try file.replace(with: text, isSecret: text.contains(new.key.utf8))
            Output.note("updated \(path)")
        } catch { Output.note("\(path) still has the old port or key: \(error.message); run meshnode setup again") }
    }
}

/// Asks the kernel which user owns a local TCP socket (`sock_diag(7)`).
enum SocketOwner {
    /// Whether another user owns the IPv4 socket at `local` that is connected to `remote` or listens for it. False if the kernel gives no answer.
    static func belongsToOtherUser(_ local: SocketAddress, remote: SocketAddress) -> Bool {
        let (sockDiagProtocol, byFamily, isRequest) = (Int32(4), UInt16(20), UInt16(1))
        let descriptor = socket(AF_NETLINK, Int32(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue), sockDiagProtocol)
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
        var reply = [UInt8](repeating: 0, count: 512)
        let userOffset = 80
        guard send(descriptor, message, message.count, 0) > 0,
            recv(descriptor, &reply, reply.count, Int32(MSG_DONTWAIT)) >= userOffset + 4
        else { return false }
        return reply.withUnsafeBytes {
            $0.loadUnaligned(fromByteOffset: 4, as: UInt16.self) == byFamily
                && $0.loadUnaligned(fromByteOffset: userOffset, as: uid_t.self) != geteuid()
        }
    }
}
