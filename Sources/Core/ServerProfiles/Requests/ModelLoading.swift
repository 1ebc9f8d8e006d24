import Transport

/// How to have a server load and unload models.
package protocol ModelLoading: Sendable {
    /// - Parameter hungNanoseconds: the time after which a load seems to hang.
    func load(_ model: String, at server: any ServerClient, hungNanoseconds: UInt64) async throws(TransportError)
        -> LoadOutcome
    /// A request that unloads a model, and succeeds for as long as that is there. Nil if the server makes room safely by itself.
    func unloadRequest(for model: String) -> ServerRequest?
}

package enum LoadOutcome {
    case loaded(LoadedModel?)
    case refused(BufferedHTTPResponse)
}

/// What a server says of a model once that is in memory.
package struct LoadedModel {
    var slots: Int?
    /// The context length of one slot.
    var contextTokens: Int?
    var abilities = Abilities()

    package func add(to observation: inout Observation) {
        observation.slots = slots
        if let contextTokens { observation.contextTokens = contextTokens }
        observation.abilities.add(abilities)
    }
}

/// What a poll has found in the memory of a server that loads models by itself.
package struct ServerMemory: Sendable {
    package let loaded: Set<String>
    /// How many models fit, if the server says so.
    package var capacity: Int?
    /// The slots that the loaded models divide, if they have none of their own.
    package var sharedSlots: Int?
    /// The server's own name for each name that the node uses.
    package let names: [String: String]
}
