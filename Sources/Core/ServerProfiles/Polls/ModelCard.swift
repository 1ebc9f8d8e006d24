import Base
import Gossip
import Transport

/// An entry in a server's list of models. Servers use the same members differently, so anything unreadable counts as absent.
package struct ModelCard {
    package let id: String
    /// The other names by which a model's entry may refer to it.
    var aliases: [String]
    /// The name that requests must have, if the server would misread others.
    var requestName: String?
    /// The entry as the server wrote it.
    let members: WireValue
    /// What the list alone shows about the model.
    var observation = Observation(state: .running)

    init(id: String, members: WireValue = .members([:])) {
        self.id = id
        self.members = members
        aliases = (members["aliases"]?.items ?? []).compactMap(\.text)
        observation.contextTokens =
            members["max_model_len"]?.positiveInteger ?? members["meta"]?["n_ctx"]?.positiveInteger
            ?? members["max_input_tokens"]?.positiveInteger ?? members["context_window"]?.positiveInteger
        observation.base = parent
        observation.weights = root ?? id
        // Most servers give the time of the request as `created`.
        setEdition(by: ["owned_by", "root", "parent", "max_model_len", "max_input_tokens"].map { members[$0] })
    }

    /// Nil if the response is not a list of models. An empty one may be null, and some services send a bare array.
    package static func list(in response: BufferedHTTPResponse) -> [ModelCard]? {
        guard let root = response.json, let data = root.items == nil ? root["data"] : root,
            let items = data.isNull ? [] : data.items
        else { return nil }
        let cards = items.compactMap { item in item["id"]?.text.map { ModelCard(id: $0, members: item) } }
        return cards.count == items.count ? cards : nil
    }

    package var names: [String] { [id] + aliases.filter { $0 != id } }
    var owner: String? { members["owned_by"]?.text }
    var root: String? { members["root"]?.text }
    /// The base model of a LoRA adapter.
    var parent: String? { members["parent"]?.text }
    var listed: ListedModel { ListedModel(id: id, aliases: Array(names.dropFirst()), parent: parent) }

    /// - Parameter values: those that change when the model is replaced, and only then.
    mutating func setEdition(by values: [WireValue?]) {
        observation.edition = String(decoding: WireValue.list(values.map { $0 ?? .null }).json, as: UTF8.self)
    }
}

/// A model as a `discover` entry sees it.
package struct ListedModel: Codable, Hashable, Sendable {
    package var id: String
    /// The other names that the server accepts for it.
    package var aliases: [String]
    /// The base model of a LoRA adapter.
    package var parent: String?

    package init(id: String, aliases: [String] = [], parent: String? = nil) {
        self.id = id
        self.aliases = aliases
        self.parent = parent
    }

    package var names: [String] { [id] + aliases }
}
