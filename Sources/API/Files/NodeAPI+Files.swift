import Base
import Globus
import Routing
import Storage
import Transport

extension NodeAPI {
    /// Bytes of a file that are read, and sent between nodes, at once.
    static let pieceBytes = 1 << 20

    /// `/v1/files`: the caller's own at this node, and one more.
    func files(_ call: HTTPCall) async throws(APIError) {
        let desk = try batchDesk()
        if call.exchange.request.head.method == .post { return try await upload(call, desk) }
        let asker = asker(call)
        let purpose = call.exchange.query("purpose")
        let page = try KeptPage(call, usual: 10_000, most: 10_000)
        let own = await desk.files.list(now: Self.nowSeconds) {
            asker.owns($0.owner) && (purpose == nil || purpose == $0.purpose)
        }
        await call.json(try page.json(own, id: \.id) { $0.write(to: &$1) })
    }

    /// `/v1/files/{id}` and `/v1/files/{id}/content`.
    func file(_ call: HTTPCall) async throws(APIError) {
        let parts = call.path.dropFirst("/v1/files/".count)
            .split(separator: "/", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
        let id = try fileID(parts[0])
        switch (call.exchange.request.head.method, parts.count > 1 ? parts[1] : nil) {
        case (.get, nil), (.head, nil): await pass(try await ask(.read, id, call), call)
        case (.delete, nil): await pass(try await ask(.delete, id, call), call)
        case (.get, "content"), (.head, "content"): try await sendContent(of: id, call)
        case (_, nil), (_, "content"):
            throw APIError(405, code: "method_not_allowed", "a file takes GET and DELETE, its content GET")
        default: throw APIError(404, code: "unknown_route", "a file has /content behind its id, and nothing else")
        }
    }

    func fileID(_ name: String) throws(APIError) -> KeptID {
        guard let id = KeptID(name), id.kind == .file else {
            throw APIError(404, code: "file_not_found", "no file has the id \(name.prefix(200))")
        }
        return id
    }

    /// What the caller is told of a file that is kept here.
    func answerOnFile(_ question: KeptQuestion, _ asker: KeptAsker) async -> MeshAnswer {
        let id = question.id
        guard let files = facts.batches?.files, let file = await files.find(id, now: Self.nowSeconds), asker.owns(file.owner)
        else { return .refusal(404, "file_not_found", "you have no file \(id): it was deleted, or its time is over") }
        switch question.verb {
        case .read:
            var writer = JSONWriter()
            file.write(to: &writer)
            return MeshAnswer(200, "application/json", Array(writer.text.utf8))
        case .delete:
            await files.delete(id)
            return MeshAnswer(200, "application/json", Array(#"{"id":"\#(id)","object":"file","deleted":true}"#.utf8))
        case .content:
            guard let from = Int(question.arguments["from"] ?? ""), let to = Int(question.arguments["to"] ?? ""), from >= 0,
                from <= to, to - from <= Self.pieceBytes
            else { return .refusal(400, "bad_question", "a piece of a file has a beginning and an end") }
            do throws(StorageError) {
                return MeshAnswer(200, "application/octet-stream", try await files.read(id, from..<to))
            } catch {
                control.log(.warning, "a file cannot be read: \(error.message)")
                return .refusal(503, "storage_unavailable", "this file cannot be read just now")
            }
        default: return .refusal(400, "bad_question", "a file can be read and deleted")
        }
    }

    /// The file object, from whichever node keeps it.
    func told(of id: KeptID, _ call: HTTPCall) async throws(APIError) -> WireValue {
        try told(by: try await ask(.read, id, call))
    }

    /// What a keeper tells of a thing, if it does.
    func told(by answer: MeshAnswer) throws(APIError) -> WireValue {
        let told = try? WireJSON.parse(answer.body)
        guard answer.status == 200, let told else { throw Self.refused(answer, told) }
        return told
    }

    /// A piece of a file, from whichever node keeps it.
    func content(of id: KeptID, _ range: Range<Int>, _ call: HTTPCall) async throws(APIError) -> [UInt8] {
        let answer = try await ask(
            .content, id, arguments: ["from": "\(range.lowerBound)", "to": "\(range.upperBound)"], call)
        guard answer.status == 200 else { throw Self.refused(answer, try? WireJSON.parse(answer.body)) }
        return answer.body
    }

    private static func refused(_ answer: MeshAnswer, _ told: WireValue?) -> APIError {
        APIError(
            answer.status == 200 ? 502 : answer.status, code: told?["error"]?["code"]?.text ?? "keeper_failed",
            told?["error"]?["message"]?.text ?? "it cannot be read")
    }

    /// Sends a file, or the part of it that `Range` asks for (RFC 9110 §14).
    private func sendContent(of id: KeptID, _ call: HTTPCall) async throws(APIError) {
        let told = try await told(of: id, call)
        guard case .integer(let count)? = told["bytes"] else {
            throw APIError(502, code: "keeper_failed", "the file has no length")
        }
        let bytes = Int(count)
        let exchange = call.exchange
        let wanted = ByteRange.read(exchange.text(named: "range"), of: bytes)
        if case .beyond = wanted {
            return await exchange.respond(status: 416, contentType: "application/json", body: Self.beyond) {
                $0.field("Content-Range", "bytes */\(bytes)")
                call.fields($0)
            }
        }
        let range = wanted.range ?? 0..<bytes
        // Nothing is begun that cannot be gone on with.
        var piece = try await content(of: id, range.prefix(Self.pieceBytes), call)
        exchange.startAnswer(wanted.range == nil ? 200 : 206)
        exchange.field("Content-Type", "application/octet-stream")
        exchange.field("Accept-Ranges", "bytes")
        exchange.field("Cache-Control", "no-store")
        if wanted.range != nil {
            exchange.field("Content-Range", "bytes \(range.lowerBound)-\(range.upperBound - 1)/\(bytes)")
        }
        call.fields(exchange)
        exchange.endFields(.length(range.count))
        do throws(TransportError) {
            var at = range.lowerBound
            while exchange.request.head.method != .head {
                try await exchange.write(array: piece)
                at += piece.count
                guard at < range.upperBound, !piece.isEmpty else { break }
                do throws(APIError) {
                    piece = try await content(of: id, (at..<range.upperBound).prefix(Self.pieceBytes), call)
                } catch {
                    // Not ended: the connection is closed, which shows the cut.
                    control.log(.warning, "the content of \(id) breaks off: \(error.message)")
                    return
                }
            }
            try await exchange.finishAnswer()
        } catch {}
    }

    private static let beyond =
        #"{"error":{"message":"the range begins behind the file's end","type":"invalid_request_error","param":"Range","code":"range_not_satisfiable"}}"#
}

extension Range<Int> {
    fileprivate func prefix(_ count: Int) -> Range<Int> { lowerBound..<Swift.min(upperBound, lowerBound + count) }
}

extension KeptFile {
    /// As OpenAI's API shows it (platform.openai.com/docs/api-reference/files/object).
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
        }
    }
}
