import Base
import Globus
import Gossip
import Routing
import Storage
import Transport

/// Anthropic's Message Batches: the same batches as OpenAI's, in other words.
extension NodeAPI {
    /// `/v1/messages/batches`: the caller's own at this node, and one more.
    func messageBatches(_ call: HTTPCall) async throws(APIError) {
        let desk = try batchDesk()
        guard call.exchange.request.head.method == .post else {
            let asker = asker(call)
            let own = desk.all.filter { asker.owns($0.manifest.owner) && $0.manifest.endpoint == MessageBatch.endpoint }
                .sorted { ($0.manifest.createdAt, $0.id) > ($1.manifest.createdAt, $1.id) }
            return await call.json(try MessageBatchPage(call).json(own))
        }
        let body: Range<Int>
        do throws(HTTPSyntaxError) { body = try await call.readBody(limit: facts.bodyLimit) } catch { throw APIError(error) }
        let lines = try MessageBatch.Lines(
            UnsafeRawBufferPointer(rebasing: call.exchange.headBytes[body]), desk.settings.input)
        let file = KeptID(.file, at: router.me)
        var manifest = try manifest(of: BatchOrder(messagesIn: file), call)
        manifest.requests = lines.count
        // This API has no state for a batch that failed as a whole.
        let planned = BatchJob(manifest, BatchState(), facts.keys)
        if let fault = lines.models.compactMap({ fault(of: $0, for: planned) }).first {
            throw APIError(400, code: fault.code, parameter: "model", fault.message)
        }
        let job = try await begin(manifest, call, desk) { (manifest) throws(APIError) in
            try await self.make(manifest, ofLines: lines.text, in: file, call, desk)
        }
        await call.json(MessageBatch(job).json)
    }

    /// `/v1/messages/batches/{id}`, and `/cancel` and `/results` behind it.
    func messageBatch(_ call: HTTPCall) async throws(APIError) {
        let parts = call.path.dropFirst("\(MessageBatch.endpoint)/batches/".count).split(separator: "/").map(String.init)
        guard let name = parts.first, let id = KeptID(name), id.kind == .batch else {
            throw APIError(404, code: "batch_not_found", "no batch has the id \(parts.first?.prefix(200) ?? "")")
        }
        // Nothing is done to a batch of OpenAI's API by these words.
        let batch = try await messageBatch(.read, id, call)
        switch (call.exchange.request.head.method, parts.count > 1 ? parts[1] : nil) {
        case (.delete, _):
            _ = try told(by: try await ask(.delete, id, call))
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

    private func messageBatch(_ verb: KeptQuestion.Verb, _ id: KeptID, _ call: HTTPCall) async throws(APIError)
        -> MessageBatch
    {
        guard let batch = MessageBatch(try told(by: try await ask(verb, id, call))) else {
            throw APIError(404, code: "batch_not_found", "\(id) is no batch of messages: see /v1/batches/\(id)")
        }
        return batch
    }

    /// Sends a line for each request, as it comes from whichever node keeps the results.
    private func sendResults(of batch: MessageBatch, _ call: HTTPCall) async throws(APIError) {
        guard batch.hasEnded else {
            throw APIError(400, code: "batch_has_not_ended", "the results of \(batch.id) are there once it has ended")
        }
        let exchange = call.exchange
        var rest: [UInt8] = []
        for name in batch.files {
            let id = try fileID(name)
            guard let bytes = try await told(of: id, call)["bytes"]?.integer else {
                throw APIError(502, type: "server_error", code: "keeper_failed", "the file \(id) has no length")
            }
            for start in stride(from: 0, to: bytes, by: Self.pieceBytes) {
                let piece = try await content(of: id, start..<min(start + Self.pieceBytes, bytes), call)
                var results: [UInt8] = []
                var lineStart = 0
                rest += piece
                while let end = rest[lineStart...].firstIndex(of: 10) {
                    results += MessageBatch.result(Array(rest[lineStart..<end]))
                    lineStart = end + 1
                }
                rest.removeFirst(lineStart)
                // Only after the first piece, so that a failure to read it still gets its status.
                if !exchange.headIsOut { beginResults(call) }
                guard (try? await exchange.write(array: results)) != nil else { return }
            }
        }
        if !exchange.headIsOut { beginResults(call) }
        try? await exchange.finishAnswer()
    }

    private func beginResults(_ call: HTTPCall) {
        call.exchange.startAnswer(200)
        call.exchange.field("Content-Type", "application/x-jsonl")
        call.exchange.field("Cache-Control", "no-store")
        call.fields(call.exchange)
        call.exchange.endFields(.streamed)
    }
}

/// Which part of a list is asked for, as Anthropic's lists have it: the latest first, `after_id` or `before_id`, `limit`.
struct MessageBatchPage {
    static let most = 1000
    private let after: String?
    private let before: String?
    private let limit: Int

    init(_ call: HTTPCall) throws(APIError) {
        after = call.exchange.query("after_id")
        before = call.exchange.query("before_id")
        guard let limit = Int(call.exchange.query("limit") ?? "20"), (1...Self.most).contains(limit) else {
            throw APIError(
                400, code: "invalid_parameter", parameter: "limit", "`limit` is a number from 1 to \(Self.most)")
        }
        self.limit = limit
    }

    /// - Parameter jobs: the latest first.
    func json(_ jobs: [BatchJob]) throws(APIError) -> String {
        func place(_ name: String, _ id: String) throws(APIError) -> Int {
            guard let index = jobs.firstIndex(where: { $0.id == id }) else {
                throw APIError(
                    400, code: "invalid_parameter", parameter: name,
                    "`\(name)`: no batch of yours has the id \(id.prefix(200))")
            }
            return index
        }
        var rest = jobs[...]
        if let after { rest = rest[(try place("after_id", after) + 1)...] }
        if let before { rest = rest.prefix(upTo: max(rest.startIndex, try place("before_id", before))) }
        let page = before == nil ? rest.prefix(limit) : rest.suffix(limit)
        return JSONWriter.object { root in
            root.key("data")
            root.array { list in for job in page { list.value(json: MessageBatch(job).json) } }
            root.field("has_more", rest.count > page.count)
            root.field("first_id", page.first?.id)
            root.field("last_id", page.last?.id)
        }
    }
}
