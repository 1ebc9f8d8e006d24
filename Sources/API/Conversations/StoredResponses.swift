import Base
import Gossip
import Host
import Routing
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
                    .init(name: "order", text: "of input items", schema: .word(["asc", "desc"])),
                    .init(name: "after", text: "start after the item with this id"),
                ],
                response: .anything))
        registry.route(
            "storedResponse", .post, "/v1/responses/{id}/cancel", role: .user, handler: storedResponse,
            .init(
                .storedData, "Cancel a response", text: "Returns 400: background responses are not supported.",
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
        case (.post, "cancel"):
            throw APIError(
                400, code: "not_in_background",
                "only background responses can be cancelled, and this node has none; close the connection of one "
                    + "that is in flight")
        case (_, nil), (_, "input_items"), (_, "cancel"):
            throw APIError(
                405, code: "method_not_allowed",
                "allowed methods: GET and DELETE for a stored response, GET for its input_items")
        default: throw APIError(404, code: "unknown_route", "only /input_items or /cancel may follow a response id")
        }
        if call.exchange.query("stream") == "true" {
            throw APIError(400, code: "unsupported_parameter", parameter: "stream", "a stored response cannot be streamed")
        }
        await pass(try await ask(verb, try responseID(name), arguments: arguments, call), call)
    }

    func responseID(_ name: String) throws(APIError) -> StoredObjectID {
        guard let id = StoredObjectID(name), id.kind == .response else {
            throw APIError(
                404, code: "response_not_found",
                "no response \(name.prefix(200)) is stored: stored responses have `\"store\": true`")
        }
        return id
    }

    /// Handles a query about a response stored on this node.
    func handleResponseQuery(_ query: StoredObjectQuery, _: StoredObjectID, _ requester: StoredObjectRequester) async
        -> MeshResponse
    {
        let id = query.id
        do throws(StorageError) {
            guard let store = self.responses, let found = try await store.find(id, now: wallSeconds()),
                requester.owns(found.owner)
            else {
                return .refusal(404, "response_not_found", "you have no response \(id): it was deleted, or has expired")
            }
            if query.verb != .delete, !requester.isOurs, let name = siteBoundClass(found.dataClasses) {
                return .refusal(
                    403, "data_policy_refused",
                    "this response has the data class \(name), which keeps it at \(router.me.site): ask a node of that site"
                )
            }
            switch query.verb {
            case .read: return MeshResponse(200, "application/json", Array(found.response.utf8))
            case .delete:
                _ = try await store.delete(id)
                let deletion = WireValue.members(["id": .string(id), "object": .string("response"), "deleted": .bool(true)])
                return MeshResponse(200, "application/json", deletion.json)
            case .inputItems:
                guard let page = InputItems.page(Self.read(found.input).items ?? [], query.arguments) else {
                    return .refusal(
                        400, "invalid_parameter", "`limit` must be 1 to 100, `order` asc or desc, `after` the id of an item")
                }
                return MeshResponse(200, "application/json", page.json)
            case .context:
                let items = (Self.read(found.input).items ?? []) + (Self.read(found.response)["output"]?.items ?? [])
                let classes = found.dataClasses.map { WireValue.string($0) }
                return MeshResponse(
                    200, "application/json", WireValue.members(["items": .list(items), "dataClasses": .list(classes)]).json)
            default: return .refusal(400, "bad_question", "a response can only be read or deleted")
            }
        } catch {
            log.warning("stored responses cannot be read: \(error.message)")
            return .refusal(503, "storage_unavailable", "stored responses are temporarily unavailable")
        }
    }

    /// The first of these data classes that forbids sending data to another site.
    private func siteBoundClass(_ classes: [String]) -> String? {
        classes.first { settings.data.demands(forwarded: [$0]).paths?.contains(.peer) == false }
    }

    /// Parses JSON that this node wrote, without a size limit.
    private static func read(_ json: String) -> WireValue {
        (try? WireJSON.parse(json, limits: ParseLimits(bytes: json.utf8.count))) ?? .null
    }

    /// Prepares a Responses API request. This node stores responses itself: servers are never asked to store one and never see a stored ID.
    @inline(never)
    func prepareResponse(
        _ call: Call, _ draft: inout InferenceDraft, _ body: UnsafeRawBufferPointer
    ) async throws(APIError) {
        // An invalid body is rejected later, with the same error as on other routes.
        guard (try? InferenceBody.scan(body)) != nil else { return }
        var request = Compaction.unpacked(try parse(body))
        for (name, message) in [
            ("background", "background responses are not supported; use streaming, or wait for the response"),
            (
                "conversation",
                "conversations are not supported; continue a response with `previous_response_id`, or send all items"
            ),
        ] {
            if let value = request[name], !value.isNull, value != .bool(false) {
                throw APIError(400, code: "unsupported_parameter", parameter: name, message)
            }
        }
        let shouldStore = request["store"]?.truth == true
        let id = shouldStore && responses != nil ? StoredObjectID(.response, at: router.me) : nil
        var previous: String?
        if let value = request["previous_response_id"], !value.isNull {
            previous = value.text ?? ""
            let items = try await context(of: previous ?? "", for: &draft, call)
            let name = id.map { "\($0)".suffix(32) } ?? "new"
            request = request.with("input", .list(items + InputItems.of(request["input"], name: "\(name)_")))
        }
        let expanded = request.without(["previous_response_id"]).with("store", .bool(false)).json
        guard expanded.count <= settings.bodyLimit else {
            throw APIError(
                413, code: "request_too_large",
                "with its previous responses, the request exceeds \(settings.bodyLimit) bytes")
        }
        draft.body = expanded
        let save = id.flatMap { makeSaver($0, call, input: request["input"], draft.needs.data.classes) }
        draft.rewriters.append(
            ResponseRecorder(id: id.map { "\($0)" }, previous: previous, save: save ?? { _ in false }))
    }

    package func parse(_ body: UnsafeRawBufferPointer) throws(APIError) -> WireValue {
        do throws(WireError) { return try WireJSON.parse(Array(body), limits: ParseLimits(bytes: body.count)) } catch {
            throw APIError(400, code: "invalid_json", "invalid request body: \(error.message)")
        }
    }

    /// All items of one of the caller's responses, from the node that stores it.
    package func context(of name: String, for draft: inout InferenceDraft, _ call: Call) async throws(APIError)
        -> [WireValue]
    {
        let response = try await ask(.context, try responseID(name), call)
        let json = try? WireJSON.parse(response.body, limits: ParseLimits(bytes: response.body.count))
        guard response.status == 200, let json else {
            throw APIError(
                response.status == 200 ? 502 : response.status, code: json?["error"]?["code"]?.text ?? "keeper_failed",
                parameter: "previous_response_id", json?["error"]?["message"]?.text ?? "the previous response cannot be read"
            )
        }
        // The earlier data classes still apply to the conversation.
        let classes = (json["dataClasses"]?.items ?? []).compactMap(\.text) + draft.needs.data.classes
        if !classes.isEmpty { draft.needs.data = try demands(of: call.caller?.user.identity, classes) }
        return json["items"]?.items ?? []
    }

    /// Returns a closure that stores the completed response.
    private func makeSaver(
        _ id: StoredObjectID, _ call: Call, input: WireValue?, _ dataClasses: [String]
    ) -> (@Sendable (WireValue) async -> Bool)? {
        guard let store = self.responses, let user = call.caller?.user.identity else { return nil }
        let owner = ResourceOwner(subject: user.subject, username: user.username, proof: proof(call, id))
        let log = log
        return { response in
            let now = wallSeconds()
            let items = WireValue.list(InputItems.of(input, name: "\("\(id)".suffix(32))_"))
            let stored = StoredResponse(
                id: "\(id)", owner: owner, createdAt: now, dataClasses: dataClasses,
                input: String(decoding: items.json, as: UTF8.self), response: String(decoding: response.json, as: UTF8.self))
            do throws(StorageError) { return try await store.save(stored, now: now) } catch {
                log.warning("a response could not be stored: \(error.message)")
                return false
            }
        }
    }
}

/// A response's input as the Responses API lists it: complete items, each with an ID.
enum InputItems {
    /// - Parameters:
    ///   - input: a request's `input`: a string, or items in any form that the API accepts.
    ///   - name: used to generate missing IDs.
    static func of(_ input: WireValue?, name: String) -> [WireValue] {
        if let text = input?.text { return [message("user", .string(text), id: "msg_\(name)0")] }
        return (input?.items ?? []).enumerated().map { index, item in
            let type = item["type"]?.text ?? "message"
            let id = item["id"]?.text
            if type == "message" {
                return message(item["role"]?.text ?? "user", item["content"] ?? .list([]), id: id ?? "msg_\(name)\(index)")
            }
            let prefix = ["function_call": "fc", "function_call_output": "fco", "reasoning": "rs"][type] ?? "item"
            return item.with("id", .string(id ?? "\(prefix)_\(name)\(index)"))
        }
    }

    private static func message(_ role: String, _ content: WireValue, id: String) -> WireValue {
        var content = content
        if let text = content.text {
            content = .list([
                role == "assistant"
                    ? .members(["type": .string("output_text"), "text": .string(text), "annotations": .list([])])
                    : .members(["type": .string("input_text"), "text": .string(text)])
            ])
        }
        return .members([
            "id": .string(id), "type": .string("message"), "role": .string(role), "status": .string("completed"),
            "content": content,
        ])
    }

    /// A page of items (platform.openai.com/docs/api-reference/responses/input-items).
    ///
    /// - Parameter arguments: `limit`, 1 to 100; `order`, `asc` or `desc`; `after`, the ID of the last item seen.
    /// - Returns: nil if an argument is invalid.
    static func page(_ items: [WireValue], _ arguments: [String: String]) -> WireValue? {
        guard let limit = Int(arguments["limit"] ?? "20"), (1...100).contains(limit),
            ["asc", "desc"].contains(arguments["order"] ?? "desc")
        else { return nil }
        var items = items
        if arguments["order"] != "asc" { items.reverse() }
        if let after = arguments["after"] {
            guard let index = items.firstIndex(where: { $0["id"]?.text == after }) else { return nil }
            items.removeFirst(index + 1)
        }
        let page = Array(items.prefix(limit))
        return .members([
            "object": .string("list"), "data": .list(page), "first_id": page.first?["id"] ?? .null,
            "last_id": page.last?["id"] ?? .null, "has_more": .bool(items.count > limit),
        ])
    }
}

extension ParseLimits {
    /// The default limits, for a text whose size was already checked.
    package init(bytes: Int) {
        self.init()
        self.bytes = bytes
    }
}
