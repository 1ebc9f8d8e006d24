import API
import APITypes
import Base
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Storage
import Transport

extension BatchesCapability {
    func registerFiles(in registry: inout Registry) {
        registry.route(
            "files", .get, "/v1/files", role: .user, handler: files,
            .init(
                .storedData, "List your files at this node",
                query: .page(10_000) + [.init(name: "purpose", text: "only this purpose")],
                response: .page(.file)))
        registry.route(
            "files", .post, "/v1/files", role: .user, handler: files,
            .init(
                .storedData, "Upload a file, for a batch or for storage",
                text:
                    "With the purpose `batch`, each line is validated during upload; errors include the line number.",
                body: .init(type: "multipart/form-data", schema: .upload), response: .file))
        registry.route(
            "file", .get, "/v1/files/{id}/content", role: .user, handler: file,
            .init(
                .storedData, "Download a file, or a `Range` of it",
                responses: ["application/jsonl", "application/octet-stream"].map { .init(type: $0, schema: .text) }))
        registry.route(
            "file", .get, "/v1/files/{id}", role: .user, handler: file,
            .init(
                .storedData, "Get a file's metadata",
                text: "Any node forwards to the node that stores it. A 503 names that node if it is offline.",
                response: .file)
        )
        registry.route(
            "file", .delete, "/v1/files/{id}", role: .user, handler: file,
            .init(
                .storedData, "Delete a file", response: ["id": .text, "object": .text, "deleted": .boolean]))
    }

    /// Chunk size for reading a file and for transferring it between nodes.
    static let chunkBytes = 1 << 20

    /// `/v1/files`: lists the caller's files on this node, or uploads one.
    func files(_ call: HTTPCall) async throws(APIError) {
        let manager = try requireManager()
        if call.exchange.request.head.method == .post { return try await upload(call, manager) }
        let page = try ListPage(call, defaultLimit: 10_000, maxLimit: 10_000)
        await call.json(try page.json(await list(.files(purpose: call.exchange.query("purpose")), for: call)))
    }

    /// `/v1/files/{id}` and `/v1/files/{id}/content`.
    func file(_ call: HTTPCall) async throws(APIError) {
        let parts = call.path.dropFirst("/v1/files/".count)
            .split(separator: "/", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
        let id = try fileID(parts[0])
        switch (call.exchange.request.head.method, parts.count > 1 ? parts[1] : nil) {
        case (.get, nil), (.head, nil): await api.pass(try await api.ask(.read, id, call), call)
        case (.delete, nil): await api.pass(try await api.ask(.delete, id, call), call)
        case (.get, "content"), (.head, "content"): try await sendContent(of: id, call)
        case (_, nil), (_, "content"):
            throw APIError(
                405, code: "method_not_allowed", "allowed methods: GET and DELETE for a file, GET for its content")
        default: throw APIError(404, code: "unknown_route", "only /content may follow a file id")
        }
    }

    func fileID(_ name: String) throws(APIError) -> StoredObjectID {
        guard let id = StoredObjectID(name), id.kind == .file else {
            throw APIError(404, code: "file_not_found", "no file has the id \(name.prefix(200))")
        }
        return id
    }

    /// Handles a query about a file stored on this node.
    func handleFileQuery(_ query: StoredObjectQuery, _: StoredObjectID, _ requester: StoredObjectRequester) async
        -> MeshResponse
    {
        let id = query.id
        guard let files = manager?.files, let file = await files.find(id, now: wallSeconds()),
            requester.owns(file.owner)
        else { return .refusal(404, "file_not_found", "you have no file \(id): it was deleted, or has expired") }
        if query.verb != .delete,
            let refusal = refusal(toRelease: "this file", file.label ?? DataLabel(), file.owner, requester)
        {
            return refusal
        }
        switch query.verb {
        case .read:
            return MeshResponse(200, "application/json", Array(JSONWriter.text(file.write).utf8))
        case .delete:
            await files.delete(id)
            return MeshResponse(200, "application/json", Array(#"{"id":"\#(id)","object":"file","deleted":true}"#.utf8))
        case .content:
            guard let from = Int(query.arguments["from"] ?? ""), let to = Int(query.arguments["to"] ?? ""), from >= 0,
                from <= to, to - from <= Self.chunkBytes
            else { return .refusal(400, "bad_question", "invalid byte range in `from` and `to`") }
            do throws(StorageError) {
                return MeshResponse(200, "application/octet-stream", try await files.read(id, from..<to))
            } catch {
                log.warning("a file cannot be read: \(error.message)")
                return .refusal(503, "storage_unavailable", "this file is temporarily unavailable")
            }
        default: return .refusal(400, "bad_question", "a file can be read and deleted")
        }
    }

    /// The answer to a node of a site where stored data may not go; nil for any other.
    func refusal(toRelease name: String, _ label: DataLabel, _ owner: ResourceOwner, _ requester: StoredObjectRequester)
        -> MeshResponse?
    {
        do throws(APIError) {
            try api.checkRelease(of: name, label, owner, to: requester)
            return nil
        } catch { return .refusal(error.status, error.code ?? "", error.message) }
    }

    /// The file object, from the node that stores the file.
    func fetchMetadata(of id: StoredObjectID, _ call: HTTPCall) async throws(APIError) -> WireValue {
        try parseMetadata(from: try await api.ask(.read, id, call))
    }

    /// Parses the storing node's response, or throws the error that it holds.
    func parseMetadata(from response: MeshResponse) throws(APIError) -> WireValue {
        let metadata = try? WireJSON.parse(response.body)
        guard response.status == 200, let metadata else { throw Self.remoteError(response, metadata) }
        return metadata
    }

    /// A chunk of a file, from the node that stores it.
    func content(of id: StoredObjectID, _ range: Range<Int>, _ call: HTTPCall) async throws(APIError) -> [UInt8] {
        let response = try await api.ask(
            .content, id, arguments: ["from": "\(range.lowerBound)", "to": "\(range.upperBound)"], call)
        guard response.status == 200 else { throw Self.remoteError(response, try? WireJSON.parse(response.body)) }
        return response.body
    }

    static func remoteError(_ response: MeshResponse, _ metadata: WireValue?) -> APIError {
        APIError(
            response.status == 200 ? 502 : response.status, code: metadata?["error"]?["code"]?.text ?? "keeper_failed",
            metadata?["error"]?["message"]?.text ?? "the node that stores it returned an invalid response")
    }

    /// Sends a file, or the part of it that `Range` asks for (RFC 9110 §14).
    private func sendContent(of id: StoredObjectID, _ call: HTTPCall) async throws(APIError) {
        let metadata = try await fetchMetadata(of: id, call)
        guard case .integer(let count)? = metadata["bytes"] else {
            throw APIError(502, code: "keeper_failed", "the file has no length")
        }
        let bytes = Int(count)
        let exchange = call.exchange
        let requested = ByteRange.parse(exchange.text(named: "range"), of: bytes)
        if case .unsatisfiable = requested {
            return await exchange.respond(status: 416, contentType: "application/json", body: Self.unsatisfiableRangeBody) {
                $0.field("Content-Range", "bytes */\(bytes)")
                call.fields($0)
            }
        }
        let range = requested.range ?? 0..<bytes
        // Fetch the first chunk before sending the head, so that a failure still gets an error status.
        var chunk = try await content(of: id, range.prefix(Self.chunkBytes), call)
        exchange.startResponse(requested.range == nil ? 200 : 206)
        exchange.field("Content-Type", "application/octet-stream")
        exchange.field("Accept-Ranges", "bytes")
        exchange.field("Cache-Control", "no-store")
        if requested.range != nil {
            exchange.field("Content-Range", "bytes \(range.lowerBound)-\(range.upperBound - 1)/\(bytes)")
        }
        call.fields(exchange)
        exchange.endFields(.length(range.count))
        do throws(TransportError) {
            var offset = range.lowerBound
            while exchange.request.head.method != .head {
                try await exchange.write(array: chunk)
                offset += chunk.count
                guard offset < range.upperBound, !chunk.isEmpty else { break }
                do throws(APIError) {
                    chunk = try await content(of: id, (offset..<range.upperBound).prefix(Self.chunkBytes), call)
                } catch {
                    // Leave the response unfinished: closing the connection signals the truncation.
                    log.warning("the download of \(id) was interrupted: \(error.message)")
                    return
                }
            }
            try await exchange.finishResponse()
        } catch {}
    }

    private static let unsatisfiableRangeBody =
        #"{"error":{"message":"the range starts past the end of the file","type":"invalid_request_error","param":"Range","code":"range_not_satisfiable"}}"#
}

extension Range<Int> {
    fileprivate func prefix(_ count: Int) -> Range<Int> { lowerBound..<Swift.min(upperBound, lowerBound + count) }
}

extension StoredFile {
    /// Writes OpenAI's file object (platform.openai.com/docs/api-reference/files/object).
    func write(to writer: inout JSONWriter) {
        writer.object {
            $0.field("id", id)
            $0.field("object", "file")
            $0.field("bytes", bytes)
            $0.field("created_at", createdAt)
            $0.field("expires_at", expiresAt)
            $0.field("filename", name)
            $0.field("purpose", purpose)
            $0.field("status", "processed")
            $0.field("status_details", nil as String?)
            if let endpoint { $0.field("endpoint", endpoint) }
            guard let label, !label.isEmpty else { return }
            $0.object("mesh") {
                $0.field("data_classes", label.classes)
                $0.field("sites", orNull: label.sites)
            }
        }
    }
}

extension DataLabel {
    /// The label in a file object that `StoredFile.write` has written.
    init(ofFile object: WireValue) {
        let mesh = object["mesh"]
        self.init(
            classes: mesh?["data_classes"]?.items?.compactMap(\.text) ?? [], sites: mesh?["sites"]?.items?.compactMap(\.text)
        )
    }
}

extension BatchesCapability {
    /// Maximum size of a form, not counting its file.
    private static let maxFormBytes = 65_536
    /// Bytes buffered per disk write.
    private static let writeChunkBytes = 1 << 18
    /// How long to wait for space on a full disk.
    private static let diskFullWaitNanoseconds: UInt64 = 300_000_000_000

    /// `POST /v1/files`: streams a form's file to disk. With the purpose `batch`, each line is validated as it arrives.
    func upload(_ call: HTTPCall, _ manager: BatchManager) async throws(APIError) {
        let exchange = call.exchange
        let types = exchange.texts(.contentType)
        guard types.count == 1, let boundary = InferenceBody.boundary(of: types[0]) else {
            throw APIError(400, code: "invalid_form", "upload the file as multipart/form-data with a boundary")
        }
        let label = try api.label(under: try api.terms(of: call))
        let limit = manager.files.limits.fileBytes
        // Reject early, before the client uploads the whole file.
        if let length = exchange.announcedLength, length > limit + Self.maxFormBytes { throw Self.tooLarge(limit) }
        // Read the token now: the body overwrites the head in the buffer.
        let id = StoredObjectID(.file, at: meshState.me)
        let owner = try api.owner(of: id, call)
        var file = StoredFile(
            id: "\(id)", owner: owner, name: "", purpose: "", createdAt: id.createdAt ?? wallSeconds(), bytes: 0,
            label: label)
        do throws(StorageError) { try await manager.files.begin(file.id, of: owner) } catch { throw APIError(error) }
        do throws(APIError) {
            let form = try await read(boundary, file, limit: limit, manager, call)
            file.name = form.name
            file.purpose = form.purpose
            file.endpoint = form.endpoint
            file.expiresAt = file.createdAt + min(form.expirySeconds ?? .max, manager.settings.keptSeconds)
            do throws(StorageError) { file = try await manager.files.finish(file) } catch { throw APIError(error) }
        } catch {
            await manager.files.abort(file.id, of: owner)
            throw error
        }
        await call.json(JSONWriter.text(file.write))
    }

    static func tooLarge(_ limit: Int) -> APIError {
        APIError(413, code: "file_too_large", parameter: "file", "a file may have at most \(limit) bytes here")
    }

    /// Writes the form's file, and returns the validated form.
    private func read(_ boundary: String, _ file: StoredFile, limit: Int, _ manager: BatchManager, _ call: HTTPCall)
        async throws(APIError) -> UploadForm
    {
        var form = UploadForm(manager.settings.input)
        var reader = FormReader(boundary: boundary)
        var buffer: [UInt8] = []
        let line = Reservation(call.client.memory)
        while try await next(&reader, call, limit: limit) {
            try await offLoop(form.mayLoadConverter ? .loading : .scanning(4 * form.heldBytes)) { () throws(APIError) in
                do throws(HTTPSyntaxError) {
                    while let event = try reader.next() {
                        if let chunk = try form.consume(event) { buffer += chunk }
                    }
                } catch { throw APIError(error) }
            }
            try APIError.ifShort { () throws(MemoryShortage) in try line.resize(to: form.heldBytes) }
            guard form.fileBytes <= limit else { throw Self.tooLarge(limit) }
            if buffer.count >= Self.writeChunkBytes {
                try await write(buffer, to: file, manager, call)
                buffer.removeAll(keepingCapacity: true)
            }
        }
        guard form.isComplete else { throw APIError(400, code: "invalid_form", "the form is truncated") }
        try await write(buffer, to: file, manager, call)
        try await offLoop(.scanning(4 * form.heldBytes)) { () throws(APIError) in try form.validate() }
        return form
    }

    /// Feeds the next part of the body to the reader. Returns false at the end.
    private func next(_ reader: inout FormReader, _ call: HTTPCall, limit: Int) async throws(APIError) -> Bool {
        do throws(HTTPSyntaxError) {
            guard let part = try await call.exchange.nextBodyPart(limit: limit + Self.maxFormBytes) else { return false }
            reader.add(part)
            return true
        } catch { throw error.status == 413 ? Self.tooLarge(limit) : APIError(error) }
    }

    /// Writes a chunk of a file. While the disk is full, the upload pauses, up to a time limit.
    func write(_ chunk: [UInt8], to file: StoredFile, _ manager: BatchManager, _ call: HTTPCall)
        async throws(APIError)
    {
        let loop = call.exchange.worker.loop
        let alarm = Alarm(loop: loop)
        let deadline = loop.now &+ Self.diskFullWaitNanoseconds
        for seconds in 0... {
            do throws(StorageError) { return try await manager.files.append(file.id, of: file.owner, chunk) } catch {
                guard error.isTransient, loop.now < deadline, !call.exchange.clientIsGone else { throw APIError(error) }
                if seconds % 60 == 0 { log.warning("an upload is paused: \(error.message)") }
                await alarm.sleep(nanoseconds: 1_000_000_000)
            }
        }
    }
}

extension Schema {
    fileprivate static let upload: Schema = ["purpose": .word(UploadForm.purposes), "file": .text]

    fileprivate static let file: Schema = [
        "id": .text, "object": .text, "bytes": .integer, "created_at": .integer, "expires_at": .maybe(.integer),
        "filename": .text, "purpose": .text, "status": .text, "endpoint": .optional(.text),
        "mesh": .optional(["data_classes": [.text], "sites": .maybe([.text])]),
    ]
}

/// A parsed `Range` header (RFC 9110 §14.1.2). Only a single range is supported; multiple or malformed ranges yield the whole file.
enum ByteRange: Equatable {
    case whole
    case part(Range<Int>)
    /// The range starts past the end of the file.
    case unsatisfiable

    var range: Range<Int>? { if case .part(let range) = self { range } else { nil } }

    static func parse(_ field: String?, of bytes: Int) -> ByteRange {
        guard let field, field.lowercased().hasPrefix("bytes=") else { return .whole }
        let texts = field.dropFirst(6).split(separator: "-", omittingEmptySubsequences: false)
        guard texts.count == 2, texts.allSatisfy({ $0.isEmpty || number($0) != nil }) else { return .whole }
        switch (number(texts[0]), number(texts[1])) {
        case (let first?, let last) where last.map({ $0 >= first }) ?? true:
            return first < bytes ? .part(first..<min(bytes, (last ?? bytes) + 1)) : .unsatisfiable
        case (nil, let count?): return count > 0 && bytes > 0 ? .part(max(0, bytes - count)..<bytes) : .unsatisfiable
        default: return .whole
        }
    }

    private static func number(_ text: Substring) -> Int? {
        text.utf8.count <= 15 && text.utf8.allSatisfy { (48...57).contains($0) } ? Int(text) : nil
    }
}
