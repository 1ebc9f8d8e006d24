import Base
import Gossip
import Globus
import Routing
import Storage
import Transport

extension NodeAPI {
    /// What is kept of responses is this node's own affair. Servers are never asked to keep anything, and never given the name of something
    /// that is kept.
    @inline(never)
    func prepareResponse(
        _ call: Call, _ draft: inout InferenceDraft, _ body: UnsafeRawBufferPointer
    ) async throws(APIError) {
        // What is no request is refused in the words of all routes.
        guard (try? InferenceBody.scan(body)) != nil else { return }
        var request = Compaction.unpacked(try parse(body))
        for (name, why) in [
            ("background", "responses are not made in the background here; ask for a stream, or wait"),
            (
                "conversation",
                "conversations are not kept here; continue a response by `previous_response_id`, or send all items"
            ),
        ] {
            if let value = request[name], !value.isNull, value != .bool(false) {
                throw APIError(400, code: "unsupported_parameter", parameter: name, why)
            }
        }
        let isToBeKept = request["store"]?.truth == true
        let id = isToBeKept && facts.responses != nil ? KeptID(.response, at: router.me) : nil
        var previous: String?
        if let value = request["previous_response_id"], !value.isNull {
            previous = value.text ?? ""
            let items = try await context(of: previous ?? "", for: &draft, call)
            let name = id.map { "\($0)".suffix(32) } ?? "new"
            request = request.with("input", .list(items + InputItems.of(request["input"], name: "\(name)_")))
        }
        let made = request.without(["previous_response_id"]).with("store", .bool(false)).json
        guard made.count <= facts.bodyLimit else {
            throw APIError(
                413, code: "request_too_large", "with what it continues the request has more than \(facts.bodyLimit) bytes")
        }
        draft.body = made
        let keep = id.flatMap { keeper($0, call, input: request["input"], draft.needs.data.classes) }
        draft.rewriters.append(
            ResponseRecorder(id: id.map { "\($0)" }, previous: previous, keep: keep ?? { _ in false }))
    }

    func parse(_ body: UnsafeRawBufferPointer) throws(APIError) -> WireValue {
        var limits = ParseLimits()
        limits.bytes = body.count
        do throws(WireError) { return try WireJSON.parse(Array(body), limits: limits) } catch {
            throw APIError(400, code: "invalid_json", "the body is not a request: \(error.message)")
        }
    }

    /// All items that a response of the caller's was about, from whichever node keeps it.
    func context(of name: String, for draft: inout InferenceDraft, _ call: Call) async throws(APIError) -> [WireValue] {
        let answer = try await ask(.context, try responseID(name), call)
        var limits = ParseLimits()
        limits.bytes = answer.body.count
        let told = try? WireJSON.parse(answer.body, limits: limits)
        guard answer.status == 200, let told else {
            throw APIError(
                answer.status == 200 ? 502 : answer.status, code: told?["error"]?["code"]?.text ?? "keeper_failed",
                parameter: "previous_response_id", told?["error"]?["message"]?.text ?? "what it continues cannot be read")
        }
        // What was in the data then is in it still.
        let classes = (told["dataClasses"]?.items ?? []).compactMap(\.text) + draft.needs.data.classes
        if !classes.isEmpty { draft.needs.data = try demands(of: call.caller?.user.identity, classes) }
        return told["items"]?.items ?? []
    }

    /// Writes a response down once it is whole.
    private func keeper(
        _ id: KeptID, _ call: Call, input: WireValue?, _ dataClasses: [String]
    ) -> (@Sendable (WireValue) async -> Bool)? {
        guard let shelf = facts.responses, let user = call.caller?.user.identity else { return nil }
        let owner = KeptOwner(subject: user.subject, username: user.username, proof: proof(call, id))
        let control = control
        return { response in
            let now = NodeAPI.nowSeconds
            let items = WireValue.list(InputItems.of(input, name: "\("\(id)".suffix(32))_"))
            let stored = StoredResponse(
                id: "\(id)", owner: owner, createdAt: now, dataClasses: dataClasses,
                input: String(decoding: items.json, as: UTF8.self), response: String(decoding: response.json, as: UTF8.self))
            do throws(StorageError) { return try await shelf.keep(stored, now: now) } catch {
                control.log(.warning, "a response could not be kept: \(error.message)")
                return false
            }
        }
    }
}
