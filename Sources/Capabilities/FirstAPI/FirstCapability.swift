import API
import APITypes
import Base
import Dialects
import Gossip
import NodeCore
import OperatingSystem
import Selection
import Transport

/// The routes of a FIRST gateway, and its batches on a site's own files.
package struct FirstCapability: Capability {
    package let node: NodeContext
    /// The service for site batches; nil if no model of this node supports them.
    package let siteBatches: SiteBatches?

    package init(node: NodeContext, siteBatches: SiteBatches?) {
        self.node = node
        self.siteBatches = siteBatches
    }

    package func register(in registry: inout Registry) {
        // `FirstPath` says which of these paths need a token.
        for method in [HTTPMethod.get, .post] {
            registry.route(
                "first", method, "/resource_server/{path}", role: nil, dialect: .first, handler: handleFirst,
                .init(
                    .first, "The routes of a FIRST gateway, with their own bodies and errors",
                    body: method == .post ? .init(schema: [:]) : nil, response: .anything))
        }
        registry.route(
            "batchReport", .post, "/resource_server/api/meshnode/batch/{batch}", role: nil, handler: receiveBatchReport,
            .init(
                .callbacks, "Receive the progress of a batch that runs on a site's own files", body: .init(schema: [:]),
                response: ["stop": .boolean]))
        registerFederated(in: &registry)
        registry.resources[.siteBatch] = handleSiteBatchQuery
        registry.replicas.passedRequests[Self.passedReport] = receivePassedReport
        guard let store = siteBatches?.store else { return }
        registry.personalData.append(store)
        registry.replicas.answer(SiteBatches.activeInputs) { subject, _ in try? await store.activeInputs(of: subject) }
    }

    package func start() { siteBatches?.start() }

    /// `/resource_server/…`: emulates a FIRST gateway, so that its users only need to change the base URL.
    func handleFirst(_ call: HTTPCall) async throws(APIError) {
        do throws(APIError) { try await routeFirst(call) } catch { throw error.mappedForFirst }
    }

    private func routeFirst(_ call: HTTPCall) async throws(APIError) {
        let exchange = call.exchange
        guard let path = FirstPath(exchange.path) else {
            throw APIError(
                404, code: "unknown_route",
                "no route \(exchange.path.prefix(200)) here; for all routes, see \(ManualPage.firstAPI)")
        }
        let method = exchange.request.head.method
        guard method == path.method || method == .head && path.method == .get else {
            let allow = path.method == .post ? "POST" : "GET, HEAD"
            throw APIError(405, code: "method_not_allowed", "Method not allowed", allow: allow)
        }
        var needs = RequestNeeds(model: "")
        if !path.isPublic {
            try await identifyForFirst(call)
            try api.admit(call.caller, &needs)
        }
        switch path {
        case .health: await call.json(#"{"status":"ok"}"#)
        case .status:
            // Anonymous callers see only what is open to all, which is nothing if the federation has a rule.
            if api.rules.isEmpty { try api.admit(nil, &needs) }
            await call.json((api.rules.isEmpty ? firstClusters(needs, nil) : []).status)
        case .whoami: await call.json(call.caller?.firstDescription ?? "{}")
        case .endpoints: await call.json(firstClusters(needs, call.caller).endpoints)
        case .jobs(let name):
            let cluster = try firstCluster(name, needs, call.caller)
            let batches = await ownBatches(call, at: try firstSite(name)).batches
            await call.json(cluster.jobs(batches: batches, nowSeconds: wallSeconds()))
        case .models(let name): try await showFirstModels(call, name, needs)
        case .inference(let route, let place):
            call.canonicalRoute = route
            let work = InferenceWork(route: route) { (call) throws(APIError) in
                // A run that several clients share does not return through `handleFirst`.
                do throws(APIError) { try await inferAsFirst(call, route, at: place) } catch {
                    throw call.isShared ? error.mappedForFirst : error
                }
            }
            try await api.handle(call, work)
        case .allModels: try await api.listModels(call)
        case .unsupported(let route, let place):
            _ = try firstSite(place)
            throw APIError(unsupported: route, at: place.cluster)
        case .newBatch(let place): try await beginBatch(call, at: place)
        case .batches: try await listBatches(call)
        case .batch(let id): await call.json("\"\(try await siteBatch(.read, id, call).state.rawValue)\"")
        case .batchResult(let id): await call.json(try (try await siteBatch(.read, id, call)).resultForFirst())
        case .cancelBatch(let id): await call.json(try await siteBatch(.cancel, id, call).firstJSON)
        }
    }

    private func identifyForFirst(_ call: HTTPCall) async throws(APIError) {
        do throws(APIError) { try await api.authorize(call, .user, FirstPath.prefix) } catch {
            guard error.code == "missing_token", call.exchange.request.head.first(.authorization) != nil else { throw error }
            var error = error
            error.code = "unauthorized"
            error.message = "Auth only allows header type Authorization: Bearer <token>."
            throw error
        }
    }

    /// `/{cluster}/models`, or one of them.
    private func showFirstModels(_ call: HTTPCall, _ name: String, _ needs: RequestNeeds) async throws(APIError) {
        let cluster = try firstCluster(name, needs, call.caller)
        let id = call.exchange.query("model_id")
        guard id == nil || cluster.models.contains(where: { $0.id == id }) else {
            throw APIError(
                404, code: "endpoint_not_found", "\(id?.prefix(200) ?? "") model not found on cluster \(name).")
        }
        await call.json(cluster.details(of: id))
    }
}

extension APIError {
    init(unsupported route: String, at cluster: String) {
        self.init(400, code: "unsupported_endpoint", "'\(route.prefix(200))' not available on cluster '\(cluster)'")
    }
}

extension Caller {
    /// `/whoami`. FIRST uses strings throughout, so unknown values are empty.
    var firstDescription: String {
        let identity = user.identity
        return JSONWriter.object {
            $0.field("id", identity.subject)
            $0.field("name", identity.username)
            $0.field("username", identity.username)
            $0.field("user_group_uuids", identity.groups)
            $0.field("idp_id", identity.identityProvider ?? "")
            $0.field("idp_name", identity.domain ?? "")
            $0.field("auth_service", key != nil ? "key" : identity.isStatic ? "token" : "globus")
        }
    }
}
