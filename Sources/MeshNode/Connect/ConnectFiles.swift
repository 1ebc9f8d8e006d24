import FoundationEssentials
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
        guard isLocked, let address,
            !SocketOwner.isForeign(address.socket, remote: SocketAddress(bytes: [127, 0, 0, 1], port: 0))
        else { return nil }
        return address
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
        if let old, let socket = try? ListeningSocket.bind(old.socket, count: 1) { return (old, socket) }
        for _ in 0..<100 {
            let new = LocalAddress(clientFiles: old?.clientFiles ?? [])
            guard let socket = try? ListeningSocket.bind(new.socket, count: 1) else { continue }
            try write(encode(new), to: addressFile)
            if let old {
                Output.note(
                    "another program holds port \(old.port): taking port \(new.port) and a new key; restart your tools")
                for path in old.clientFiles { update(path, from: old, to: new) }
            }
            return (new, socket)
        }
        throw CommandFailure(exitCode: 1, message: "no free port was found on 127.0.0.1")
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
