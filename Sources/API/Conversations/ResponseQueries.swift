import APITypes
import Base
import Dialects
import Gossip
import OperatingSystem
import Routing
import Storage
import Transport

/// Answers queries about the responses that this node stores, for its own users and for other nodes.
extension NodeAPI {
    func handleResponseQuery(_ query: StoredObjectQuery, _ id: StoredObjectID, _ requester: StoredObjectRequester) async
        -> MeshResponse
    {
        do throws(APIError) {
            if query.verb == .items { return try await items(query.arguments, requester) }
            if query.verb == .inputItems || query.verb == .context { await backgroundRunner?.awaitStored(id) }
            if let pending = backgroundRunner?.pending(id) {
                return try await handle(query.verb, of: id, pending, requester)
            }
            if query.verb == .read { return try await readStored(query.id, for: requester) }
            let found = try await find(query.id, for: requester, isRead: query.verb != .delete)
            switch query.verb {
            case .cancel: return try await cancelEnded(found.id, for: requester)
            case .delete: return try await deleteStored(found.id)
            case .inputItems: return try await inputPage(of: found, query.arguments, requester.memory)
            case .context: return try await context(of: found, requester.memory)
            default: return .refusal(400, "bad_question", "a response can only be read, cancelled or deleted")
            }
        } catch {
            return .refusal(error.status, error.code ?? "", error.message)
        }
    }

    func readStored(_ id: String, for requester: StoredObjectRequester) async throws(APIError) -> MeshResponse {
        let found = try await find(id, for: requester, isRead: true)
        let reservation = try APIError.ifShort { () throws(MemoryShortage) in
            try requester.memory.reserve(found.responseBytes)
        }
        return MeshResponse(200, "application/json", try await read(.response, of: found), reservation: reservation)
    }

    func deleteStored(_ id: String) async throws(APIError) -> MeshResponse {
        _ = try await withStore { (store) throws(StorageError) in try await store.delete(id) }
        let deletion = WireValue.members(["id": .string(id), "object": .string("response"), "deleted": .bool(true)])
        return MeshResponse(200, "application/json", deletion.json)
    }

    /// A background response that has ended stays as it is.
    private func cancelEnded(_ id: String, for requester: StoredObjectRequester) async throws(APIError) -> MeshResponse {
        let response = try await readStored(id, for: requester)
        let isBackground = await offLoop(.scanning(response.body.count)) {
            response.body.withUnsafeBytes { JSONMembers($0, ["background"])?.truth("background") == true }
        }
        guard isBackground else {
            throw APIError(400, code: "not_in_background", "only background responses can be cancelled")
        }
        return response
    }

    private func withStore<Value>(_ body: (ResponseStore) async throws(StorageError) -> Value?) async throws(APIError)
        -> Value?
    {
        guard let responses else { return nil }
        do { return try await body(responses) } catch {
            log.warning("stored responses cannot be read: \(error.message)")
            throw APIError(503, code: "storage_unavailable", "stored responses are temporarily unavailable")
        }
    }

    private static func notFound(_ id: String) -> APIError {
        APIError(404, code: "response_not_found", "you have no response \(id): it was deleted, or has expired")
    }

    /// - Parameter isRead: whether its content goes to the requester.
    private func find(_ id: String, for requester: StoredObjectRequester, isRead: Bool) async throws(APIError)
        -> StoredResponse
    {
        let found = try await withStore { (store) throws(StorageError) in try await store.find(id, now: wallSeconds()) }
        guard let found else { throw Self.notFound(id) }
        try checkAccess(to: found, for: requester, isRead: isRead)
        return found
    }

    func checkAccess(to found: StoredResponse, for requester: StoredObjectRequester, isRead: Bool) throws(APIError) {
        guard requester.owns(found.owner) else { throw Self.notFound(found.id) }
        if isRead { try checkRelease(of: "this response", found.label, found.owner, to: requester) }
    }

    private func read(_ part: ResponseStore.Part, of found: StoredResponse) async throws(APIError) -> [UInt8] {
        guard let bytes = try await withStore({ (store) throws(StorageError) in try await store.read(part, of: found.id) })
        else {
            throw Self.notFound(found.id)
        }
        return bytes
    }

    private func inputPage(of found: StoredResponse, _ arguments: [String: String], _ memory: MemoryAccount)
        async throws(APIError)
        -> MeshResponse
    {
        let reservation = try APIError.ifShort { () throws(MemoryShortage) in try memory.reserve(found.inputBytes) }
        let input = try await read(.input, of: found)
        return try await offLoop(.parsing(input.count)) { () throws(APIError) in
            let work = try APIError.ifShort { () throws(MemoryShortage) in
                try memory.reserve(input.withUnsafeBytes(WireJSON.workingMemory))
            }
            defer { withExtendedLifetime(work) {} }
            let items = InputItems.of(try? WireJSON.parse(input, limits: .response)) {
                StoredItemID(response: found.id, .input, $0).text(type: $1)
            }
            guard let page = InputItems.page(items, arguments) else {
                throw .invalidParameter("limit", "`limit` must be 1 to 100, `order` asc or desc, `after` the id of an item")
            }
            return MeshResponse(200, "application/json", page.json, reservation: reservation)
        }
    }

    /// The input and then the output of a response.
    private func context(of found: StoredResponse, _ memory: MemoryAccount) async throws(APIError) -> MeshResponse {
        let size = found.inputBytes + found.responseBytes
        let reservation = try APIError.ifShort { () throws(MemoryShortage) in try memory.reserve(2 * size) }
        let (input, response) = (try await read(.input, of: found), try await read(.response, of: found))
        return await offLoop(.scanning(size)) {
            let (output, model) = response.withUnsafeBytes {
                let members = JSONMembers($0, ["output", "model"])
                return (members?["output"], members?.text("model"))
            }
            let lists = [input[...], output?.kind == .array ? response[output?.value ?? 0..<0] : []]
            let items = lists.map { $0.dropFirst().dropLast().drop(while: WireJSON.isSpace) }.filter { !$0.isEmpty }
            return Self.reply(items, label: found.label, model: model, reservation)
        }
    }

    /// - Parameter wanted: the items' IDs, each with the proof for its response. The reply is ordered by ID.
    private func items(_ wanted: [String: String], _ requester: StoredObjectRequester) async throws(APIError) -> MeshResponse
    {
        let reservation = Reservation(requester.memory)
        var items: [ArraySlice<UInt8>] = []
        var label = DataLabel()
        var size = 0
        for (name, proof) in wanted.sorted(by: <) {
            let missing = APIError(
                404, code: "item_not_found", "Item with id '\(name)' not found: its response was deleted, or has expired")
            guard let id = StoredItemID(name) else { throw missing }
            var requester = requester
            requester.proof = OwnershipProof.decode(proof)
            let found: StoredResponse
            do { found = try await find(id.response, for: requester, isRead: true) } catch {
                throw error.status == 404 ? missing : error
            }
            let needed = 2 * (size + (id.list == .input ? found.inputBytes : found.responseBytes))
            try APIError.ifShort { () throws(MemoryShortage) in try reservation.resize(to: needed) }
            let json = try await read(id.list == .input ? .input : .response, of: found)
            guard let item = await offLoop(.scanning(json.count), { json.withUnsafeBytes { Self.item(id, in: $0) } }) else {
                throw missing
            }
            size += item.count
            guard size <= settings.bodyLimit else {
                throw APIError(
                    413, code: "request_too_large",
                    "with the items that it refers to, the request exceeds \(settings.bodyLimit) bytes")
            }
            items.append(item[...])
            label = label.combined(with: found.label)
        }
        return await offLoop(.scanning(size)) { [items, label] in Self.reply(items, label: label, reservation) }
    }

    /// - Parameter json: the input or the response, whichever has the item.
    private static func item(_ id: StoredItemID, in json: UnsafeRawBufferPointer) -> [UInt8]? {
        guard let list = id.list == .input ? 0..<json.count : JSONMembers(json, ["output"])?["output"]?.value else {
            return nil
        }
        var (position, found): (Int, [UInt8]?) = (0, nil)
        try? JSONScanner.array(json, in: list) { (range, _) throws(JSONSyntaxError) in
            if position == id.position { found = Array(json[range]) }
            position += 1
        }
        return found
    }

    /// - Parameter reservation: has room for the reply twice.
    private static func reply(
        _ items: [ArraySlice<UInt8>], label: DataLabel, model: String? = nil, _ reservation: Reservation
    )
        -> MeshResponse
    {
        var body = Array(#"{"model":\#(jsonQuoted(model)),"dataClasses":"#.utf8)
        body += WireValue.list(label.classes.map(WireValue.string)).json
        if let sites = label.sites { body += #","sites":"#.utf8 + WireValue.list(sites.map(WireValue.string)).json }
        body += #","items":["#.utf8
        body.reserveCapacity(items.reduce(body.count + 2) { $0 + $1.count + 1 })
        for (index, item) in items.enumerated() {
            if index > 0 { body.append(UInt8(ascii: ",")) }
            body += item
        }
        body += "]}".utf8
        try? reservation.resize(to: body.count)
        return MeshResponse(200, "application/json", body, reservation: reservation)
    }
}
