import APITypes
import Base
import Dialects
import Gossip
import OperatingSystem
import Routing
import Selection
import Storage
import Transport
import Trust

/// Restores the conversation that a Responses API request continues, and stores its response. Only the entry node does this.
extension NodeAPI {
    /// How many items one query asks for. Their IDs and proofs must fit into it.
    private static let itemsPerQuery = 50

    /// Prepares a request to `/v1/responses`.
    ///
    /// - Parameter received: the client's body.
    /// - Returns: what a scan has found in the draft's body; nil if that has not been scanned.
    @inline(never)
    func prepareResponse(_ call: Call, _ draft: inout InferenceDraft, _ received: UnsafeRawBufferPointer)
        async throws(APIError) -> OutlinedBody?
    {
        var source = draft.body
        var bytes = source?.bytes ?? received
        guard var body = try await scan(bytes, call, allowsBackground: call.lineAttempt == nil) else { return nil }
        if body.hasTrigger {
            try await askForSummary(call, &draft, bytes, isTriggered: true)
            source = draft.body
            bytes = source?.bytes ?? received
            guard let summaryRequest = try await scan(bytes, call) else { return nil }
            body = summaryRequest
        }
        let input = try await prepare(body, size: bytes.count, call, &draft)
        return draft.body === source ? body.outlined : input?.outlined
    }

    /// - Returns: the input of the draft's body, if that will be stored with the response.
    private func prepare(_ body: ResponsesBody, size: Int, _ call: Call, _ draft: inout InferenceDraft)
        async throws(APIError) -> InputToStore?
    {
        if let line = call.background {
            // It was expanded when it was made, and is stored when its batch ends.
            draft.previousModel = line.previousModel
            draft.rewriters.append(ResponseRecorder(id: line.id, previous: line.previous) { _ in true })
            return nil
        }
        if body.isBackground {
            try checkBackground(body)
            draft.body = try await expand(body, size: size, call, &draft)
            draft.background = BackgroundLine(
                id: "\(StoredObjectID(.response, at: meshState.me))", previous: body.previous,
                previousModel: draft.previousModel)
            return nil
        }
        // The lines of a batch would displace all of their user's conversations.
        let isStored = responses != nil && body.store ?? (settings.storesResponsesByDefault && !call.isBatchLine)
        let id = isStored ? StoredObjectID(.response, at: meshState.me) : nil
        if let expanded = try await expand(body, size: size, call, &draft) { draft.body = expanded }
        var input: InputToStore?
        if isStored, let expanded = draft.body {
            do throws(MemoryShortage) { input = try await InputToStore(expanded, charging: call.client.memory) } catch {
                throw APIError(error)
            }
        }
        let label = DataLabel(draft.needs.data)
        let save = id.flatMap { id in input.flatMap { makeSaver(id, call, $0, label) } }
        draft.rewriters.append(
            ResponseRecorder(id: id.map { "\($0)" }, previous: body.previous, save: save ?? { _ in false }))
        draft.heartbeat = ResponseHeartbeat(
            id: id.map { "\($0)" } ?? "resp_\(call.requestID.dropFirst(4))", isStored: isStored, previous: body.previous)
        return input
    }

    /// Replaces a request in the format of the Responses API by another that is made from its whole conversation.
    ///
    /// - Parameter make: returns the new request and a value for the caller. It may run on another thread.
    func replaceConversation<Value>(
        _ call: Call, _ draft: inout InferenceDraft, _ received: UnsafeRawBufferPointer,
        _ make: @escaping (WireValue) throws(APIError) -> (WireValue, Value)
    ) async throws(APIError) -> Value {
        var expanded: GeneratedBody?
        defer { withExtendedLifetime(expanded) {} }
        if let body = try await scan(received, call) {
            expanded = try await expand(body, size: received.count, call, &draft)
        }
        let (bytes, memory) = (expanded?.bytes ?? received, call.client.memory)
        let (body, value) = try await offLoop(.parsing(bytes.count)) { () throws(APIError) in
            let reservation = try APIError.ifShort { () throws(MemoryShortage) in try memory.reserve(forParsing: bytes) }
            let request: WireValue
            do throws(WireError) { request = try WireJSON.parse(bytes, limits: ParseLimits(bytes: bytes.count)) } catch {
                throw APIError(400, code: "invalid_json", "invalid request body: \(error.message)")
            }
            let (made, value) = try make(request)
            return (
                try APIError.ifShort { () throws(MemoryShortage) in try GeneratedBody(WireJSON.buffer(of: made), reservation)
                }, value
            )
        }
        draft.body = body
        return value
    }

    private func scan(_ bytes: UnsafeRawBufferPointer, _ call: Call, allowsBackground: Bool = false) async throws(APIError)
        -> ResponsesBody?
    {
        let memory = call.client.memory
        return try await offLoop(.outlining(bytes.count)) { () throws(APIError) in
            try ResponsesBody(bytes, allowsBackground: allowsBackground, charging: memory)
        }
    }

    private func expand(_ body: ResponsesBody, size: Int, _ call: Call, _ draft: inout InferenceDraft) async throws(APIError)
        -> GeneratedBody?
    {
        let earlier = if let previous = body.previous { try await context(of: previous, call) } else { StoredItems?.none }
        draft.previousModel = earlier?.model
        let (referenced, replies) = try await items(body.references.map(\.id), call)
        let stored = replies + [earlier].compactMap(\.self)
        defer { withExtendedLifetime(stored) {} }
        // The labels of the earlier turns still apply to the conversation.
        let label = stored.reduce(DataLabel()) { $0.combined(with: $1.label) }
        call.lineAttempt?.inheritedLabel = label
        if !label.isEmpty { try draft.narrow(at: self) { $0.narrow(by: label) } }
        let (limit, memory) = (settings.bodyLimit, call.client.memory)
        let total = referenced.reduce(size + (earlier?.list.count ?? 0)) { $0 + $1.count }
        return try await offLoop(.scanning(total)) { () throws(APIError) in
            try body.expanded(earlier: earlier?.list ?? [], referenced: referenced, limit: limit, charging: memory)
        }
    }

    /// All items of one of the caller's responses, from the node that stores it.
    private func context(of name: String, _ call: Call) async throws(APIError) -> StoredItems {
        func notFound(_ reason: String) -> APIError {
            APIError(
                400, code: "previous_response_not_found", parameter: "previous_response_id",
                "Previous response with id '\(name.prefix(200))' not found: \(reason)")
        }
        guard let id = StoredObjectID(name), id.kind == .response else { throw notFound(storageHint) }
        do throws(APIError) {
            return try await StoredItems(try await ask(.context, id, call), parameter: "previous_response_id")
        } catch {
            throw error.status == 404 ? notFound("it was deleted, or has expired") : error
        }
    }

    /// The caller's stored items with these IDs, in order, and the replies that hold them.
    private func items(_ names: [String], _ call: Call) async throws(APIError) -> ([ArraySlice<UInt8>], [StoredItems]) {
        var queries: [NodeID: [(name: String, response: StoredObjectID)]] = [:]
        var seen: Set<String> = []
        for name in names where seen.insert(name).inserted {
            guard let response = StoredItemID(name).flatMap({ StoredObjectID($0.response) }) else {
                throw APIError(
                    404, code: "item_not_found", parameter: "input", "Item with id '\(name)' not found: \(storageHint)")
            }
            queries[response.storingNode, default: []].append((name, response))
        }
        var (found, replies): ([String: ArraySlice<UInt8>], [StoredItems]) = ([:], [])
        for wanted in queries.values {
            for start in stride(from: 0, to: wanted.count, by: Self.itemsPerQuery) {
                let part = wanted[start...].prefix(Self.itemsPerQuery)
                let arguments = Dictionary(
                    uniqueKeysWithValues: part.map { ($0.name, proof(call, $0.response).map(Digest.hex) ?? "") })
                let reply = try await StoredItems(
                    try await ask(.items, wanted[start].response, arguments: arguments, call), parameter: "input")
                let items = await offLoop(.scanning(reply.list.count)) { reply.items(atMost: part.count) }
                guard items.count == part.count else { throw StoredItems.unreadable(parameter: "input") }
                for (name, item) in zip(arguments.keys.sorted(), items) { found[name] = item }
                replies.append(reply)
            }
        }
        return (names.map { found[$0] ?? [] }, replies)
    }

    /// Returns a closure that stores the completed response.
    private func makeSaver(_ id: StoredObjectID, _ call: Call, _ input: InputToStore, _ label: DataLabel)
        -> ((ArraySlice<UInt8>) async -> Bool)?
    {
        guard let store = self.responses, let owner = try? owner(of: id, call) else { return nil }
        let log = log
        return { response in
            let stored = StoredResponse(id: "\(id)", owner: owner, createdAt: wallSeconds(), label: label)
            do {
                return try await input.save(with: stored, response, in: store, now: stored.createdAt)
            } catch {
                log.warning(
                    "a response could not be stored: \((error as? MemoryShortage)?.message ?? (error as? StorageError)?.message ?? "")"
                )
                return false
            }
        }
    }
}

/// A storing node's reply with items: `{"items":[…],"dataClasses":[…],"sites":[…],"model":…}`.
private struct StoredItems {
    /// The items, separated by commas.
    let list: ArraySlice<UInt8>
    let label: DataLabel
    /// The model that gave the response; nil for single items, and from earlier releases.
    let model: String?
    private let reply: MeshResponse
    private let array: Range<Int>

    private static let maxMemberBytes = 16_384

    /// - Parameter parameter: the request's field that asked for them.
    /// - Throws: the node's error.
    init(_ reply: MeshResponse, parameter: String) async throws(APIError) {
        let found = await offLoop(.scanning(reply.body.count)) {
            reply.body.withUnsafeBytes {
                bytes -> (array: Range<Int>?, classes: WireValue?, sites: WireValue?, error: WireValue?, model: String?) in
                let members = JSONMembers(bytes, ["items", "dataClasses", "sites", "error", "model"])
                func parse(_ name: StaticString) -> WireValue? {
                    members?.json(name).flatMap {
                        try? WireJSON.parse($0, limits: ParseLimits(bytes: Self.maxMemberBytes))
                    }
                }
                return (
                    members?["items"].flatMap { $0.kind == .array ? $0.value : nil }, parse("dataClasses"), parse("sites"),
                    parse("error"),
                    parse("model")?.text
                )
            }
        }
        guard reply.status == 200 else {
            throw APIError(
                reply.status, type: reply.status < 500 ? "invalid_request_error" : "server_error",
                code: found.error?["code"]?.text ?? "keeper_failed", parameter: parameter,
                found.error?["message"]?.text ?? "the stored items cannot be read",
                retryAfterSeconds: reply.status == 503 ? 2 : nil)
        }
        guard let array = found.array, let classes = found.classes?.items else {
            throw Self.unreadable(parameter: parameter)
        }
        (self.reply, self.array) = (reply, array)
        list = reply.body[array].dropFirst().dropLast().drop(while: WireJSON.isSpace)
        label = DataLabel(classes: classes.compactMap(\.text), sites: found.sites?.items?.compactMap(\.text))
        model = found.model
    }

    static func unreadable(parameter: String) -> APIError {
        APIError(502, type: "server_error", code: "keeper_failed", parameter: parameter, "the stored items cannot be read")
    }

    func items(atMost count: Int) -> [ArraySlice<UInt8>] {
        var items: [ArraySlice<UInt8>] = []
        reply.body.withUnsafeBytes { bytes in
            try? JSONScanner.array(bytes, in: array) { (range, _) throws(JSONSyntaxError) in
                if items.count < count { items.append(reply.body[range]) }
            }
        }
        return items
    }
}
