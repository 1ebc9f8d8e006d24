import API
import APITypes
import Base
import CLinux
import Gossip
import LocalModels
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Transport

/// FIRST's batch routes, on the entry node.
extension FirstCapability {
    /// `POST /{cluster}/{framework}/v1/batches`.
    func beginBatch(_ call: HTTPCall, at place: FirstPlace) async throws(APIError) {
        var terms = try api.terms(of: call)
        let body = try await call.body(limit: SiteBatchRequest.maxBytes)
        let request = try SiteBatchRequest(body)
        try terms.tie(to: try firstSite(place), because: "the URL names the cluster \(place.cluster)")
        let needs = try api.needs(under: terms)
        let (storingNode, model) = try batchNode(of: request.model, at: place, needs, terms.caller)
        let id = StoredObjectID(.siteBatch, at: storingNode)
        var arguments = [
            "input_file": request.inputFile, "model": model, "cluster": place.cluster, "framework": place.framework,
        ]
        arguments["output_folder_path"] = request.outputFolder
        let project = try api.project(under: terms)
        arguments["project"] = project
        let label = try api.label(under: terms)
        arguments["data_classes"] = label.classes.joined(separator: ",")
        arguments["data_sites"] = label.sites?.joined(separator: ",")
        if storingNode.siteName == meshState.me.site { arguments["key"] = terms.caller.key?.id }
        // Require some remaining token quota. The site that runs the batch counts the actual usage once it is known.
        let quotas = try await api.takeQuotas(call, model: model, project: project, .any)
        let report: SiteBatchReport
        do throws(APIError) { report = try await begin(id, arguments, call) } catch {
            quotas?.settle(nil)
            throw error
        }
        quotas?.settle(0)
        meshState.quotas?.remember(quotas, for: "\(id)")
        if storingNode != meshState.me {
            recordRemote(batch: "\(id)", of: call.caller, project: project, model: model, at: storingNode)
        }
        await call.json(report.creationJSON)
    }

    private func begin(_ id: StoredObjectID, _ arguments: [String: String], _ call: HTTPCall) async throws(APIError)
        -> SiteBatchReport
    {
        do throws(APIError) {
            return try Self.decode(SiteBatchReport.self, try await api.ask(.begin, id, arguments: arguments, call))
        } catch {
            guard error.code == "keeper_unreachable" else { throw error }
            // Retrying is safe: the same ID starts one batch, whether or not the first request arrived.
            return try Self.decode(SiteBatchReport.self, try await api.ask(.begin, id, arguments: arguments, call))
        }
    }

    /// The node that submits a model's batches at a cluster, and the model's canonical ID.
    private func batchNode(
        of name: String, at place: FirstPlace, _ needs: RequestNeeds, _ caller: Caller?
    ) throws(APIError) -> (NodeID, String) {
        let site = try firstSite(place)
        var needs = needs
        var found: ModelRoutes?
        do throws(APIError) { found = try api.resolve(name, &needs, caller) } catch {
            if error.code != "model_not_found" { throw error }
        }
        let candidates = found?.candidates ?? []
        let atSite = candidates.filter { $0.node.siteName == site }
        guard let found, !atSite.isEmpty else {
            let others = candidates.filter { meshState.choice.policyExclusion(of: $0, for: needs) == nil }
            throw APIError(noModel: name, at: place, others: Set(others.map(\.node.siteName)))
        }
        try api.checkKey(caller, model: found.id)
        let capable = atSite.filter { $0.variant.backend == "globusCompute" && $0.node.federation == nil }
        guard let first = capable.first else { throw APIError(noBatchesAt: place.cluster) }
        let permitted = capable.filter { meshState.choice.permits($0, for: needs) }
        guard !permitted.isEmpty else {
            let reason = meshState.choice.policyExclusion(of: first, for: needs).map { ": \($0)" } ?? ""
            throw APIError(403, code: "access_denied", "Permission denied to model '\(found.id)'\(reason)")
        }
        guard let best = permitted.first(where: { $0.isLocal && !$0.isDown }) ?? permitted.first(where: { !$0.isDown })
        else {
            throw APIError(
                503, type: "server_error", code: "cluster_under_maintenance", "\(place.cluster) is under maintenance",
                retryAfterSeconds: 60)
        }
        return (best.node, found.id)
    }

    /// `GET /v1/batches`: lists the caller's batches at all sites. `X-Mesh-Missing` names the nodes that could not be queried.
    func listBatches(_ call: HTTPCall) async throws(APIError) {
        let status = call.exchange.query("status")
        let (batches, missing) = await ownBatches(call)
        var writer = JSONWriter()
        writer.array { list in
            for batch in batches where status == nil || batch.state.rawValue == status { batch.describe(&list) }
        }
        await call.exchange.respond(status: 200, contentType: "application/json", body: writer.text) {
            $0.field("Cache-Control", "no-store")
            if !missing.isEmpty { $0.field("X-Mesh-Missing", missing.joined(separator: ", ")) }
            call.fields($0)
        }
    }

    /// Time limit after which no further node is queried for batches.
    private static let peerTimeoutNanoseconds: UInt64 = 2_000_000_000

    /// The caller's batches, newest first, and the nodes that could not be queried.
    ///
    /// - Parameter site: nil for all sites.
    func ownBatches(_ call: HTTPCall, at site: String? = nil) async -> (batches: [SiteBatchReport], missing: [String]) {
        let candidates = meshState.view.routes.values.flatMap(\.candidates).filter {
            $0.variant.backend == "globusCompute" && $0.node.federation == nil && (site == nil || $0.node.siteName == site)
        }
        let storingNodes = Dictionary(candidates.map { ($0.node, $0.nodeState) }, uniquingKeysWith: { first, _ in first })
        var batches: [SiteBatchReport] = []
        var missing: [String] = []
        let loop = call.exchange.worker.loop
        let end = loop.now &+ Self.peerTimeoutNanoseconds
        for (storingNode, state) in storingNodes.sorted(by: { "\($0.key)" < "\($1.key)" }) {
            guard state == .alive || state == .suspect, loop.now < end else {
                missing.append("\(storingNode)")
                continue
            }
            do throws(APIError) {
                // The ID only selects the node to query.
                let response = try await api.ask(.list, StoredObjectID(.siteBatch, at: storingNode), call)
                batches += try Self.decode([SiteBatchReport].self, response)
            } catch { missing.append("\(storingNode)") }
        }
        return (batches.sorted { $0.createdAt > $1.createdAt }, missing)
    }

    /// Reads or cancels one of the caller's batches.
    func siteBatch(_ verb: StoredObjectQuery.Verb, _ name: String, _ call: HTTPCall) async throws(APIError)
        -> SiteBatchReport
    {
        guard let id = StoredObjectID(name), id.kind == .siteBatch else { throw APIError(noBatch: name) }
        return try Self.decode(SiteBatchReport.self, try await api.ask(verb, id, call))
    }

    /// Decodes the storing node's response, or throws the error that it holds.
    private static func decode<Value: Decodable>(_ type: Value.Type, _ response: MeshResponse) throws(APIError) -> Value {
        if response.status == 200, let value = JSONCoding.decode(type, response.body) { return value }
        guard response.status >= 400, let remoteError = JSONCoding.decode(ErrorBody.self, response.body)?.error else {
            throw APIError(
                502, type: "server_error", code: "bad_answer", "the node that stores the batch returned an invalid response")
        }
        throw APIError(
            response.status, type: remoteError.type, code: remoteError.code, parameter: remoteError.param,
            remoteError.message)
    }

    private struct ErrorBody: Decodable {
        struct Inner: Decodable {
            var message: String
            var type: String
            var param: String?
            var code: String?
        }
        var error: Inner
    }
}

extension FirstCapability {
    /// Records a batch that another node runs. Its token usage comes from that node when the accounts are reconciled.
    fileprivate func recordRemote(
        batch id: String, of caller: Caller?, project: String?, model: String, at storingNode: NodeID
    ) {
        guard let caller else { return }
        let labels = RequestLabels(
            user: caller.name, subject: caller.user.accountSubject, key: caller.key?.id, project: project, model: model,
            route: .chat, entry: meshState.me, server: storingNode, outcome: .answered, status: 200)
        api.recorder.journal?.put(
            RequestRecord(
                id: RequestID(id), at: mesh_realtime_ns() / 1_000_000, labels: SharedLabels(labels), tokens: TokenCount(),
                milliseconds: 0))
    }
}

extension APIError {
    init(noBatch name: String) {
        self.init(404, code: "batch_not_found", "The requested batch '\(name.prefix(200))' does not exist.")
    }
}
