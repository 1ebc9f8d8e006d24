import APITypes
import Base
import ClientCommands
import ClientSetup
import Configuration
import Gossip
import OperatingSystem
import Selection

/// The steps of `meshnode setup` that only Open WebUI needs: it serves many people, and embeds their documents.
package struct OpenWebUISetup {
    /// Has a node accept the end users of a key, and returns the secret. `names` are those by which `endUsers` can name the key, the most
    /// specific first.
    package typealias AllowEndUsers = (_ names: [String], JoinFolder) throws(CommandFailure) -> String

    /// The person who holds its key at a shared node.
    private static let person = "open-webui"

    private let user: NodeClient
    /// Set if the node is this machine's shared one, and the caller acts as its operator or gives a key.
    private var own: (folder: JoinFolder, asOperator: NodeClient)?

    init(user: NodeClient) throws(CommandFailure) {
        self.user = user
        guard let shared = LocalNode.shared, shared.address.matches(user.node),
            let (node, credential) = shared.operatorCredential,
            user.apiKey != nil || KeysCommand.Identity(of: user)?.role == "operator"
        else { return }
        own = (shared.folder, try NodeClient(node: node, credential: credential))
    }

    /// - Parameter given: the name that the user has chosen, if any.
    func chooseEmbeddingModel(given: String?, beside chat: ModelsResponse.Model, for target: inout ClientTarget)
        throws(CommandFailure)
    {
        // The vectors of its documents fit only the model that has made them.
        guard given != nil || OpenWebUI.storedEmbeddingModel(target) == nil else { return }
        let found: ListedOffer? = if let given { try embeddingModel(named: given) } else { try embeddingModel(beside: chat) }
        guard let found else {
            return Output.note(
                "no embedding model runs beside \(target.model), so Open WebUI will download its own: name one with --embedding-model"
            )
        }
        target.openWebUI.embeddingModel = found
        Output.note("documents are embedded by \(Quoting.cut(found.id)); reindex any that another model has embedded")
    }

    private func embeddingModel(named name: String) throws(CommandFailure) -> ListedOffer {
        let model = try user.model(named: name)
        guard model.capabilities.isEmpty || model.capabilities.contains("embeddings") else {
            throw CommandFailure(
                exitCode: 2,
                message: "--embedding-model: \(Quoting.cut(name)) makes no embeddings; meshnode models lists those that do")
        }
        var offer = model.offer
        // The name may choose a site.
        offer.id = name
        return offer
    }

    private func embeddingModel(beside chat: ModelsResponse.Model) throws(CommandFailure) -> ListedOffer? {
        try decode(ModelsResponse.self, user.get("/v1/models")).data.map(\.offer).first { $0.embeds(beside: chat.offer) }
    }

    /// A key for Open WebUI alone, so that its users do not act as the operator. Nil unless the node is the caller's own.
    func ownKey(for target: ClientTarget, now: Int64) throws(CommandFailure) -> (key: String, summary: String)? {
        guard let node = own?.asOperator else { return nil }
        if let given = user.apiKey { return (given, ClientKey.givenSummary) }
        let listed = try decode(KeyList.self, node.get("\(KeysCommand.path)?all=true")).data
        if let kept = ClientKey.keep(OpenWebUI.storedKey(target), among: listed, now: now) { return kept }
        let (key, expiresAt) = try UsersCommand.makeKey(for: Self.person, at: node)
        return (key, "made for the person \(Self.person), valid until \(Quoting.cut(expiresAt))")
    }

    /// Takes back a key that `ownKey` has made, and that will not be saved.
    func revokeIfNew(_ key: String, _ target: ClientTarget) {
        guard let own, key != user.apiKey, key != OpenWebUI.storedKey(target), let id = ClientKey.id(of: key) else { return }
        _ = try? own.asOperator.get("\(KeysCommand.path)/\(id)", method: "DELETE")
    }

    /// Has the caller's own node count each user. Returns the secret, or nil after saying what is left to do.
    ///
    /// - Parameter holder: has Open WebUI's key.
    func countUsers(of holder: NodeClient, by allow: AllowEndUsers) -> String? {
        if let own, let identity = KeysCommand.Identity(of: holder), let id = identity.key {
            let names = [id, identity.subject?.hasPrefix(UserIdentity.staticPrefix) == true ? identity.username : nil]
            do throws(CommandFailure) {
                let secret = try allow(names.compactMap(\.self), own.folder)
                Output.write("each of its users is counted alone\n")
                return secret
            } catch { Output.note(error.message) }
        }
        Output.note("its users count as one, unless the node's operator has set endUsers: see \(ManualPage.clients)")
        return nil
    }

    static func toolsWarning(for model: String) -> String {
        "\(model) refuses tools, which Open WebUI sends with each chat: choose another model, "
            + "or switch off its Builtin Tools in Admin Panel > Settings > Models"
    }
}

extension ModelsResponse.Model {
    fileprivate var offer: ListedOffer {
        ListedOffer(
            id: id, contextTokens: context_tokens, capabilities: capabilities, sites: sites.map(\.site),
            paths: sites.flatMap { $0.data_paths ?? [] }.compactMap(DataPath.init(rawValue:)))
    }
}
