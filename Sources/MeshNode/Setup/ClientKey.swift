import Base
import Trust

/// The API key of the user's clients, in a file that shells can read: `. FILE` puts it into `MESHNODE_KEY`.
///
/// It has a variable of its own: some clients send what is in OPENAI_API_KEY to OpenAI, whatever they are configured to use.
struct ClientKey {
    static let variable = "MESHNODE_KEY"
    /// Less than this many seconds before its end a key is replaced.
    static let renewalSeconds: Int64 = 86_400

    /// Beside the tokens of `meshnode login`.
    let path: String

    /// - Parameter isLocal: the key of `meshnode connect`. It has its own file, so that clients set up for a node keep working.
    init(directory: String, isLocal: Bool = false) { path = "\(directory)/\(isLocal ? "connect" : "clients").env" }

    /// The stored key where the node still takes it, or a new one.
    ///
    /// - Parameter user: asks with a token of the user's own: a key cannot make another.
    func ready(for user: NodeClient, now: Int64) throws(CommandFailure) -> (key: String, about: String) {
        let text = try read()
        let listed = try decode(KeysCommand.Keys.self, user.get(KeysCommand.path)).data
        if let key = VariableSettings.value(of: Self.variable, in: text),
            let known = listed.first(where: { $0.id == Self.id(of: key) })
        {
            let end = known.expiresAt.flatMap(Timestamp.seconds)
            if end.map({ $0 - now >= Self.renewalSeconds }) ?? true { return (key, "kept, \(Self.words(known))") }
        }
        let wanted = KeysCommand.Wanted(name: "clients on \(NodeName.machine ?? "a machine")".prefix(64).description)
        let answer = try user.get(KeysCommand.path, method: "POST", json: Array(try encode(wanted).utf8))
        let (made, key) = try KeysCommand.secret(answer)
        try store(key)
        return (key, "made, \(Self.words(made))")
    }

    func store(_ key: String) throws(CommandFailure) {
        let text = try read()
        let start = text.isEmpty ? Array("# The key of your clients for MeshNode. In a shell: . \(path)\n".utf8) : text
        do throws(TrustError) {
            try SecretFile.makeDirectory(String(path[..<(path.lastIndex(of: "/") ?? path.startIndex)]))
            try SecretFile.write(
                path, VariableSettings.merge([Setting(Self.variable, .text(key))], into: start, exported: true))
        } catch { throw CommandFailure(exitCode: 1, message: error.message) }
    }

    private func read() throws(CommandFailure) -> [UInt8] {
        guard FileText.exists(path) else { return [] }
        do throws(TrustError) { return try SecretFile.readOwn(path) } catch {
            throw CommandFailure(exitCode: 1, message: error.message)
        }
    }

    /// `mk_SITE_ID_SECRET`.
    static func id(of key: String) -> String? {
        let parts = key.split(separator: "_", maxSplits: 3)
        return parts.count == 4 ? String(parts[2]) : nil
    }

    private static func words(_ key: KeysCommand.Key) -> String {
        key.expiresAt.map { "good until \(Quoting.cut($0))" } ?? "without an end"
    }
}
