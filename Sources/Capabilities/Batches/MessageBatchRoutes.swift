import API
import APITypes
import Base
import Dialects
import LocalModels
import NodeCore
import OperatingSystem
import Routing
import Transport

/// Anthropic's Message Batches API, a second interface to the OpenAI-style batches.
extension BatchesCapability {
    func registerMessageBatches(in registry: inout Registry) {
        registry.route(
            "messageBatches", .get, "/v1/messages/batches", role: .user, dialect: .anthropic, handler: messageBatches,
            .init(
                .storedData, "List your message batches at this node, newest first (Anthropic)",
                query: [
                    .init(name: "after_id", text: "start after the item with this id"),
                    .init(name: "before_id", text: "end before the batch with this id"),
                    .init(
                        name: "limit", text: "maximum number of batches; default 20",
                        schema: .count(1...MessageBatchPage.maxLimit)),
                ],
                response: [
                    "data": [.messageBatch], "has_more": .boolean, "first_id": .maybe(.text), "last_id": .maybe(.text),
                    "replicasAway": .replicasAway,
                ]))
        registry.route(
            "messageBatches", .post, "/v1/messages/batches", role: .user, dialect: .anthropic, handler: messageBatches,
            .init(
                .storedData, "Create a message batch, run on spare capacity behind interactive requests (Anthropic)",
                body: .init(
                    schema: ["requests": [["custom_id": .text, "params": [:]]]],
                    example:
                        #"{"requests":[{"custom_id":"1","params":{"model":"llama-8b","max_tokens":64,"messages":[{"role":"user","content":"Hello."}]}}]}"#
                ),
                response: .messageBatch))
        registry.route(
            "messageBatch", .post, "/v1/messages/batches/{id}/cancel", role: .user, dialect: .anthropic,
            handler: messageBatch,
            .init(.storedData, "Cancel a message batch (Anthropic)", response: .messageBatch))
        registry.route(
            "messageBatch", .get, "/v1/messages/batches/{id}/results", role: .user, dialect: .anthropic,
            handler: messageBatch,
            .init(
                .storedData, "Get the results of a message batch (Anthropic)",
                responses: [.init(type: "application/x-jsonl", schema: .text)]))
        registry.route(
            "messageBatch", .get, "/v1/messages/batches/{id}", role: .user, dialect: .anthropic, handler: messageBatch,
            .init(.storedData, "Get a message batch (Anthropic)", response: .messageBatch))
        registry.route(
            "messageBatch", .delete, "/v1/messages/batches/{id}", role: .user, dialect: .anthropic, handler: messageBatch,
            .init(
                .storedData, "Delete a finished message batch (Anthropic)", response: ["id": .text, "type": .text]))
    }

    /// `/v1/messages/batches`: lists the caller's batches on this node, or creates one.
    func messageBatches(_ call: HTTPCall) async throws(APIError) {
        let manager = try requireManager()
        guard call.exchange.request.head.method == .post else {
            let page = try MessageBatchPage(call)
            return await call.json(try page.json(await list(.messageBatches, for: call)))
        }
        let body: Range<Int>
        let limit = max(api.settings.bodyLimit, manager.files.limits.fileBytes)
        do throws(HTTPSyntaxError) { body = try await call.readBody(limit: limit) } catch { throw APIError(error) }
        let (bytes, limits) = (call.bytes(body), manager.settings.input)
        let lines = try await offLoop(.parsing(body.count)) { () throws(APIError) in try MessageBatch.Lines(bytes, limits) }
        let file = StoredObjectID(.file, at: meshState.me)
        var manifest = try manifest(of: CreateBatchRequest(.messages, in: file), try api.terms(of: call), call)
        manifest.requests = lines.count
        // This API has no state for a batch that failed as a whole.
        let planned = BatchJob(manifest, BatchState(), api.keys)
        for model in lines.models {
            do throws(BatchFault) { _ = try planned.validate(model: model, at: api) } catch {
                throw APIError(400, code: error.code, parameter: "model", error.message)
            }
        }
        let job = try await createBatch(manifest, manager) { (manifest) throws(APIError) in
            try await self.storeBatch(manifest, of: lines, in: file, call, manager)
        }
        await call.json(MessageBatch(batch: job.object).json)
    }

    /// `/v1/messages/batches/{id}`, and its `/cancel` and `/results`.
    func messageBatch(_ call: HTTPCall) async throws(APIError) {
        let parts = call.path.dropFirst("\(MessageBatch.endpoint)/batches/".count).split(separator: "/").map(String.init)
        guard let name = parts.first, let id = StoredObjectID(name), id.kind == .batch else {
            throw APIError(404, code: "batch_not_found", "no batch has the id \(parts.first?.prefix(200) ?? "")")
        }
        // Read first, so that these routes cannot modify an OpenAI batch.
        let batch = try await messageBatch(.read, id, call)
        switch (call.exchange.request.head.method, parts.count > 1 ? parts[1] : nil) {
        case (.delete, _):
            _ = try parseMetadata(from: try await api.ask(.delete, id, call))
            await call.json(
                JSONWriter.object {
                    $0.field("id", "\(id)")
                    $0.field("type", "message_batch_deleted")
                })
        case (.post, _): await call.json(try await messageBatch(.cancel, id, call).json)
        case (_, "results"): try await sendResults(of: batch, call)
        default: await call.json(batch.json)
        }
    }

    private func messageBatch(_ verb: StoredObjectQuery.Verb, _ id: StoredObjectID, _ call: HTTPCall) async throws(APIError)
        -> MessageBatch
    {
        let metadata = try parseMetadata(from: try await api.ask(verb, id, call))
        guard let batch = JSONCoding.decode(BatchObject.self, metadata.json), batch.endpoint == MessageBatch.endpoint else {
            throw APIError(404, code: "batch_not_found", "\(id) is not a message batch: see /v1/batches/\(id)")
        }
        return MessageBatch(batch: batch)
    }

    /// Streams one result line per request from the node that stores the results.
    private func sendResults(of batch: MessageBatch, _ call: HTTPCall) async throws(APIError) {
        guard batch.hasEnded else {
            throw APIError(
                400, code: "batch_has_not_ended", "the results of \(batch.id) are not available until it has ended")
        }
        let exchange = call.exchange
        var rest: [UInt8] = []
        for name in batch.files {
            let id = try fileID(name)
            guard let bytes = try await fetchMetadata(of: id, call)["bytes"]?.integer else {
                throw APIError(502, type: "server_error", code: "keeper_failed", "the file \(id) has no length")
            }
            for start in stride(from: 0, to: bytes, by: Self.chunkBytes) {
                let chunk = try await content(of: id, start..<min(start + Self.chunkBytes, bytes), call)
                var results: [UInt8] = []
                var lineStart = 0
                var scanned = rest.count
                rest += chunk
                await offLoop(.parsing(rest.count)) {
                    while let end = rest[scanned...].firstIndex(of: 10) {
                        results += MessageBatch.result(Array(rest[lineStart..<end]))
                        (lineStart, scanned) = (end + 1, end + 1)
                    }
                }
                rest.removeFirst(lineStart)
                // Send the head only after reading the first chunk, so that a read failure still gets an error status.
                if !exchange.isHeadCommitted { sendResultsHead(call) }
                guard (try? await exchange.write(array: results)) != nil else { return }
            }
        }
        if !exchange.isHeadCommitted { sendResultsHead(call) }
        try? await exchange.finishResponse()
    }

    private func sendResultsHead(_ call: HTTPCall) {
        call.exchange.startResponse(200)
        call.exchange.field("Content-Type", "application/x-jsonl")
        call.exchange.field("Cache-Control", "no-store")
        call.fields(call.exchange)
        call.exchange.endFields(.streamed)
    }
}

/// Pagination in Anthropic's style: newest first, with `after_id` or `before_id`, and `limit`.
struct MessageBatchPage {
    static let maxLimit = 1000
    private let after: String?
    private let before: String?
    private let limit: Int

    init(_ call: HTTPCall) throws(APIError) {
        after = call.exchange.query("after_id")
        before = call.exchange.query("before_id")
        guard let limit = Int(call.exchange.query("limit") ?? "20"), (1...Self.maxLimit).contains(limit) else {
            throw .invalidParameter("limit", "`limit` must be a number from 1 to \(Self.maxLimit)")
        }
        self.limit = limit
    }

    func json(_ list: SiteList) throws(APIError) -> String {
        let positions = list.items.map(\.position)
        var rest = Array(list.items.reversed())[...]
        if let after {
            let cursor = try ListPosition(after, parameter: "after_id", among: positions)
            rest = rest.drop { $0.position >= cursor }
        }
        if let before {
            let cursor = try ListPosition(before, parameter: "before_id", among: positions)
            rest = rest.prefix { $0.position > cursor }
        }
        let page = before == nil ? rest.prefix(limit) : rest.suffix(limit)
        return JSONWriter.object { root in
            root.array("data") { for item in page { $0.value(json: item.json()) } }
            root.field("has_more", rest.count > page.count)
            root.field("first_id", page.first?.position.id)
            root.field("last_id", page.last?.position.id)
            root.field(replicasAway: list.replicasAway)
        }
    }
}

extension Schema {
    fileprivate static let messageBatch: Schema = [
        "id": .text, "type": .text, "processing_status": .word(["in_progress", "canceling", "ended"]),
        "request_counts": [
            "processing": .integer, "succeeded": .integer, "errored": .integer, "canceled": .integer, "expired": .integer,
        ],
        "created_at": .time, "expires_at": .time, "ended_at": .maybe(.time), "cancel_initiated_at": .maybe(.time),
        "archived_at": .maybe(.time), "results_url": .maybe(.text),
    ]
}
