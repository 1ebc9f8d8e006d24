import Base
import Trust

/// What shows a node who asks.
struct CallerCredential: Sendable {
    enum Source: Equatable, Sendable {
        /// By a file or the environment.
        case given
        /// By `meshnode login` at this federation.
        case login(String)
    }

    let token: String
    let source: Source

    /// Where a node is looked for that nobody named.
    static let ownNode = "http://127.0.0.1:8101"

    /// Nothing that could end a header line.
    var isUsable: Bool { token.utf8.allSatisfy { $0 > 32 && $0 < 127 } }

    /// The node to ask, and the token for it: from the file of `--token-file`, from MESHNODE_TOKEN, or of the stored login.
    static func find(_ invocation: Invocation) throws(CommandFailure) -> (node: String, CallerCredential) {
        let node = invocation.text(.node)
        if let token = try given(invocation) { return (node ?? ownNode, CallerCredential(token: token, source: .given)) }
        let store = try TokenStore.own()
        guard !(try store.read()).federations.isEmpty else {
            if let own = ofOperator(for: node) { return own }
            throw CommandFailure(
                exitCode: 2,
                message: "no token: run meshnode login, or put one into MESHNODE_TOKEN or a file named by --token-file")
        }
        let issued = try TokenKeeper(store: store).token(node: node, federation: nil)
        if let warning = issued.warning { Output.note(warning) }
        let credential = CallerCredential(token: issued.token.accessToken, source: .login(issued.choice.federation))
        return (node ?? issued.choice.login.node, credential)
    }

    /// The token of `--token-file` or MESHNODE_TOKEN.
    static func given(_ invocation: Invocation) throws(CommandFailure) -> String? {
        guard let file = invocation.text(.tokenFile) else {
            return Environment.value("MESHNODE_TOKEN").map { SecretText.token(in: Array($0.utf8)) }
        }
        do { return SecretText.token(in: try SecretFile.read(file)) } catch {
            throw CommandFailure(exitCode: 1, message: error.message)
        }
    }

    /// The operator's token of a node that was set up here, an authority first. It goes to that node's own address only.
    private static func ofOperator(for node: String?) -> (node: String, CallerCredential)? {
        let nodes = JoinFolder.nearby.compactMap { folder in
            (try? NodeConfiguration.load(path: folder.configurationFile)).map { (folder, $0) }
        }
        for (folder, configuration) in nodes.filter({ $0.1.trust.issuer != nil }) + nodes {
            let url =
                configuration.advertise.api ?? "\(configuration.tls == nil ? "http" : "https")://\(configuration.listen.api)"
            guard node.map({ WebAddress($0)?.origin == WebAddress(url)?.origin }) ?? true,
                let bytes = try? SecretFile.read(folder.operatorTokenFile)
            else { continue }
            Output.note("using \(folder.operatorTokenFile) for \(url)")
            return (url, CallerCredential(token: SecretText.token(in: bytes), source: .given))
        }
        return nil
    }
}
