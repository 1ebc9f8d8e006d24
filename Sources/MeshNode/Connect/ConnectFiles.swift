import FoundationEssentials
import Glibc
import Transport
import Trust

/// Where the user's tools find `meshnode connect`.
struct LocalAddress: Codable, Sendable {
    /// Below the ports that the kernel gives to outgoing connections.
    var port = UInt16.random(in: 20_000..<32_000)
    var key = "mlocal_" + Digest.hex(Random.bytes(24))
    /// The files into which `meshnode setup` has written port or key.
    var clientFiles: [String] = []

    var url: String { "http://127.0.0.1:\(port)" }
    var socket: SocketAddress { SocketAddress(bytes: [127, 0, 0, 1], port: port) }
    /// Whether another user listens on the port.
    var isForeign: Bool { SocketOwner.isForeign(socket, remote: SocketAddress(bytes: [127, 0, 0, 1], port: 0)) }

    func isSame(as other: LocalAddress) -> Bool { port == other.port && key == other.key }
}

/// What `meshnode connect` remembers of a federation, so that it starts while the first node is away.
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

    init() throws(CommandFailure) { directory = try TokenStore.own().directory }

    var addressFile: String { "\(directory)/connect.json" }
    var federationFile: String { "\(directory)/connect-nodes.json" }
    /// Login nodes share home directories, and each runs its own process.
    func ofThisMachine(_ ending: String) -> String { "\(directory)/connect-\(NodeName.machine ?? "here").\(ending)" }

    var address: LocalAddress? { read(addressFile) }
    var federation: KnownFederation? { read(federationFile) }
    var isLocked: Bool { FileLock.isHeld(ofThisMachine("lock")) }

    /// The address of the user's running process.
    var running: LocalAddress? {
        guard isLocked, let address = addressHere ?? address, !address.isForeign else { return nil }
        return address
    }

    /// Where this machine's process listens. Another machine may have changed the shared address since.
    private var addressHere: LocalAddress? { read(ofThisMachine("address")) }

    /// On a full disk the shared address stands in for it.
    private func recordHere(_ address: LocalAddress) {
        guard addressHere?.isSame(as: address) != true else { return }
        let path = ofThisMachine("address")
        if (try? write(encode(address), to: path)) == nil { unlink(path) }
    }

    private func read<Value: Decodable>(_ path: String) -> Value? {
        try? JSONDecoder().decode(Value.self, from: Data(SecretFile.readOwn(path)))
    }

    func prepare() throws(CommandFailure) {
        do { try SecretFile.makeDirectory(directory) } catch { throw CommandFailure(exitCode: 1, message: error.message) }
    }

    func write(_ text: String, to path: String) throws(CommandFailure) {
        do { try SecretFile.write(path, Array(text.utf8)) } catch {
            throw CommandFailure(exitCode: 1, message: error.message)
        }
    }

    /// Listens on the user's port. If somebody else has it, who may have been sent the key, takes a new port and a new key.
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
            recordHere(new)
            if let old {
                Output.note(
                    "another program holds port \(old.port): taking port \(new.port) and a new key; restart your tools")
                for path in old.clientFiles { update(path, from: old, to: new) }
            }
            return (new, socket)
        }
        throw CommandFailure(exitCode: 1, message: "no free port was found on 127.0.0.1")
    }

    /// Listens on the shared address if another machine has changed it: the user's tools on this one have it too.
    ///
    /// - Returns: nil if it is unchanged, or cannot be taken just now.
    func follow(from current: LocalAddress) -> (LocalAddress, ListeningSocket)? {
        guard let shared = address, !shared.isSame(as: current) else { return nil }
        if let socket = bind(shared) { return (shared, socket) }
        // Two processes of this user on one network must not drive each other from port to port.
        return shared.isForeign ? try? listen() : nil
    }

    private func bind(_ address: LocalAddress) -> ListeningSocket? {
        guard let socket = try? ListeningSocket.bind(address.socket, count: 1) else { return nil }
        recordHere(address)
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
