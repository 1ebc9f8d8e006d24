import API
import APITypes
import Base
import Gossip
import LocalModels
import NodeCore
import OperatingSystem
import Routing
import Storage
import Transport
import Trust

extension BatchesCapability {
    func registerBatches(in registry: inout Registry) {
        registry.route(
            "batches", .get, "/v1/batches", role: .user, handler: batches,
            .init(.storedData, "List your batches at this node", query: .page(100), response: .page(.batch)))
        registry.route(
            "batches", .post, "/v1/batches", role: .user, handler: batches,
            .init(
                .storedData, "Create a batch: run a file's requests on spare capacity, behind interactive requests",
                text: "With `table`, the file is CSV or text, and each of its rows becomes a request. "
                    + "`input_file_id` may then be the id of a table's batch, to ask its rows a new question. "
                    + "The earlier answers become columns such as `answer_1`, and `table.where` can choose rows by them.",
                body: .init(
                    schema: .batchRequest,
                    example: #"{"input_file_id":"file-…","endpoint":"/v1/chat/completions","completion_window":"24h"}"#),
                response: .batch))
        registry.route(
            "batch", .post, "/v1/batches/{id}/cancel", role: .user, handler: batch,
            .init(.storedData, "Cancel a batch", response: .batch))
        registry.route(
            "batch", .get, "/v1/batches/{id}", role: .user, handler: batch,
            .init(
                .storedData, "Get a batch and its progress",
                text: "Any node forwards to the node that runs it. A 503 names that node if it is offline.", response: .batch
            ))
        registry.route(
            "batch", .delete, "/v1/batches/{id}", role: .user, handler: batch,
            .init(
                .storedData, "Delete a batch that has ended, with its results",
                response: ["id": .text, "object": .text, "deleted": .boolean]))
        registry.route(
            "allBatches", .get, "/mesh/batches", role: .viewer, handler: listAllBatches,
            .init(
                .mesh, "All users' batches at this node and its replicas: the unfinished first, then the newest",
                text: "At most \(Self.maxListedBatches), and without their content.",
                response: .of(Replicated<NodeBatches>.self)))
        registry.replicas.answer(Self.allBatches) { _, _ in ownBatches }
    }

    private static let maxListedBatches = 200
    private static let allBatches = ReplicaQuestion<Bool, [NodeBatches.Batch]>("allBatches")

    private func listAllBatches(_ call: HTTPCall) async throws(APIError) {
        _ = try requireManager()
        let all = await api.merge(ownBatches, with: Self.allBatches, true, limit: Self.maxListedBatches) {
            ($0.status.isFinal ? 0 : 1, $0.created_at, $0.id) > ($1.status.isFinal ? 0 : 1, $1.created_at, $1.id)
        }
        await call.respond(Replicated(NodeBatches(all.items), away: all.away))
    }

    private var ownBatches: [NodeBatches.Batch] {
        let jobs = (manager?.all ?? []).map { (rank: $0.state.status.isFinal ? 0 : 1, job: $0) }
            .sorted { ($0.rank, $0.job.manifest.createdAt, $0.job.id) > ($1.rank, $1.job.manifest.createdAt, $1.job.id) }
        return jobs.prefix(Self.maxListedBatches).map {
            NodeBatches.Batch($0.job.object, of: $0.job.manifest.owner.username)
        }
    }

    /// `/v1/batches`: lists the caller's batches, or creates one.
    func batches(_ call: HTTPCall) async throws(APIError) {
        let manager = try requireManager()
        guard call.exchange.request.head.method == .post else {
            let page = try ListPage(call, defaultLimit: 20, maxLimit: 100)
            return await call.json(try page.json(await list(.batches, for: call)))
        }
        let body = try await call.body(limit: CreateBatchRequest.maxBytes)
        let request = try CreateBatchRequest(body)
        if let table = request.table, let earlier = StoredObjectID(request.file), earlier.kind == .batch {
            return await call.respond(try await createBatch(ofTable: table, in: earlier, request, call).object)
        }
        if let table = request.table {
            return await call.respond(try await createBatch(ofTable: table, request, call).object)
        }
        let input = try fileID(request.file)
        var terms = try api.terms(of: call)
        let metadata = try await takeLabel(of: input, into: &terms, call)
        let job = try await createBatch(try manifest(of: request, terms, call), manager) { (manifest) throws(APIError) in
            try await self.storeBatch(manifest, of: input, metadata, call, manager)
        }
        await call.respond(job.object)
    }

    /// Narrows the terms by an input file's label, which must allow this site. Returns the file's object.
    func takeLabel(of input: StoredObjectID, into terms: inout RequestTerms, _ call: HTTPCall) async throws(APIError)
        -> WireValue
    {
        let metadata = try await fetchMetadata(of: input, call)
        terms.narrow(by: DataLabel(ofFile: metadata))
        try api.checkMove(of: "the input file", terms.conditions.label, from: input.storingNode.site, to: meshState.me.site)
        return metadata
    }

    /// Creates a batch and starts it.
    ///
    /// - Parameter writeToDisk: stores the batch and its input.
    func createBatch(
        _ manifest: BatchManifest, _ manager: BatchManager,
        writeToDisk: (BatchManifest) async throws(APIError) -> Void
    ) async throws(APIError) -> BatchJob {
        let job = BatchJob(manifest, BatchState(), api.keys)
        if let oldest = try manager.reserve(job.manifest) { await manager.remove(oldest) }
        do throws(APIError) {
            do throws(StorageError) { try await manager.files.checkSpace(1, of: manifest.owner) } catch {
                throw APIError(error)
            }
            try await writeToDisk(manifest)
        } catch {
            manager.release(job.manifest)
            throw error
        }
        manager.add(job)
        manager.run(job, api)
        return job
    }

    func requireManager() throws(APIError) -> BatchManager {
        guard let manager else {
            throw APIError(404, code: "no_batches", "files and batches are disabled at this site")
        }
        return manager
    }

    func manifest(of request: CreateBatchRequest, _ terms: RequestTerms, _ call: HTTPCall) throws(APIError) -> BatchManifest
    {
        var manifest = try manifest(
            StoredObjectID(.batch, at: meshState.me), route: request.route, inputFile: request.file,
            window: (request.window, request.windowSeconds), terms, call)
        manifest.metadata = request.metadata
        manifest.outputSeconds = request.outputSeconds
        return manifest
    }

    func manifest(
        _ id: StoredObjectID, route: InferenceRoute, inputFile: String, window: (text: String, seconds: UInt64),
        _ terms: RequestTerms, _ call: Call
    )
        throws(APIError) -> BatchManifest
    {
        // Reject now what would otherwise fail every line.
        _ = try api.project(under: terms)
        var stored = terms
        stored.narrow(by: try api.label(under: terms))
        let output = StoredObjectID(.file, at: meshState.me)
        let errors = StoredObjectID(.file, at: meshState.me)
        return BatchManifest(
            id: "\(id)", owner: try api.owner(of: id, call), terms: StoredTerms(stored), endpoint: "\(route.path)",
            inputFile: inputFile, window: window.text, windowSeconds: window.seconds, createdAt: wallSeconds(),
            output: BatchManifest.ResultFile(id: "\(output)", proof: api.proof(call, output)),
            errors: BatchManifest.ResultFile(id: "\(errors)", proof: api.proof(call, errors)))
    }

    // MARK: Single batch

    /// `/v1/batches/{id}` and `/v1/batches/{id}/cancel`.
    func batch(_ call: HTTPCall) async throws(APIError) {
        let parts = call.path.dropFirst("/v1/batches/".count)
            .split(separator: "/", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
        let verb: StoredObjectQuery.Verb
        switch (call.exchange.request.head.method, parts.count > 1 ? parts[1] : nil) {
        case (.get, nil), (.head, nil): verb = .read
        case (.delete, nil): verb = .delete
        case (.post, "cancel"): verb = .cancel
        case (_, nil), (_, "cancel"):
            throw APIError(
                405, code: "method_not_allowed",
                "allowed methods: GET and DELETE for a batch, or POST on /v1/batches/ID/cancel")
        default: throw APIError(404, code: "unknown_route", "only /cancel, /table, /summary or /retry may follow a batch id")
        }
        await api.pass(try await api.ask(verb, try batchID(parts[0]), call), call)
    }

    func batchID(_ name: String) throws(APIError) -> StoredObjectID {
        guard let id = StoredObjectID(name), id.kind == .batch else {
            throw APIError(404, code: "batch_not_found", "no batch has the id \(name.prefix(200))")
        }
        return id
    }

    /// Handles a query about a batch stored on this node.
    func handleBatchQuery(_ query: StoredObjectQuery, _: StoredObjectID, _ requester: StoredObjectRequester) async
        -> MeshResponse
    {
        guard let job = manager?.find(query.id), !job.isResponse, requester.owns(job.manifest.owner),
            manager?.isShown(job) == true
        else {
            return .refusal(404, "batch_not_found", "you have no batch \(query.id): it does not exist or has expired")
        }
        if query.verb != .delete,
            let refusal = refusal(toRelease: "this batch", job.manifest.label(in: job.state), job.manifest.owner, requester)
        {
            return refusal
        }
        switch query.verb {
        case .read: break
        case .table: return await tablePage(of: job, query)
        case .cancel:
            guard await manager?.cancel(job, api) == true else {
                return .refusal(
                    400, "batch_has_ended", "cannot cancel a batch with the status '\(job.state.status.rawValue)'")
            }
        case .delete:
            guard job.state.status.isFinal else {
                return .refusal(400, "batch_has_not_ended", "only a batch that has ended can be deleted: cancel it first")
            }
            await manager?.remove(job)
            return MeshResponse(
                200, "application/json", Array(#"{"id":"\#(query.id)","object":"batch","deleted":true}"#.utf8))
        default: return .refusal(400, "bad_question", "a batch can be read, cancelled and deleted")
        }
        return MeshResponse(200, "application/json", Array(JSONWriter.text(of: job.object).utf8))
    }

    // MARK: Input

    /// Lifetime of a temporary copy, in case a crash leaves it behind.
    private static let copyLifetimeSeconds: UInt64 = 86_400

    /// Creates a batch on disk from its input file.
    ///
    /// - Parameter metadata: the file's object.
    private func storeBatch(
        _ manifest: BatchManifest, of file: StoredObjectID, _ metadata: WireValue, _ call: HTTPCall, _ manager: BatchManager
    ) async throws(APIError) {
        let (input, isCopy) = try await input(of: file, metadata, for: manifest.owner, call, manager)
        do throws(StorageError) { try await manager.store.create(manifest, of: input) } catch {
            if isCopy { await manager.files.delete(input) }
            throw APIError(error)
        }
        if isCopy { await manager.files.delete(input) }
    }

    /// The batch's input file on this node. A file stored on another node is copied, so that the batch does not depend on that node.
    /// One in UTF-16 or UTF-32 is copied to UTF-8.
    ///
    /// - Parameter owner: the user whose storage a copy counts against.
    private func input(
        of id: StoredObjectID, _ metadata: WireValue, for owner: ResourceOwner, _ call: HTTPCall, _ manager: BatchManager
    ) async throws(APIError) -> (id: String, isCopy: Bool) {
        guard metadata["purpose"]?.text == "batch", case .integer(let bytes)? = metadata["bytes"] else {
            throw .invalidParameter(
                "input_file_id", "\(id) was not uploaded with the purpose `batch`, so its lines were not validated")
        }
        let start = try await content(of: id, 0..<TextDecoder.maxCharacterBytes, call)
        // Requests begin with ASCII, which has a zero byte in all of these encodings but UTF-8.
        let isUTF8 = !start.contains(0)
        if id.storingNode == meshState.me, isUTF8 { return ("\(id)", false) }
        // Files that 0.5 has accepted and stored may be in UTF-16 without a byte order mark.
        let wide: TextEncoding = start.first == 0 ? .utf16BigEndian : .utf16LittleEndian
        let copy = StoredObjectID(.file, at: meshState.me)
        try await storeTemporaryFile(copy, for: owner, manager) { (file) throws(APIError) in
            try await self.fetch(id, bytes: Int(bytes), through: isUTF8 ? nil : TextDecoder(wide), to: file, manager, call)
        }
        return ("\(copy)", true)
    }

    /// Creates a batch from inline input.
    func storeBatch(
        _ manifest: BatchManifest, of lines: MessageBatch.Lines, in id: StoredObjectID, _ call: HTTPCall,
        _ manager: BatchManager
    ) async throws(APIError) {
        try await storeBatch(manifest, in: id, manager) { (file) throws(APIError) in
            var chunk: [UInt8] = []
            for index in 0..<lines.count {
                for piece in lines.pieces(of: index, atMost: Self.chunkBytes) {
                    piece.append(to: &chunk)
                    guard chunk.count >= Self.chunkBytes else { continue }
                    try await self.write(chunk, to: file, manager, call)
                    chunk.removeAll(keepingCapacity: true)
                }
            }
            try await self.write(chunk, to: file, manager, call)
        }
    }

    /// Creates a batch from what `fill` writes to a temporary file with this ID.
    func storeBatch(
        _ manifest: BatchManifest, in id: StoredObjectID, _ manager: BatchManager,
        fill: (StoredFile) async throws(APIError) -> Void
    ) async throws(APIError) {
        try await storeTemporaryFile(id, for: manifest.owner, manager, fill: fill)
        do throws(StorageError) { try await manager.store.create(manifest, of: "\(id)") } catch {
            await manager.files.delete("\(id)")
            throw APIError(error)
        }
        await manager.files.delete("\(id)")
    }

    /// Stores a temporary file to create a batch from.
    func storeTemporaryFile(
        _ id: StoredObjectID, for owner: ResourceOwner, _ manager: BatchManager,
        fill: (StoredFile) async throws(APIError) -> Void
    ) async throws(APIError) {
        let copy = StoredFile(
            id: "\(id)", owner: owner, name: "", purpose: StoredFile.copyPurpose, createdAt: wallSeconds(),
            expiresAt: wallSeconds() + Self.copyLifetimeSeconds, bytes: 0)
        do throws(StorageError) { try await manager.files.begin(copy.id, of: owner, isCopy: true) } catch {
            throw APIError(error)
        }
        do throws(APIError) {
            try await fill(copy)
            do throws(StorageError) { _ = try await manager.files.finish(copy) } catch { throw APIError(error) }
        } catch {
            await manager.files.abort(copy.id, of: copy.owner)
            throw error
        }
    }

    /// - Parameter decoder: nil to copy the bytes as they are.
    private func fetch(
        _ id: StoredObjectID, bytes: Int, through decoder: TextDecoder?, to copy: StoredFile, _ manager: BatchManager,
        _ call: HTTPCall
    ) async throws(APIError) {
        var offset = 0
        while offset < bytes {
            var chunk = try await content(of: id, offset..<min(offset + Self.chunkBytes, bytes), call)
            guard !chunk.isEmpty else {
                throw APIError(502, type: "server_error", code: "keeper_failed", "\(id) is shorter than its recorded size")
            }
            offset += chunk.count
            if let decoder {
                do throws(TextError) {
                    chunk = try await offLoop(.loading) { [chunk, isLast = offset >= bytes] () throws(TextError) in
                        try decoder.decode(chunk, isLast: isLast)
                    }
                } catch { throw APIError(400, code: "invalid_encoding", parameter: "input_file_id", error.description) }
            }
            try await write(chunk, to: copy, manager, call)
        }
    }
}

extension Schema {
    fileprivate static let batchRequest: Schema = [
        "input_file_id": .text, "endpoint": .word(BatchLine.routes.map(\.path.description)),
        "completion_window": .pattern("^[0-9]{1,7}[smhd]$"), "metadata": .optional(.maybe(.object([]))),
        "table": .optional(.table),
    ]

    static let batch = of(BatchObject.self)
}
