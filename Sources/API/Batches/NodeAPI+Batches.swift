import Base
import FoundationEssentials
import Gossip
import Routing
import Storage
import Transport
import Trust

extension NodeAPI {
    /// `/v1/batches`: the caller's own at this node, and one more.
    func batches(_ call: HTTPCall) async throws(APIError) {
        let desk = try batchDesk()
        guard call.exchange.request.head.method == .post else {
            let asker = asker(call)
            let page = try KeptPage(call, usual: 20, most: 100)
            let own = desk.all.filter { asker.owns($0.manifest.owner) }
                .sorted { ($0.manifest.createdAt, $0.id) < ($1.manifest.createdAt, $1.id) }
            return await call.json(try page.json(own, id: \.id) { $0.write(to: &$1) })
        }
        let body: [UInt8]
        do throws(HTTPSyntaxError) {
            let range = try await call.readBody(limit: BatchOrder.bytesAllowed)
            body = Array(call.exchange.headBytes[range])
        } catch { throw APIError(error) }
        let order = try BatchOrder(body)
        let job = try await begin(try manifest(of: order, call), call, desk) { (manifest) throws(APIError) in
            try await self.make(manifest, of: order, call, desk)
        }
        var writer = JSONWriter()
        job.write(to: &writer)
        await call.json(writer.text)
    }

    /// Has a batch run.
    ///
    /// - Parameter make: puts it on the disk, with its input.
    func begin(
        _ manifest: BatchManifest, _ call: HTTPCall, _ desk: BatchDesk, make: (BatchManifest) async throws(APIError) -> Void
    ) async throws(APIError) -> BatchJob {
        let job = BatchJob(manifest, BatchState(), facts.keys)
        if let oldest = try desk.reserve(job.manifest) { await desk.remove(oldest) }
        do throws(APIError) {
            try await stored { () async throws(StorageError) in try await desk.files.checkRoom(1, of: job.manifest.owner) }
            try await make(job.manifest)
        } catch {
            desk.release(job.manifest)
            throw error
        }
        desk.add(job)
        desk.work(on: job, self)
        return job
    }

    func batchDesk() throws(APIError) -> BatchDesk {
        guard let desk = facts.batches else {
            throw APIError(404, code: "no_batches", "this site keeps no files and runs no batches")
        }
        return desk
    }

    /// Who asks for what this node keeps.
    func asker(_ call: HTTPCall) -> KeptAsker {
        KeptAsker(
            user: call.caller?.user.identity ?? UserIdentity(staticToken: ""), entry: router.me, isOurs: true, proof: nil)
    }

    func manifest(of order: BatchOrder, _ call: HTTPCall) throws(APIError) -> BatchManifest {
        guard let caller = call.caller, let identity = try? JSONEncoder().encode(caller.user.identity) else {
            throw APIError(401, code: "missing_token", "this route needs a token")
        }
        // What is wrong with these would be wrong with each line.
        _ = try project(of: call)
        _ = try demands(of: caller.user.identity, try dataClasses(call.client))
        let (id, output, errors) = (
            KeptID(.batch, at: router.me), KeptID(.file, at: router.me), KeptID(.file, at: router.me)
        )
        let owner = KeptOwner(
            subject: caller.user.identity.subject, username: caller.user.identity.username, proof: proof(call, id))
        var manifest = BatchManifest(
            id: "\(id)", owner: owner, identity: String(decoding: identity, as: UTF8.self), endpoint: "\(order.route.path)",
            inputFile: order.file, window: order.window, windowSeconds: order.windowSeconds, createdAt: Self.nowSeconds,
            output: BatchManifest.Product(id: "\(output)", proof: proof(call, output)),
            errors: BatchManifest.Product(id: "\(errors)", proof: proof(call, errors)))
        manifest.key = caller.key?.id
        manifest.token = caller.token?.hex
        manifest.metadata = order.metadata
        manifest.outputSeconds = order.outputSeconds
        let held: [(String, HTTPFieldName)] = [
            ("OpenAI-Project", .openAIProject), ("Mesh-Site", .meshSite), ("Mesh-Require", .meshRequire),
            ("Mesh-Data-Class", .meshDataClass),
        ]
        for (name, field) in held {
            let values = call.exchange.texts(field)
            if !values.isEmpty { manifest.fields[name] = values.joined(separator: ", ") }
        }
        return manifest
    }

    // MARK: One

    /// `/v1/batches/{id}` and `/v1/batches/{id}/cancel`.
    func batch(_ call: HTTPCall) async throws(APIError) {
        let parts = call.path.dropFirst("/v1/batches/".count)
            .split(separator: "/", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
        let verb: KeptQuestion.Verb
        switch (call.exchange.request.head.method, parts.count > 1 ? parts[1] : nil) {
        case (.get, nil), (.head, nil): verb = .read
        case (.post, "cancel"): verb = .cancel
        case (_, nil), (_, "cancel"):
            throw APIError(405, code: "method_not_allowed", "a batch takes GET, and POST with /cancel behind its id")
        default: throw APIError(404, code: "unknown_route", "a batch has /cancel behind its id, and nothing else")
        }
        guard let id = KeptID(parts[0]), id.kind == .batch else {
            throw APIError(404, code: "batch_not_found", "no batch has the id \(parts[0].prefix(200))")
        }
        await pass(try await ask(verb, id, call), call)
    }

    /// What the caller is told of a batch that is kept here.
    func answerOnBatch(_ question: KeptQuestion, _ asker: KeptAsker) async -> MeshAnswer {
        guard let job = facts.batches?.find(question.id), asker.owns(job.manifest.owner) else {
            if facts.batches?.isLoaded == false {
                return .refusal(503, "batches_not_read_yet", "this node has just started: ask again in a moment")
            }
            return .refusal(404, "batch_not_found", "you have no batch \(question.id): there was none, or its time is over")
        }
        switch question.verb {
        case .read: break
        case .cancel:
            guard job.cancel(now: Self.nowSeconds) else {
                return .refusal(
                    400, "batch_has_ended", "cannot cancel a batch with the status '\(job.state.status.rawValue)'")
            }
            // A crash must not undo it. Where that fails, whoever works on the batch writes it a moment later.
            try? await facts.batches?.shelf.write(question.id, job.state)
        case .delete:
            guard job.state.status.isFinal else {
                return .refusal(400, "batch_has_not_ended", "only a batch that has ended can be deleted: cancel it first")
            }
            await facts.batches?.remove(job)
            return MeshAnswer(
                200, "application/json", Array(#"{"id":"\#(question.id)","object":"batch","deleted":true}"#.utf8))
        default: return .refusal(400, "bad_question", "a batch can be read, cancelled and deleted")
        }
        var writer = JSONWriter()
        job.write(to: &writer)
        return MeshAnswer(200, "application/json", Array(writer.text.utf8))
    }

    /// Why a batch for a model cannot be run; nil: it can.
    func fault(of model: String, for job: BatchJob) -> BatchFault? {
        do throws(APIError) {
            let caller = try job.caller(facts.keys, at: router.me, nowSeconds: Self.nowSeconds)
            var needs = RequestNeeds(model: "")
            try admit(caller, &needs)
            try checkKey(caller, model: try resolve(model, &needs, caller).id)
            return nil
        } catch {
            // Its lines wait too.
            if error.code == BatchJob.waitsForMaker { return nil }
            return BatchFault(error.code ?? "invalid_model", parameter: "model", error.message)
        }
    }
}

extension APIError {
    init(_ error: StorageError) {
        if error.code == .limit {
            self.init(400, code: "storage_limit_reached", error.message)
        } else {
            self.init(
                503, type: "server_error", code: "storage_unavailable", "this node cannot write or read files just now",
                retryAfterSeconds: 30)
        }
    }
}
