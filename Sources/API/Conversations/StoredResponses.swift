import APITypes
import Base
import Gossip
import OperatingSystem
import Storage
import Transport

extension NodeAPI {
    func registerStoredResponses(in registry: inout Registry) {
        registry.route(
            "storedResponse", .get, "/v1/responses/{id}/input_items", role: .user, handler: storedResponse,
            .init(
                .storedData, "List a response's input items",
                query: [
                    .init(name: "limit", text: "maximum number of items; default 20", schema: .count(1...100)),
                    .init(name: "order", text: "the order of the input items", schema: .word(["asc", "desc"])),
                    .init(name: "after", text: "start after the item with this id"),
                ],
                response: .anything))
        registry.route(
            "storedResponse", .post, "/v1/responses/{id}/cancel", role: .user, handler: storedResponse,
            .init(
                .storedData, "Cancel a background response", text: "A response that has ended is returned unchanged.",
                response: .anything))
        registry.route(
            "storedResponse", .get, "/v1/responses/{id}", role: .user, handler: storedResponse,
            .init(
                .storedData, "Get a stored response",
                text: "Any node forwards to the node that stores it. A 503 names that node if it is offline.",
                response: .anything))
        registry.route(
            "storedResponse", .delete, "/v1/responses/{id}", role: .user, handler: storedResponse,
            .init(
                .storedData, "Delete a response", response: ["id": .text, "object": .text, "deleted": .boolean]))
        registry.resources[.response] = handleResponseQuery
        if let responses { registry.personalData.append(responses) }
    }

    /// `/v1/responses/{id}` and its subpaths.
    func storedResponse(_ call: HTTPCall) async throws(APIError) {
        let rest = call.path.dropFirst("/v1/responses/".count)
        let parts = rest.split(separator: "/", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
        let (name, subpath) = (parts.first ?? "", parts.count > 1 ? parts[1] : nil)
        let verb: StoredObjectQuery.Verb
        var arguments: [String: String] = [:]
        switch (call.exchange.request.head.method, subpath) {
        case (.get, nil), (.head, nil): verb = .read
        case (.delete, nil): verb = .delete
        case (.get, "input_items"), (.head, "input_items"):
            verb = .inputItems
            for key in ["limit", "order", "after"] {
                arguments[key] = call.exchange.query(key).map { String($0.prefix(200)) }
            }
        case (.post, "cancel"): verb = .cancel
        case (_, nil), (_, "input_items"), (_, "cancel"):
            throw APIError(
                405, code: "method_not_allowed",
                "allowed methods: GET and DELETE for a stored response, GET for its input_items, POST to cancel")
        default: throw APIError(404, code: "unknown_route", "only /input_items or /cancel may follow a response id")
        }
        if call.exchange.query("stream") == "true" {
            throw APIError(400, code: "unsupported_parameter", parameter: "stream", "a stored response cannot be streamed")
        }
        await pass(try await ask(verb, try responseID(name), arguments: arguments, call), call)
    }

    private func responseID(_ name: String) throws(APIError) -> StoredObjectID {
        guard let id = StoredObjectID(name), id.kind == .response else {
            throw APIError(404, code: "response_not_found", "no response \(name.prefix(200)) is stored: \(storageHint)")
        }
        return id
    }

    /// What it takes for a response to be stored on this node.
    var storageHint: String {
        if responses == nil {
            return "this node stores no responses (its setting responses.store is off), so send the whole conversation"
        }
        return settings.storesResponsesByDefault
            ? "a response is not stored if its request has `\"store\": false`"
            : "a response is stored only if its request has `\"store\": true` (the node's setting responses.storeByDefault is off)"
    }
}
