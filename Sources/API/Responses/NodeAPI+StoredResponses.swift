import Base
import Globus
import Gossip
import Routing
import Storage
import Transport

extension NodeAPI {
    /// `/v1/responses/{id}` and what is below it.
    func storedResponse(_ call: HTTPCall) async throws(APIError) {
        let rest = call.path.dropFirst("/v1/responses/".count)
        let parts = rest.split(separator: "/", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
        let (name, below) = (parts.first ?? "", parts.count > 1 ? parts[1] : nil)
        let verb: KeptQuestion.Verb
        var arguments: [String: String] = [:]
        switch (call.exchange.request.head.method, below) {
        case (.get, nil), (.head, nil): verb = .read
        case (.delete, nil): verb = .delete
        case (.get, "input_items"), (.head, "input_items"):
            verb = .inputItems
            for key in ["limit", "order", "after"] {
                arguments[key] = call.exchange.query(key).map { String($0.prefix(200)) }
            }
        case (.post, "cancel"):
            throw APIError(
                400, code: "not_in_background",
                "only responses that are made in the background can be cancelled, and none are here; close the connection of one "
                    + "that is under way")
        case (_, nil), (_, "input_items"), (_, "cancel"):
            throw APIError(405, code: "method_not_allowed", "a stored response takes GET and DELETE, its input_items GET")
        default: throw APIError(404, code: "unknown_route", "a stored response has input_items and cancel, and nothing else")
        }
        if call.exchange.query("stream") == "true" {
            throw APIError(400, code: "unsupported_parameter", parameter: "stream", "a stored response is given whole")
        }
        await pass(try await ask(verb, try responseID(name), arguments: arguments, call), call)
    }

    func responseID(_ name: String) throws(APIError) -> KeptID {
        guard let id = KeptID(name), id.kind == .response else {
            throw APIError(
                404, code: "response_not_found",
                "no response \(name.prefix(200)) is kept: those are whose answer says `\"store\": true`")
        }
        return id
    }

    /// What the caller is told of a response that is kept here.
    func answerOnResponse(_ question: KeptQuestion, _ asker: KeptAsker) async -> MeshAnswer {
        let id = question.id
        do throws(StorageError) {
            guard let shelf = facts.responses, let found = try await shelf.find(id, now: Self.nowSeconds),
                asker.owns(found.owner)
            else {
                return .refusal(404, "response_not_found", "you have no response \(id): it was deleted, or its time is over")
            }
            if question.verb != .delete, !asker.isOurs, let name = staying(found.dataClasses) {
                return .refusal(
                    403, "data_policy_refused",
                    "this response bears the data class \(name), which keeps it at \(router.me.site): ask a node of that site"
                )
            }
            switch question.verb {
            case .read: return MeshAnswer(200, "application/json", Array(found.response.utf8))
            case .delete:
                _ = try await shelf.delete(id)
                let told = WireValue.members(["id": .string(id), "object": .string("response"), "deleted": .bool(true)])
                return MeshAnswer(200, "application/json", told.json)
            case .inputItems:
                guard let page = InputItems.page(Self.read(found.input).items ?? [], question.arguments) else {
                    return .refusal(
                        400, "invalid_parameter", "`limit` is 1 to 100, `order` asc or desc, `after` the id of an item")
                }
                return MeshAnswer(200, "application/json", page.json)
            case .context:
                let items = (Self.read(found.input).items ?? []) + (Self.read(found.response)["output"]?.items ?? [])
                let classes = found.dataClasses.map { WireValue.string($0) }
                return MeshAnswer(
                    200, "application/json", WireValue.members(["items": .list(items), "dataClasses": .list(classes)]).json)
            default: return .refusal(400, "bad_question", "a response is read and deleted, no more")
            }
        } catch {
            control.log(.warning, "stored responses cannot be read: \(error.message)")
            return .refusal(503, "storage_unavailable", "stored responses cannot be read just now")
        }
    }

    /// The first of these labels that lets data go to no other site.
    private func staying(_ classes: [String]) -> String? {
        classes.first { facts.data.demands(told: [$0]).paths?.contains(.peer) == false }
    }

    /// What we wrote ourselves, of whatever size.
    private static func read(_ json: String) -> WireValue {
        var limits = ParseLimits()
        limits.bytes = json.utf8.count
        return (try? WireJSON.parse(json, limits: limits)) ?? .null
    }
}
