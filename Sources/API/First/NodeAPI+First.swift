import Base
import Gossip
import Routing
import Storage
import Transport

extension NodeAPI {
    /// `/resource_server/…`: what a FIRST gateway answers there, so that its users change the base URL and nothing else.
    func answerFirst(_ call: HTTPCall) async throws(APIError) {
        do throws(APIError) { try await routeFirst(call) } catch { throw error.inFirstsWords }
    }

    private func routeFirst(_ call: HTTPCall) async throws(APIError) {
        let exchange = call.exchange
        guard let path = FirstPath(exchange.path) else {
            throw APIError(404, code: "unknown_route", "no route \(exchange.path.prefix(200)) here; docs/first.md lists all")
        }
        let method = exchange.request.head.method
        guard method == path.method || method == .head && path.method == .get else {
            let allow = path.method == .post ? "POST" : "GET, HEAD"
            throw APIError(405, code: "method_not_allowed", "Method not allowed", allow: allow)
        }
        var needs = RequestNeeds(model: "")
        if !path.isOpenToAll {
            try await identifyForFirst(call)
            try admit(call.caller, &needs)
        }
        switch path {
        case .health: await call.json(#"{"status":"ok"}"#)
        case .status:
            // Whoever asks without a token sees what is open to all, which nothing is where the federation has a rule.
            if facts.rules.isEmpty { try admit(nil, &needs) }
            await call.json((facts.rules.isEmpty ? firstClusters(needs, nil) : []).status)
        case .whoami: await call.json(call.caller?.firstDescription ?? "{}")
        case .endpoints: await call.json(firstClusters(needs, call.caller).endpoints)
        case .jobs(let name):
            let cluster = try firstCluster(name, needs, call.caller)
            let batches = await ownBatches(call, at: try firstSite(name)).batches
            await call.json(cluster.jobs(batches: batches, nowSeconds: Self.nowSeconds))
        case .models(let name): try await showFirstModels(call, name, needs)
        case .inference(let route, let place):
            call.countsAs = Route(rawValue: Int(route.rawValue))
            if try await !answerOnce(call, InferenceWork(route: route, form: .first(place))) {
                try await inferAsFirst(call, route, at: place)
            }
        case .allModels: try await listModels(call)
        case .unsupported(let route, let place):
            _ = try firstSite(place)
            throw APIError(unsupported: route, at: place.cluster)
        case .newBatch(let place): try await beginBatch(call, at: place, needs)
        case .batches: try await listBatches(call)
        case .batch(let id): await call.json("\"\(try await siteBatch(.read, id, call).state.rawValue)\"")
        case .batchResult(let id): await call.json(try (try await siteBatch(.read, id, call)).resultForFirst())
        case .cancelBatch(let id): await call.json(try await siteBatch(.cancel, id, call).firstJSON)
        }
    }

    private func identifyForFirst(_ call: HTTPCall) async throws(APIError) {
        do throws(APIError) { try await letIn(call, .user, FirstPath.prefix) } catch {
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
    /// `/whoami`. FIRST has texts for all of it: what is not known is empty.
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
