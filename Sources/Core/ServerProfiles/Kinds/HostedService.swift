import Base
import Transport

/// Somebody else's service, as `backend.hosted` declares it. Each request may count against a limit or cost money, so a node asks for its list alone.
struct HostedService: ServerProfile {
    let name: String? = nil
    let checkedVersions: [CheckedVersion] = []

    /// Whether a response to the request for its list says that it has none, or none for this key.
    static func lacksList(status: Int) -> Bool { [200, 403, 404, 405, 501].contains(status) }

    private static let maxPages = 100

    /// Reads a list to its last page. Nil if a page is no list.
    static func allModels(after first: BufferedHTTPResponse, at server: any ServerClient) async throws(TransportError)
        -> [ModelCard]?
    {
        var models: [ModelCard] = []
        var page = first
        for _ in 1..<maxPages {
            let (cards, hasMore) = await offLoop(.parsing(page.body.count)) { [page] in
                (ModelCard.list(in: page), page.json?["has_more"]?.truth == true)
            }
            guard let cards else { return nil }
            // A service that ignores the query sends the same page again.
            guard let last = cards.last, last.id != models.last?.id else { break }
            models += cards
            guard hasMore else { break }
            page = try await server.get("/v1/models?after_id=\(percentEncoded(last.id))")
        }
        return models
    }

    func interpret(_ card: inout ModelCard) {
        let stated = card.members["context_length"] ?? card.members["context_window"]
        card.observation.contextTokens = card.observation.contextTokens ?? stated?.positiveInteger
    }
}
