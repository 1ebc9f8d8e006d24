import APITypes
import Dialects
import LocalModels
import Routing
import Transport

extension ParsedRequest {
    /// The request with a group's defaults in place of what it leaves out.
    func filled(with defaults: RequestDefaults?, _ call: Call) async throws(APIError) -> ParsedRequest {
        guard let defaults, let api = route.defaultsAPI else { return self }
        let bytes = bytes(of: call)
        let memory = call.client.memory
        let parsed = try await offLoop(.parsing(bytes.count)) { () throws(APIError) -> ParsedRequest in
            guard let edits = defaults.edits(for: bytes, in: api) else { return self }
            let filled = try APIError.ifShort { () throws(MemoryShortage) in
                try GeneratedBody(bytes, with: edits.splices, charging: memory)
            }
            var draft = draft
            draft.body = filled
            draft.filledFields = edits.filled
            let facts = try BodyFacts(filled.bytes, route, contentTypes: [], memory: memory)
            return ParsedRequest(route: route, body: body, facts: facts, draft: draft)
        }
        if let filled = parsed.draft.filledFields { call.lineAttempt?.addedDefaults = defaults.json(of: filled) }
        return parsed
    }
}

extension InferenceRoute {
    /// Nil for a route that takes no defaults.
    fileprivate var defaultsAPI: RequestDefaults.API? {
        switch self {
        case .chat: .chat
        case .completions: .completions
        case .messages: .messages
        case .responses: .responses
        default: nil
        }
    }
}
