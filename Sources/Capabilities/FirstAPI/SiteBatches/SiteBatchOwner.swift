import API
import APITypes
import Base
import CLinux
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Synchronization
import Transport
import Trust

/// Handles queries about site batches on the node that runs them.
extension FirstCapability {
    func handleSiteBatchQuery(_ query: StoredObjectQuery, _ id: StoredObjectID, _ requester: StoredObjectRequester) async
        -> MeshResponse
    {
        do throws(APIError) {
            guard let batches = siteBatches else {
                if query.verb == .list { return Self.jsonResponse([SiteBatchReport]()) }
                throw query.verb == .begin
                    ? APIError(noBatchesAt: query.arguments["cluster"] ?? meshState.me.site) : APIError(noBatch: query.id)
            }
            switch query.verb {
            case .begin: return Self.jsonResponse(SiteBatchReport(try await begin(query, id, requester, batches)))
            case .list: return Self.jsonResponse(try await ownedBatches(requester, batches).map { SiteBatchReport($0) })
            case .read: return Self.jsonResponse(SiteBatchReport(try await find(id, requester, batches)))
            case .cancel:
                return Self.jsonResponse(SiteBatchReport(try await batches.cancel(try await find(id, requester, batches))))
            default: throw APIError(400, code: "bad_question", "a batch can only be started, read, listed or cancelled")
            }
        } catch { return MeshResponse(error.status, "application/json", Array(error.body.utf8)) }
    }

    private static func jsonResponse(_ value: some Encodable) -> MeshResponse {
        guard let body = JSONCoding.encode(value) else {
            return .refusal(500, "internal_error", "cannot encode the batch's status")
        }
        return MeshResponse(200, "application/json", body)
    }

    private func begin(
        _ query: StoredObjectQuery, _ id: StoredObjectID, _ requester: StoredObjectRequester, _ batches: SiteBatches
    ) async throws(APIError) -> SiteBatch {
        let arguments = query.arguments
        guard let input = arguments["input_file"], let model = arguments["model"] else {
            throw APIError(400, code: "bad_question", "a batch needs an input file and a model")
        }
        let user = RequestUser(requester.user, project: arguments["project"], endUser: requester.endUser)
        let label = DataLabel(
            classes: dataClassNames(arguments["data_classes"] ?? ""),
            sites: arguments["data_sites"]?.split(separator: ",").map(String.init))
        let variant = try checkAccess(of: model, for: user, dataClasses: label.classes, requester)
        let request = SiteBatchRequest(inputFile: input, model: model, outputFolder: arguments["output_folder_path"])
        guard user.project.map(Project.isName) ?? true else {
            throw APIError(400, code: "bad_question", "invalid project name")
        }
        if !requester.isOurs { try await chargePeerQuotas(of: user, from: requester.entry, "\(id)", model: model) }
        let terms = SiteBatches.Terms(
            user: user, proof: requester.proof, token: requester.token,
            key: requester.isAtReplica ? arguments["key"] : nil, label: label, entry: requester.entry,
            refusesURLs: !requester.isOurs && !variant.fetchesForGuests)
        let batch = try await batches.begin(
            request, id, under: terms, cluster: arguments["cluster"] ?? meshState.me.site,
            framework: arguments["framework"] ?? "vllm", at: api)
        // The ID already belongs to another user's batch.
        guard requester.owns(batch.owner) else { throw APIError(noBatch: "\(id)") }
        return batch
    }

    /// Charges this site's quotas for peers: one request now, and the tokens once they are known.
    private func chargePeerQuotas(of user: RequestUser, from entry: NodeID, _ id: String, model: String)
        async throws(APIError)
    {
        let request = QuotaRequest(user: user, project: user.project, model: model, peer: entry.siteName)
        do throws(QuotaRefusal) {
            let now = mesh_realtime_ns() / 1_000_000
            let reservation = try await meshState.quotas?.take(
                request, .any, now: now, deadline: mesh_monotonic_ns() &+ QuotaRules.peerTimeoutNanoseconds)
            reservation?.settle(0)
            meshState.quotas?.remember(reservation, for: id)
        } catch { throw APIError(error) }
    }

    /// Applies this site's own rules, whatever the entry node allowed. Returns the model's variant.
    private func checkAccess(
        of model: String, for user: RequestUser, dataClasses: [String], _ requester: StoredObjectRequester
    ) throws(APIError) -> Variant {
        guard let local = meshState.view.routes[model]?.candidates.first(where: \.isLocal) else {
            throw APIError(404, code: "model_not_found", "this node has no model \(model.prefix(200))")
        }
        let variant = local.variant
        let isClosed = variant.policy == "local" && !requester.isAtReplica || variant.highAssurance && !requester.isOurs
        if isClosed {
            throw APIError(403, code: "access_denied", "\(model) is only available through its own site's nodes")
        }
        if let refusal = variant.access.refusal(of: requester.user, nowSeconds: wallSeconds()) {
            throw APIError(403, code: "access_denied", "\(model) is not available to you: \(refusal)")
        }
        let restrictions = api.settings.data.demands(forwarded: dataClasses)
        if let refusal = restrictions.refusal(by: variant, at: meshState.me.site, isRemote: !requester.isOurs) {
            throw APIError(403, code: "data_policy_refused", "\(model) is not available for this data: \(refusal)")
        }
        if let block = meshState.blocks.current?.user(of: user, nowSeconds: wallSeconds()) {
            throw APIError(403, code: "blocked", block.message(at: meshState.me))
        }
        if meshState.blocks.current?.model(model, nowSeconds: wallSeconds()) != nil {
            throw APIError(403, code: "blocked", "\(model) is blocked by this node's operator")
        }
        return variant
    }

    private func ownedBatches(_ requester: StoredObjectRequester, _ batches: SiteBatches) async throws(APIError)
        -> [SiteBatch]
    {
        do throws(StorageError) {
            return try await batches.store.list(
                subject: requester.user.subject, username: requester.user.username, proof: requester.proof
            ).filter { requester.owns($0.owner) && (try? checkRelease(of: $0, to: requester)) != nil }
        } catch { throw batches.unavailable(error) }
    }

    /// - Throws: 404, also for another user's batch, to hide its existence.
    private func find(_ id: StoredObjectID, _ requester: StoredObjectRequester, _ batches: SiteBatches)
        async throws(APIError)
        -> SiteBatch
    {
        let found: SiteBatch?
        do throws(StorageError) { found = try await batches.store.find("\(id)") } catch { throw batches.unavailable(error) }
        guard let found, requester.owns(found.owner) else { throw APIError(noBatch: "\(id)") }
        try checkRelease(of: found, to: requester)
        return found
    }

    /// The site at which a batch entered has seen its paths anyway.
    private func checkRelease(of batch: SiteBatch, to requester: StoredObjectRequester) throws(APIError) {
        guard NodeID(batch.entry)?.site != requester.entry.site else { return }
        try api.checkMove(of: "this batch", batch.label, from: meshState.me.site, to: requester.entry.siteName)
    }

    // MARK: Progress reports

    /// `POST /resource_server/api/meshnode/batch/{id}`: receives progress from MeshNode's batch function and tells it whether to continue.
    func receiveBatchReport(_ call: HTTPCall) async throws(APIError) {
        let exchange = call.exchange
        let name = String(exchange.path.dropFirst(SiteBatches.reportPath.utf8.count))
        // A load balancer may have chosen another replica than the batch's.
        guard let node = StoredObjectID(name)?.storingNode, let replicas = api.replicas,
            replicas.members.withLock({ $0.byNode[node] != nil })
        else { return try await receiveReport(of: name, exchange) }
        let fields: [(StaticString, String)] = [
            ("Meshnode-Batch", name), ("Authorization", exchange.text(.authorization) ?? ""),
        ]
        let body = try await call.body(limit: SiteBatches.maxReportBytes)
        await replicas.pass(
            exchange, body: body, as: Self.passedReport, fields: fields, to: node, timeout: Self.passNanoseconds)
    }

    static let passedReport = "batchReport"
    private static let passNanoseconds: UInt64 = 10_000_000_000

    func receivePassedReport(_ exchange: HTTPExchange) async {
        do throws(APIError) {
            try await receiveReport(of: exchange.text(named: "meshnode-batch") ?? "", exchange)
        } catch { await exchange.respond(status: error.status, contentType: "application/json", body: error.body) }
    }

    private func receiveReport(of name: String, _ exchange: HTTPExchange) async throws(APIError) {
        guard let id = StoredObjectID(name),
            id.kind == .siteBatch,
            api.wasCalled(id.storingNode), let batches = siteBatches
        else {
            api.callbackCounters.unknown.add(1, ordering: .relaxed)
            return await exchange.refuse(404, "unknown_batch", "this node has no batch with this id")
        }
        guard let range = api.bearerToken(exchange.request) else {
            api.callbackCounters.refused.add(1, ordering: .relaxed)
            return await exchange.refuse(401, "wrong_batch_token", "the batch's token is missing")
        }
        let token = Array(exchange.headBytes[range])
        let report: WireValue
        do throws(HTTPSyntaxError) {
            let body = try await exchange.readBody(limit: SiteBatches.maxReportBytes)
            guard let value = try? WireJSON.parse(Array(exchange.headBytes[body])) else {
                throw HTTPSyntaxError(status: 400, reason: "the body is not valid JSON")
            }
            report = value
        } catch { return await exchange.refuse(error.status, "bad_request", error.reason) }
        switch try await batches.receiveReport("\(id)", token: token, report, refusal: refusal) {
        case .proceed: await exchange.respond(status: 200, contentType: "application/json", body: #"{"stop":false}"#)
        case .stop: await exchange.respond(status: 200, contentType: "application/json", body: #"{"stop":true}"#)
        case .wrongToken:
            api.callbackCounters.refused.add(1, ordering: .relaxed)
            await exchange.refuse(401, "wrong_batch_token", "the batch's token is wrong")
        }
    }

    /// Why a batch must stop; nil if it may continue. A batch can run for days, during which its user, site, model, key or static
    /// token may be blocked or removed.
    private func refusal(of batch: SiteBatch) -> String? {
        let identity = UserIdentity(subject: batch.owner.subject, username: batch.owner.username)
        let (entry, now) = (NodeID(batch.entry) ?? meshState.me, wallSeconds())
        // Only a replica's word on a key is stored.
        let isOwnUser = entry == meshState.me || batch.key != nil
        if let blocks = meshState.blocks.current {
            let onUser = blocks.user(of: RequestUser(identity, endUser: batch.endUser), nowSeconds: now)
            let onSender =
                isOwnUser
                ? blocks.key(batch.key, of: identity, nowSeconds: now) : blocks.peer(entry, nowSeconds: now)
            if let block = onUser ?? blocks.model(batch.model, nowSeconds: now) ?? onSender {
                return block.message(at: meshState.me)
            }
        }
        guard isOwnUser, let keys = api.keys else { return nil }
        if let key = batch.key {
            switch keys.identify(id: key, nowSeconds: now) {
            case .caller: return nil
            // A function cannot wait for its user's next login.
            case .refused(let refusal): return refusal.code == "key_sleeps" ? nil : refusal.message
            case .unknown, .unavailable: return "the API key that created this batch is no longer valid"
            }
        }
        guard identity.isStatic else { return nil }
        // If no token is stored, accept any token configured under that name.
        if let known = keys.currentToken(of: identity), known.bytes == batch.token ?? known.bytes { return nil }
        return "the token that created this batch is no longer valid"
    }
}
