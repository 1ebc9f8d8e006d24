import Base

/// Somebody else's service, as `backend.hosted` declares it. Each request may count against a limit or cost money, so a node asks for its list alone.
struct HostedService: ServerProfile {
    let name: String? = nil
    let checkedVersions: [CheckedVersion] = []

    /// Whether a response to the request for its list says that it has none, or none for this key.
    static func lacksList(status: Int) -> Bool { [200, 403, 404, 405, 501].contains(status) }

    func interpret(_ card: inout ModelCard) {
        let stated = card.members["context_length"] ?? card.members["context_window"]
        card.observation.contextTokens = card.observation.contextTokens ?? stated?.positiveInteger
    }
}
