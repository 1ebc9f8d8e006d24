import Glibc
import Routing
import Transport

/// What a request is for.
enum Route: Int, Sendable, CaseIterable {
    // As `InferenceRoute` has them, in its order.
    case chat, completions, embeddings, responses, messages, countTokens
    case rerank, score, tokenize, detokenize
    case transcriptions, translations, speech, images, imageEdits, imageVariations
    case classify, pooling
    case inputTokens, compact
    case models, model
    case topology, catalog, load, meshHealth, history, quotas, events
    case explain, receipts, receipt, request, drain, undrain, logLevel
    case blocks, unblock, isolate, audit, auditWitnesses
    case federation, federationStatements, federationRevoke, federationRenew
    case metrics, health, ready, console, consoleFile, wellKnown, protectedResource, keys, key, projects
    case login, loginCallback, loginKey
    case invites
    case functionAnswer, batchReport, firstData, firstError, firstDone
    case policy, meshPolicy
    case pin, invite
    case storedResponse
    case files, file, batches, batch, messageBatches, messageBatch
    case first
    case provenance, purge
    case usage, ownUsage, disputes, statements
    case openAPI

    /// What is asked of a model; nil: nothing is.
    var inference: InferenceRoute? { UInt8(exactly: rawValue).flatMap { InferenceRoute(rawValue: $0) } }

    /// In whose words its errors are.
    var dialect: Dialect {
        switch self {
        case .first: .first
        case .messageBatches, .messageBatch: .anthropic
        default: inference?.dialect ?? .openAI
        }
    }
}

/// One path and what it takes.
struct RouteEntry: Sendable {
    let path: StaticString
    let route: Route
    let method: HTTPMethod
    /// nil: open to all.
    let role: Role?
    /// The path goes on: what follows it names a thing.
    var isPrefix = false
    /// Another method that it takes.
    var also: HTTPMethod?
    /// What comes behind that name.
    var tail: StaticString = ""

    /// It tells of the mesh, or commands it: it can be kept from the port that users come to.
    var isForOperators: Bool {
        route == .metrics
            || beginsFolded(UnsafeRawBufferPointer(start: path.utf8Start, count: path.utf8CodeUnitCount), "/mesh/")
    }

    /// What stands between `path` and `tail` in a request's path.
    func name(in path: String) -> String {
        let name = path.utf8.dropFirst(self.path.utf8CodeUnitCount).dropLast(tail.utf8CodeUnitCount)
        return decodePercent(name) ?? String(decoding: name, as: UTF8.self)
    }

    /// All that it takes, but for HEAD beside GET.
    var methods: [HTTPMethod] { also.map { [method, $0] } ?? [method] }
}

extension RouteEntry {
    /// A route for requests that models answer.
    ///
    /// - Parameter path: where it is not the one that servers have.
    fileprivate static func inference(_ route: Route, path: StaticString? = nil) -> RouteEntry {
        guard let inference = route.inference else { preconditionFailure("no model is asked on \(route)") }
        return RouteEntry(path: path ?? inference.path, route: route, method: .post, role: .user)
    }

    /// Azure's path of such a route, which names the model.
    fileprivate static func deployment(_ route: Route, _ tail: StaticString) -> RouteEntry {
        RouteEntry(
            path: "/openai/deployments/", route: route, method: .post, role: .user, isPrefix: true, tail: tail)
    }

    /// A route to a thing that a node keeps for a user, or to something of it.
    fileprivate static func kept(
        _ route: Route, path: StaticString, tail: StaticString = "", _ method: HTTPMethod = .get, also: HTTPMethod? = nil
    ) -> RouteEntry {
        RouteEntry(path: path, route: route, method: method, role: .user, isPrefix: true, also: also, tail: tail)
    }
}

/// All paths of the API port, the busiest first.
enum RouteTable {
    static let entries: [RouteEntry] = [
        .inference(.chat), .inference(.completions), .inference(.embeddings), .inference(.responses), .inference(.messages),
        RouteEntry(path: "/resource_server/api/streaming/data/", route: .firstData, method: .post, role: nil),
        RouteEntry(
            path: "/resource_server/api/meshnode/answer/", route: .functionAnswer, method: .post, role: nil, isPrefix: true),
        RouteEntry(
            path: "/resource_server/api/meshnode/batch/", route: .batchReport, method: .post, role: nil, isPrefix: true),
        .inference(.countTokens), .inference(.rerank), .inference(.rerank, path: "/rerank"), .inference(.score),
        .inference(.rerank, path: "/v2/rerank"), .inference(.score, path: "/score"), .inference(.tokenize),
        .inference(.tokenize, path: "/v1/tokenize"), .inference(.detokenize),
        .inference(.detokenize, path: "/v1/detokenize"),
        .inference(.transcriptions), .inference(.translations), .inference(.speech), .inference(.images),
        .inference(.imageEdits), .inference(.imageVariations), .inference(.classify), .inference(.pooling),
        // The longer ends first: a model's name may hold slashes.
        .deployment(.chat, "/chat/completions"), .deployment(.completions, "/completions"),
        .deployment(.embeddings, "/embeddings"), .deployment(.transcriptions, "/audio/transcriptions"),
        .deployment(.translations, "/audio/translations"), .deployment(.speech, "/audio/speech"),
        .deployment(.images, "/images/generations"), .deployment(.imageEdits, "/images/edits"),
        RouteEntry(path: "/v1/responses/input_tokens", route: .inputTokens, method: .post, role: .user),
        RouteEntry(path: "/v1/responses/compact", route: .compact, method: .post, role: .user),
        RouteEntry(path: "/v1/models", route: .models, method: .get, role: .user),
        RouteEntry(path: "/v1/models/", route: .model, method: .get, role: .user, isPrefix: true),
        RouteEntry(path: "/v1/keys", route: .keys, method: .get, role: .user, also: .post),
        RouteEntry(path: "/v1/keys/", route: .key, method: .delete, role: .user, isPrefix: true),
        RouteEntry(path: "/v1/projects", route: .projects, method: .get, role: .user),
        .kept(.storedResponse, path: "/v1/responses/", tail: "/input_items"),
        .kept(.storedResponse, path: "/v1/responses/", tail: "/cancel", .post),
        .kept(.storedResponse, path: "/v1/responses/", also: .delete),
        RouteEntry(path: "/v1/files", route: .files, method: .get, role: .user, also: .post),
        .kept(.file, path: "/v1/files/", tail: "/content"), .kept(.file, path: "/v1/files/", also: .delete),
        RouteEntry(path: "/v1/batches", route: .batches, method: .get, role: .user, also: .post),
        .kept(.batch, path: "/v1/batches/", tail: "/cancel", .post), .kept(.batch, path: "/v1/batches/"),
        RouteEntry(path: "/v1/messages/batches", route: .messageBatches, method: .get, role: .user, also: .post),
        .kept(.messageBatch, path: "/v1/messages/batches/", tail: "/cancel", .post),
        .kept(.messageBatch, path: "/v1/messages/batches/", tail: "/results"),
        .kept(.messageBatch, path: "/v1/messages/batches/", also: .delete),
        RouteEntry(path: "/v1/policy", route: .policy, method: .get, role: .user),
        RouteEntry(path: "/v1/usage", route: .ownUsage, method: .get, role: .user),
        RouteEntry(path: "/v1/provenance/", route: .provenance, method: .get, role: .user, isPrefix: true),
        RouteEntry(path: "/mesh/purge", route: .purge, method: .post, role: .operate),
        RouteEntry(path: "/mesh/policy", route: .meshPolicy, method: .get, role: .viewer),
        RouteEntry(path: "/mesh/topology", route: .topology, method: .get, role: .viewer),
        RouteEntry(path: "/mesh/catalog", route: .catalog, method: .get, role: .viewer),
        RouteEntry(path: "/mesh/load", route: .load, method: .get, role: .viewer),
        RouteEntry(path: "/mesh/history", route: .history, method: .get, role: .viewer),
        RouteEntry(path: "/mesh/health", route: .meshHealth, method: .get, role: .viewer),
        RouteEntry(path: "/mesh/quotas", route: .quotas, method: .get, role: .viewer),
        RouteEntry(path: "/mesh/events", route: .events, method: .get, role: .viewer),
        RouteEntry(path: "/mesh/route", route: .explain, method: .get, role: .viewer),
        RouteEntry(path: "/mesh/usage", route: .usage, method: .get, role: .viewer),
        RouteEntry(path: "/mesh/usage/disputes", route: .disputes, method: .get, role: .viewer),
        RouteEntry(path: "/mesh/usage/statements", route: .statements, method: .get, role: .viewer),
        RouteEntry(path: "/mesh/receipts", route: .receipts, method: .get, role: .viewer),
        RouteEntry(path: "/mesh/receipts/", route: .receipt, method: .get, role: .viewer, isPrefix: true),
        RouteEntry(path: "/mesh/requests/", route: .request, method: .get, role: .viewer, isPrefix: true),
        RouteEntry(path: "/mesh/drain", route: .drain, method: .get, role: .operate, also: .post),
        RouteEntry(path: "/mesh/undrain", route: .undrain, method: .post, role: .operate),
        RouteEntry(path: "/mesh/log-level", route: .logLevel, method: .get, role: .operate, also: .post),
        RouteEntry(path: "/mesh/pin", route: .pin, method: .post, role: .operate),
        RouteEntry(path: "/mesh/federation/invites", route: .invites, method: .get, role: .operate, also: .post),
        RouteEntry(path: "/mesh/federation/invites/", route: .invite, method: .delete, role: .operate, isPrefix: true),
        RouteEntry(path: "/mesh/blocks", route: .blocks, method: .get, role: .operate, also: .post),
        RouteEntry(path: "/mesh/blocks/", route: .unblock, method: .delete, role: .operate, isPrefix: true),
        RouteEntry(path: "/mesh/isolate", route: .isolate, method: .post, role: .operate),
        RouteEntry(path: "/mesh/audit", route: .audit, method: .get, role: .operate),
        RouteEntry(path: "/mesh/audit/witnesses", route: .auditWitnesses, method: .get, role: .viewer),
        RouteEntry(path: "/mesh/federation", route: .federation, method: .get, role: .viewer),
        RouteEntry(path: "/mesh/federation/statements", route: .federationStatements, method: .post, role: .operate),
        RouteEntry(path: "/mesh/federation/revoke", route: .federationRevoke, method: .post, role: .operate),
        RouteEntry(path: "/mesh/federation/renew", route: .federationRenew, method: .post, role: .operate),
        RouteEntry(path: "/metrics", route: .metrics, method: .get, role: .viewer),
        RouteEntry(path: "/resource_server/api/streaming/error/", route: .firstError, method: .post, role: nil),
        RouteEntry(path: "/resource_server/api/streaming/done/", route: .firstDone, method: .post, role: nil),
        // Behind the callbacks, which are no users' business. Who may do what there is told apart by `FirstPath`.
        RouteEntry(path: "/resource_server/", route: .first, method: .get, role: nil, isPrefix: true, also: .post),
        RouteEntry(path: "/healthz", route: .health, method: .get, role: nil),
        RouteEntry(path: "/readyz", route: .ready, method: .get, role: nil),
        RouteEntry(path: "/openapi.json", route: .openAPI, method: .get, role: nil),
        RouteEntry(path: "/mesh/console", route: .console, method: .get, role: nil),
        RouteEntry(path: "/mesh/console/", route: .consoleFile, method: .get, role: nil, isPrefix: true),
        RouteEntry(path: "/.well-known/meshnode", route: .wellKnown, method: .get, role: nil),
        RouteEntry(path: "/login", route: .login, method: .get, role: nil),
        RouteEntry(path: "/login/callback", route: .loginCallback, method: .get, role: nil),
        RouteEntry(path: "/login/key", route: .loginKey, method: .post, role: nil),
        RouteEntry(path: "/.well-known/oauth-protected-resource", route: .protectedResource, method: .get, role: nil),
    ]

    static func find(_ path: UnsafeRawBufferPointer) -> RouteEntry? {
        for entry in entries where matches(entry, path) { return entry }
        return nil
    }

    private static func find(_ path: String) -> RouteEntry? {
        var path = path
        return path.withUTF8 { find(UnsafeRawBufferPointer($0)) }
    }

    /// The route that is meant by a path with a slash too many, or with `/v1` missing or twice, and the path as it should be. Azure's `/openai`
    /// before it means nothing. Only users' routes are found so: a proxy in front of the node may keep others by their paths.
    static func correct(_ path: String) -> (entry: RouteEntry, path: String)? {
        var parts = path.split(separator: "/")[...]
        if parts.first == "openai" { parts.removeFirst() }
        while parts.first == "v1" { parts.removeFirst() }
        let rest = parts.joined(separator: "/")
        for start in ["/v1/", "/", "/openai/"] {
            if let entry = find(start + rest), entry.role == .user { return (entry, start + rest) }
        }
        return nil
    }

    private static func matches(_ entry: RouteEntry, _ path: UnsafeRawBufferPointer) -> Bool {
        let (count, tail) = (entry.path.utf8CodeUnitCount, entry.tail.utf8CodeUnitCount)
        guard entry.isPrefix ? path.count > count + tail : path.count == count, let bytes = path.baseAddress else {
            return false
        }
        return memcmp(bytes, entry.path.utf8Start, count) == 0
            && (tail == 0 || memcmp(bytes + path.count - tail, entry.tail.utf8Start, tail) == 0)
    }

    /// GET routes answer HEAD too.
    static func allows(_ entry: RouteEntry, _ method: HTTPMethod) -> Bool {
        method == entry.method || method == entry.also || method == .head && entry.method == .get
    }

    static func allow(_ entry: RouteEntry) -> String {
        switch (entry.method, entry.also) {
        case (.get, .post): "GET, HEAD, POST"
        case (.get, .delete): "GET, HEAD, DELETE"
        case (.get, _): "GET, HEAD"
        case (.delete, _): "DELETE"
        default: "POST"
        }
    }
}
