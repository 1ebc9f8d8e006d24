import API
import APITypes
import Base
import Dialects
import Gossip
import LocalModels
import NodeCore
import OperatingSystem
import Routing
import Selection
import Transport

/// A parsed path of FIRST's version 2: `/federated/v1/…` or `/deployments/SLUG/v1/…`.
struct FederatedPath: Equatable {
    /// The deployment's name, `SITE/MODEL`; nil if the mesh chooses.
    var deployment: String?
    /// Nil for the list of models.
    var route: InferenceRoute?

    private static let routes: [InferenceRoute] = [.chat, .responses, .messages, .countTokens, .embeddings, .tasks]

    /// Returns nil for an unknown path. One trailing slash is ignored.
    init?(_ path: String) {
        var parts = path.split(separator: "/", omittingEmptySubsequences: false).dropFirst()
        if parts.last == "" { parts.removeLast() }
        switch parts.popFirst() {
        case "federated": break
        case "deployments":
            guard let slug = parts.popFirst().flatMap({ decodePercent($0.utf8) }), !slug.isEmpty else { return nil }
            deployment = slug.replacing("~", with: "/")
        default: return nil
        }
        let rest = "/" + parts.joined(separator: "/")
        route = Self.routes.first { $0.path.description == rest }
        guard route != nil || rest == "/v1/models" else { return nil }
    }
}

/// The inference routes of FIRST's version 2. A deployment is a model at a site.
extension FirstCapability {
    func registerFederated(in registry: inout Registry) {
        let paths = [
            ("firstFederated", "/federated/v1/{path}", "Models and inference at any site, as in FIRST 2"),
            ("firstDeployment", "/deployments/{path}", "Inference with one model at one site: `SITE~MODEL/v1/…`"),
        ]
        for (name, path, summary) in paths {
            for method in [HTTPMethod.get, .post] {
                // The handler asks for the token, so that its absence gets FIRST's error.
                registry.route(
                    name, method, path, role: nil, dialect: .first, handler: handleFederated,
                    .init(.first, summary, body: method == .post ? .init(schema: [:]) : nil, response: .anything))
            }
        }
    }

    private func handleFederated(_ call: HTTPCall) async throws(APIError) {
        do throws(APIError) { try await routeFederated(call) } catch { throw error.mappedForFirst2 }
    }

    private func routeFederated(_ call: HTTPCall) async throws(APIError) {
        guard let path = FederatedPath(call.exchange.path) else {
            throw APIError(
                404, code: "unknown_route",
                "no route \(call.exchange.path.prefix(200)) here; for all routes, see \(ManualPage.firstAPI)")
        }
        guard (call.exchange.request.head.method == .post) == (path.route != nil) else {
            throw APIError(
                405, code: "method_not_allowed", "Method not allowed", allow: path.route == nil ? "GET, HEAD" : "POST")
        }
        call.canonicalRoute = path.route
        try await api.authorize(call, .user, "/federated/v1")
        guard let route = path.route else { return try await listFederatedModels(call, of: path.deployment) }
        let work = InferenceWork(route: route) { (call) throws(APIError) in
            // A run that several clients share does not return through `handleFederated`.
            do throws(APIError) { try await inferFederated(call, route, at: path.deployment) } catch {
                throw call.isShared ? error.mappedForFirst2 : error
            }
        }
        try await api.handle(call, work)
    }

    private func inferFederated(_ call: Call, _ route: InferenceRoute, at name: String?) async throws(APIError) {
        try await api.inferModified(call, route) { (draft, body) throws(APIError) in
            // The SDKs understand only their own events.
            if route.dialect != .openAI { draft.dialect = route.dialect }
            guard let name else { return }
            let range = await offLoop(.scanning(body.count)) { (try? route.scan(body, contentTypes: []))?.model }
            // The next parser says what is wrong with the body.
            guard let model = range.map({ JSONScanner.text(body, in: $0) }) else { return }
            guard let deployment = deployment(name), api.routes(of: model)?.id == deployment.routes.id else {
                throw APIError(
                    404, code: "model_not_found",
                    "the model \(model.prefix(200)) has no deployment \(name.prefix(200)); a deployment is named SITE/MODEL")
            }
            try draft.narrow(at: api) { (terms) throws(APIError) in
                try terms.tie(to: deployment.site, because: "the URL names the site \(deployment.site)")
            }
        }
    }

    private func deployment(_ name: String) -> (site: String, routes: ModelRoutes)? {
        let parts = name.split(separator: "/", maxSplits: 1).map(String.init)
        guard parts.count == 2, let site = try? firstSite(parts[0]), let routes = api.routes(of: parts[1]),
            routes.candidates.contains(where: { $0.node.siteName == site })
        else { return nil }
        return (site, routes)
    }

    /// An unknown deployment has an empty list, as at FIRST.
    private func listFederatedModels(_ call: HTTPCall, of name: String?) async throws(APIError) {
        var needs = RequestNeeds(model: "")
        try api.admit(call.caller, &needs)
        await api.awaitCatalogs(on: call.worker.loop)
        let wanted = name.flatMap(deployment)
        let models = api.listedModels(needs, call.caller).compactMap { routes -> (FirstModel, [String])? in
            guard name == nil || routes.id == wanted?.routes.id else { return nil }
            let usable = routes.candidates.filter {
                meshState.choice.permits($0, for: needs) && (name == nil || $0.node.siteName == wanted?.site)
            }
            return FirstModel(id: routes.id, usable).map { ($0, usable.endpointNames) }
        }
        await call.json(
            JSONWriter.object { root in
                root.field("object", "list")
                root.objects("data", models) { describe($1.0, endpoints: $1.1, &$0) }
                root.pageFields(ids: models.map(\.0.id))
            })
    }

    private func describe(_ model: FirstModel, endpoints: [String], _ writer: inout JSONWriter) {
        api.writeIdentity(ofModel: model.id, to: &writer)
        writer.field("max_tokens", model.contextTokens)
        writer.field("max_model_len", model.contextTokens)
        writer.object("capabilities") {
            model.describeCapabilities(&$0)
            if !endpoints.isEmpty { $0.field("endpoints", endpoints) }
        }
    }
}

extension APIError {
    /// The error with the code that FIRST 2 has for its status. `info.reason` holds this node's own.
    var mappedForFirst2: APIError {
        var error = self
        switch self.status {
        case 400 where self.code == "unsupported_endpoint": error.code = "resource_spec_invalid"
        case 401: error.code = "unauthorized"
        case 403: error.code = "access_denied"
        case 404: error.code = "not_found"
        case 429: error.code = "too_many_requests"
        case 502, 503:
            error.status = 503
            error.code = "service_unavailable"
        default: return self
        }
        error.info = JSONWriter.object {
            $0.field("reason", self.code)
            // FIRST's client waits only if it finds these.
            guard let start = self.start else { return }
            $0.field("startup_eta_sec", self.etaSeconds.map { Int($0) })
            $0.field("typical_startup_sec", start.typicalSeconds.map { Int($0.rounded()) })
        }
        return error
    }
}
