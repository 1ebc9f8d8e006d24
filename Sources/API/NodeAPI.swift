import Base
import CLinux
import Gossip
public import Routing
import Storage
import Synchronization
public import Transport

/// What the API needs of the program around it.
public protocol NodeControl: Sendable {
    /// nil when the node is ready for requests; otherwise what it waits for.
    var notReady: String? { get }
    /// Whether the node knows of other nodes and has heard from none since it started: it cannot say what they run.
    var awaitsOthers: Bool { get }
    /// Whether the node has just started and lacks the catalogs of other nodes; for a few seconds at most.
    var awaitsFirstView: Bool { get }
    /// Takes the node out of the mesh's choice, or back in.
    func setDraining(_ draining: Bool) async
    /// What the operator has blocked was changed: ends what meets it.
    func blocksChanged() async
    /// Adds what others than the API count.
    func addMetrics(to page: inout MetricsPage) async
    func log(_ level: LogLevel, _ message: String)
    /// The least that is logged.
    var logLevel: LogLevel { get nonmutating set }
}

public enum LogLevel: Int, Sendable, Comparable, CaseIterable {
    case debug, info, warning, error
    public static func < (a: LogLevel, b: LogLevel) -> Bool { a.rawValue < b.rawValue }

    public var name: String {
        switch self {
        case .debug: "debug"
        case .info: "info"
        case .warning: "warning"
        case .error: "error"
        }
    }
}

/// The API port: who is it, what do they want, and the answer.
public final class NodeAPI: HTTPHandler {
    let router: Router
    let authenticator: any Authenticator
    let facts: NodeFacts
    let control: any NodeControl
    let entry: String
    let metrics = RequestMetrics()
    let logins = LoginStates()
    let events = EventBook(firstID: mesh_realtime_ns() / 1000)
    let scrapedFindings = ScrapedFindings()
    /// Tasks whose functions may call back.
    let callbacks: CallbackTable
    let callbackCounters = CallbackCounters()

    public init(
        router: Router, authenticator: any Authenticator, facts: NodeFacts, control: any NodeControl,
        callbacks: CallbackTable = CallbackTable()
    ) {
        self.callbacks = callbacks
        self.router = router
        self.authenticator = authenticator
        self.facts = facts
        self.control = control
        entry = "\(router.me.site)/\(router.me.node)"
    }

    /// By whose rules requests are taken; to be replaced when the configuration changes.
    public var policy: Snapshot<EntryPolicy> { facts.policy }

    /// The batches of this node; nil: it has none.
    public var batches: BatchDesk? { facts.batches }

    public var inFlight: Int { metrics.inFlight.load(ordering: .relaxed) }

    public func refused(_ error: TransportError, from address: SocketAddress?) {
        let end = error.wasTurnedAway ? "refused" : "came to nothing"
        control.log(.info, "API connection from \(address?.description ?? "unknown") \(end): \(error.message)")
    }

    public func handle(_ exchange: HTTPExchange) async { await handle(exchange, isForUsers: false) }

    /// - Parameter isForUsers: it came to a port where operators' routes are not.
    func handle(_ exchange: HTTPExchange, isForUsers: Bool) async {
        let call = HTTPCall(exchange, requestID: RequestID.make(exchange.worker), entry: entry)
        call.isForUsers = isForUsers
        metrics.inFlight.add(1, ordering: .relaxed)
        await answer(call)
        metrics.inFlight.subtract(1, ordering: .relaxed)
        metrics.count(call.countsAs ?? call.route, status: exchange.status)
    }

    /// Sends an answer, whatever becomes of the request.
    func answer(_ call: HTTPCall) async {
        do throws(APIError) {
            try await dispatch(call)
        } catch {
            await error.send(call.sink, call.dialect) { call.fields($0) }
        }
        if let route = call.countsAs?.inference ?? call.route?.inference {
            ended(call, route, isSecure: call.exchange.stream.isSecure)
        }
    }

    /// Runs an inference request that came by no connection of its own, and sends its answer, whatever becomes of it. Whoever sent it was let in.
    func answer(_ call: Call, _ work: InferenceWork) async {
        do throws(APIError) {
            try await infer(call, work)
        } catch {
            await error.send(call.sink, call.dialect) { call.fields($0) }
        }
        ended(call, work.route, isSecure: false)
    }

    /// Runs an inference request as its route has it.
    func infer(_ call: Call, _ work: InferenceWork) async throws(APIError) {
        switch work.form {
        case .usual: try await infer(call, work.route)
        case .first(let place):
            do throws(APIError) { try await inferAsFirst(call, work.route, at: place) } catch { throw error.inFirstsWords }
        case .deployment(let model): try await infer(call, work.route, by: model)
        case .inputTokens: try await countInputTokens(call)
        case .compaction: try await compact(call)
        }
    }

    /// An inference request is over.
    @inline(never)
    private func ended(_ call: Call, _ route: InferenceRoute, isSecure: Bool) {
        let now = call.worker.loop.now
        router.endTrace(
            call.trace, status: call.sink.status, isSecure: isSecure, now: now, requestID: call.requestID, route: route,
            user: call.caller?.name)
        guard !call.isRouted, call.sink.status >= 400, let takesRefusal = facts.takesRefusal else { return }
        takesRefusal(
            RefusedRequest(
                requestID: call.requestID, user: call.caller?.name, route: route, status: call.sink.status,
                milliseconds: Int((now &- call.startedAt) / 1_000_000)))
    }

    private func dispatch(_ call: HTTPCall) async throws(APIError) {
        let exchange = call.exchange
        if exchange.request.head.first(.origin) != nil, let origin = exchange.text(.origin) {
            call.allowedOrigin = facts.policy.current.crossOrigin.allowed(origin)
            if exchange.request.head.method == .options { return try await answerPreflight(call, from: origin) }
        }
        let entry = try enter(call)
        if let role = entry.role { try await letIn(call, role, "\(entry.path)") }
        if exchange.request.head.first(.contentEncoding) != nil { try refuseCompressed(exchange) }
        guard let work = work(of: entry, call) else { return try await answer(entry.route, call) }
        if try await !answerOnce(call, work) { try await infer(call, work) }
    }

    /// Finds a request's route, and checks that it is at this port and takes the request's method.
    @inline(never)
    private func enter(_ call: HTTPCall) throws(APIError) -> RouteEntry {
        let entry = try route(of: call)
        if call.isForUsers, entry.isForOperators {
            throw APIError(404, code: "unknown_route", "\(entry.path) is at this node's port for operators (`listen.admin`)")
        }
        call.route = entry.route
        guard RouteTable.allows(entry, call.exchange.request.head.method) else {
            throw APIError(
                405, code: "method_not_allowed",
                "\(OpenAPIDocument.path(of: entry)) takes \(RouteTable.allow(entry)) only", allow: RouteTable.allow(entry))
        }
        if entry.route.isInference { beginTrace(call) }
        return entry
    }

    private func route(of call: HTTPCall) throws(APIError) -> RouteEntry {
        let found = call.exchange.withPath { path in
            RouteTable.find(path).map { (entry: $0, isSure: !$0.isPrefix || $0.role != .user || !Self.hasStraySlash(path)) }
        }
        if let found, found.isSure { return found.entry }
        let path = call.exchange.path
        if let (entry, corrected) = RouteTable.correct(path) {
            call.path = corrected
            return entry
        }
        if let found { return found.entry }
        let hint = nearest(path, among: RouteTable.entries.filter { !$0.isPrefix }.map { "\($0.path)" })
        throw APIError(
            404, code: "unknown_route", "no route \(path.prefix(200))\(hint.map { "; did you mean \($0)?" } ?? "")")
    }

    /// Names of things may have slashes in them, but none at the end and no two together.
    private static func hasStraySlash(_ path: UnsafeRawBufferPointer) -> Bool {
        let slash = UInt8(ascii: "/")
        return path.last == slash || zip(path, path.dropFirst()).contains { $0 == slash && $1 == slash }
    }

    @inline(never)
    private func refuseCompressed(_ exchange: HTTPExchange) throws(APIError) {
        let codings = exchange.texts(.contentEncoding).joined(separator: ", ")
        guard !codings.isEmpty, codings.lowercased() != "identity" else { return }
        throw APIError(
            415, code: "unsupported_content_encoding", parameter: "Content-Encoding",
            "the body is compressed (\(codings.prefix(100))), and compressed bodies are not read here: send it as it is, without Content-Encoding"
        )
    }

    /// What a request asks a model for; nil: nothing.
    @inline(never)
    private func work(of entry: RouteEntry, _ call: HTTPCall) -> InferenceWork? {
        if let route = entry.route.inference {
            return InferenceWork(route: route, form: entry.isPrefix ? .deployment(entry.name(in: call.path)) : .usual)
        }
        switch entry.route {
        case .inputTokens:
            call.countsAs = .countTokens
            return InferenceWork(route: .countTokens, form: .inputTokens)
        case .compact:
            call.countsAs = .responses
            return InferenceWork(route: .responses, form: .compaction)
        default: return nil
        }
    }

    /// Answers all routes except inference. A function of its own, because inference requests run for minutes and each would otherwise hold the
    /// memory that these routes need.
    @inline(never)
    private func answer(_ route: Route, _ call: HTTPCall) async throws(APIError) {
        let exchange = call.exchange
        switch route {
        case .chat, .completions, .embeddings, .responses, .messages, .countTokens, .rerank, .score, .tokenize, .detokenize,
            .transcriptions, .translations, .speech, .images, .imageEdits, .imageVariations, .classify, .pooling,
            .inputTokens, .compact:
            break
        case .models: try await listModels(call)
        case .model: try await showModel(call)
        case .topology: await call.json(topology(now: exchange.worker.loop.now))
        case .catalog: await call.json(catalog(now: exchange.worker.loop.now))
        case .load: await call.json(load(now: exchange.worker.loop.now))
        case .meshHealth: await showHealth(call)
        case .history: await showHistory(call)
        case .quotas: await call.json(quotas())
        case .events: try await tellEvents(call)
        case .explain: try await explainRoute(call)
        case .receipts: try await listReceipts(call)
        case .receipt: try await showReceipt(call)
        case .request: try await showRequest(call)
        case .drain where exchange.request.head.method != .post: await showDraining(call)
        case .logLevel: try await logLevel(call)
        case .drain: await setDraining(call, true)
        case .undrain: await setDraining(call, false)
        case .invites where exchange.request.head.method == .post: try await inviteSite(call)
        case .invites: try await listInvites(call)
        case .invite: try await withdrawInvite(call)
        case .pin: try await pinModel(call)
        case .blocks: try await blocks(call)
        case .unblock: try await unblock(call)
        case .isolate: try await isolate(call)
        case .audit: try await auditEntries(call)
        case .auditWitnesses: try await auditWitnesses(call)
        case .federation: try await showFederation(call)
        case .federationStatements: try await takeStatements(call)
        case .federationRevoke: try await revokeMember(call)
        case .federationRenew: try await renewCertificate(call)
        case .metrics: await answerMetrics(call)
        case .health: await call.json(#"{"status":"ok"}"#)
        case .ready: await answerReady(call)
        case .openAPI: await call.json(OpenAPIDocument.text)
        case .console: await answerConsole(call)
        case .consoleFile: try await answerConsoleFile(call)
        case .wellKnown: await call.json(wellKnown(call))
        case .protectedResource: await call.json(try protectedResource())
        case .keys: try await keys(call)
        case .projects: try await listProjects(call)
        case .key: try await revokeKey(call)
        case .login: try await startLogin(call)
        case .loginCallback: try await finishLogin(call)
        case .loginKey: try await makeKeyByForm(call)
        case .policy: try await explainPolicy(call)
        case .meshPolicy: try await explainPolicyOfAnother(call)
        case .storedResponse: try await storedResponse(call)
        case .files: try await files(call)
        case .file: try await file(call)
        case .batches: try await batches(call)
        case .batch: try await batch(call)
        case .messageBatches: try await messageBatches(call)
        case .messageBatch: try await messageBatch(call)
        case .provenance: try await showProvenance(call)
        case .purge: try await purge(call)
        case .usage: try await showUsage(call)
        case .ownUsage: try await showOwnUsage(call)
        case .disputes: try await showDisputes(call)
        case .statements: try await showStatements(call)
        case .functionAnswer: await takeFunctionAnswer(call)
        case .batchReport: try await takeBatchReport(call)
        case .firstData: await takeFIRSTCallback(call, .data)
        case .firstError: await takeFIRSTCallback(call, .error)
        case .firstDone: await takeFIRSTCallback(call, .done)
        case .first: try await answerFirst(call)
        }
    }

    /// Notes who calls, if they may.
    @inline(never)
    func letIn(_ call: HTTPCall, _ role: Role, _ path: @autoclosure () -> String) async throws(APIError) {
        let caller: Caller
        do throws(APIError) { caller = try await identify(call) } catch {
            auditRefusal(of: call, error)
            throw error
        }
        guard caller.role >= role else { throw refuse(caller, lacking: role, at: path()) }
        call.caller = caller
        try checkBlocks(caller)
    }

    @inline(never)
    private func auditRefusal(of call: HTTPCall, _ error: APIError) {
        // A request without any token has tried nothing.
        guard error.status == 403 || error.code == "invalid_token" else { return }
        facts.audit?.record(
            .refusal, actor: clientAddress(call.exchange)?.host ?? "unknown", subject: "API: \(error.code ?? "refused")",
            detail: error.message)
    }

    @inline(never)
    private func refuse(_ caller: Caller, lacking role: Role, at path: String) -> APIError {
        facts.audit?.record(
            .refusal, actor: caller.user.identity.auditName, subject: "API: role_too_low",
            detail: "\(path) needs the role \(role.name)")
        return APIError(
            403, type: "permission_error", code: "role_too_low",
            "\(path) needs the role \(role.name); this token has \(caller.role.name)")
    }

    func beginTrace(_ call: Call) {
        call.trace = router.beginTrace(call.client, requestID: call.requestID, startedAt: call.startedAt, on: call.worker)
    }

    private func setDraining(_ call: HTTPCall, _ draining: Bool) async {
        await control.setDraining(draining)
        facts.audit?.record(
            .operator, actor: call.actor, subject: "node", detail: draining ? "drain" : "undrain")
        control.log(.warning, "\(draining ? "drain" : "undrain") by \(call.actor)")
        await tell(call, draining: draining)
    }

    private func showDraining(_ call: HTTPCall) async {
        await tell(call, draining: router.view.mesh[router.me]?.identity?.draining ?? false)
    }

    /// Under way is what users of this node have asked, whoever answers, and what it runs for others; not this very call.
    private func tell(_ call: HTTPCall, draining: Bool) async {
        let others = router.counters.runningForOthers.load(ordering: .relaxed)
        await call.json(#"{"draining":\#(draining),"inFlight":\#(max(0, inFlight - 1) + max(0, others))}"#)
    }

    private func answerReady(_ call: HTTPCall) async {
        if let missing = control.notReady {
            await call.json(#"{"ready":false,"reason":"\#(jsonEscaped(missing))"}"#, status: 503)
        } else {
            await call.json(#"{"ready":true}"#)
        }
    }
}

/// The API's port where operators have one of their own: all routes but theirs.
public struct UsersPort: HTTPHandler {
    let api: NodeAPI

    public init(_ api: NodeAPI) { self.api = api }

    public func handle(_ exchange: HTTPExchange) async { await api.handle(exchange, isForUsers: true) }

    public func refused(_ error: TransportError, from address: SocketAddress?) { api.refused(error, from: address) }
}

/// Callbacks that were turned away.
final class CallbackCounters: Sendable {
    /// Of tasks that are not awaited: ended, or never made here.
    let unknown = Atomic<Int>(0)
    /// With a missing or wrong secret.
    let refused = Atomic<Int>(0)
}

/// What an inference route asks for.
struct InferenceWork: Sendable {
    /// What of a request is not as its route has it.
    enum Form: Sendable {
        case usual
        /// It came by a path of FIRST's, at the cluster that the path names; nil: wherever it is best run.
        case first(FirstPlace?)
        /// Its path names the model.
        case deployment(String)
        /// It is one of the Responses API, whose tokens are to be counted.
        case inputTokens
        /// It is one of the Responses API, whose conversation is to become a summary.
        case compaction
    }

    var route: InferenceRoute
    var form = Form.usual
}
