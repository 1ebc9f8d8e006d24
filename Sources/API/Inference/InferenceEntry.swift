import APITypes
import Base
import CLinux
import Dialects
import Gossip
import LocalModels
import OperatingSystem
import Routing
import Selection
import ServerProfiles
import Transport

extension NodeAPI {
    /// Runs a client's inference request. Requests with the same `Idempotency-Key` share one run.
    package func handle(_ call: HTTPCall, _ work: InferenceWork) async throws(APIError) {
        if try await !runIdempotently(call, work) { try await perform(work, for: call) }
    }

    /// Runs a client's inference request that is sent on as it is.
    @inline(__always)
    func handleUnchanged(_ call: HTTPCall, _ route: InferenceRoute) async throws(APIError) {
        if call.client.head.first(.idempotencyKey) != nil, try await runIdempotently(call, InferenceWork(route: route)) {
            return
        }
        try await infer(call, route)
    }

    /// Runs an already authorized inference request that has no connection of its own, and always sends a response.
    package func serve(_ call: Call, _ work: InferenceWork) async {
        do throws(APIError) {
            try await perform(work, for: call)
            if let attempt = call.lineAttempt, call.sink.status < 300 {
                await keepVariant(answering: attempt, on: work.route)
            }
        } catch {
            await reject(call, error)
        }
        ended(call, work.route, isSecure: false)
    }

    private func perform(_ work: InferenceWork, for call: Call) async throws(APIError) {
        if let run = work.run { try await run(call) } else { try await infer(call, work.route) }
    }

    /// Handles one inference request: reads it, determines its needs and routes it to the best site.
    @inline(__always)
    package func infer(_ call: Call, _ route: InferenceRoute) async throws(APIError) {
        guard let prepared = try prepareNow(call, route) else { return try await inferModified(call, route) { _, _ in } }
        try await dispatch(prepared, call)
    }

    /// Handles one inference request that may have to be modified, or wait, before it is routed.
    ///
    /// - Parameter prepare: modifies the request before it is parsed. Receives the client's body.
    @inline(never)
    package func inferModified(
        _ call: Call, _ route: InferenceRoute,
        prepare: (inout InferenceDraft, UnsafeRawBufferPointer) async throws(APIError) -> Void
    ) async throws(APIError) {
        let parsed = try await parse(call, route, prepare)
        if let line = parsed.draft.background { return try await startInBackground(parsed, as: line, call) }
        if let group = group(called: parsed.modelName(in: call), for: parsed.draft.needs.user) {
            let kept = call.lineAttempt?.variants?.variant(for: parsed.modelName(in: call))
            let members = kept.map { [$0.model] } ?? group.memberNames
            return try await dispatch(parsed, to: ModelGroup(name: group.name, memberNames: members, site: group.site), call)
        }
        try await dispatch(try request(parsed, for: call), call)
    }

    /// A request that is ready to be routed.
    struct Prepared {
        let request: InferenceRequest
        let routes: ModelRoutes
        /// Set for a request for vectors until it is bound to a variant.
        let vectorName: String?
    }

    /// Returns nil for a group, and if preparing the request would have to wait. Most requests arrive whole and need not.
    @inline(never)
    private func prepareNow(_ call: Call, _ route: InferenceRoute) throws(APIError) -> Prepared? {
        guard route != .responses, !readiness.awaitsCatalogs,
            let body = try? call.bufferedBody(limit: settings.bodyLimit), !body.isEmpty,
            WorkSize.parsing(body.count).fitsLoop
        else { return nil }
        beginTrace(call)
        let draft = try draft(of: call)
        let facts = try BodyFacts(
            call.bytes(body), route, contentTypes: call.client.texts(.contentType), memory: call.client.memory)
        let parsed = ParsedRequest(route: route, body: body, facts: consume facts, draft: consume draft)
        let name = parsed.modelName(in: call)
        if let routes = routes(of: name, for: parsed.draft.needs.user), !routes.isRetiring {
            let needs = try needs(of: parsed, at: routes, parsed.draft.needs, for: call)
            return try request(parsed, at: routes, needs, for: call)
        }
        return group(called: name, for: parsed.draft.needs.user) == nil ? try request(parsed, for: call) : nil
    }

    @inline(never)
    private func parse(
        _ call: Call, _ route: InferenceRoute,
        _ modify: (inout InferenceDraft, UnsafeRawBufferPointer) async throws(APIError) -> Void
    ) async throws(APIError) -> ParsedRequest {
        beginTrace(call)
        var draft = try draft(of: call)
        let body: Range<Int>
        do throws(HTTPSyntaxError) {
            body = try await call.readBody(limit: settings.bodyLimit)
        } catch { throw APIError(error) }
        guard !body.isEmpty else {
            throw APIError(400, code: "empty_body", "the request has no body; expected a JSON object with a \"model\"")
        }
        if readiness.awaitsCatalogs { await awaitCatalogs(call, route, body, sites: draft.needs.sites) }
        try await modify(&draft, call.bytes(body))
        // Applies whichever path the request came in on.
        let outlined = route == .responses ? try await prepareResponse(call, &draft, call.bytes(body)) : nil
        let bytes = draft.body?.bytes ?? call.bytes(body)
        let contentTypes = route.isForm ? call.client.texts(.contentType) : []
        let memory = route.isTranslated ? call.client.memory : nil
        let facts = try await offLoop(route.scanSize(bytes: bytes.count)) { () throws(APIError) in
            try BodyFacts(bytes, route, known: outlined, contentTypes: contentTypes, memory: memory)
        }
        return ParsedRequest(route: route, body: body, facts: facts, draft: draft)
    }

    @inline(never)
    func dispatch(_ prepared: Prepared, _ call: Call) async throws(APIError) {
        if let name = prepared.vectorName { return try await dispatch(prepared, asVectorsOf: name, call) }
        let request = prepared.request
        // Take quotas last: they must be settled once taken, and the body may move while another node is queried.
        if request.onlyCountsTokens || hasQuotas(call) { try await claimQuotas(for: prepared, call) }
        call.isRouted = true
        if request.isStream { keepAlive(request, call) }
        let failure = await router.run(request, at: prepared.routes) { call.fields($0, origin: $1) }
        if request.quota != nil { request.settleQuota() }
        guard let failure else { return }
        if let refusal = request.quota?.refusal {
            call.quotas = refusal.appliedQuotas
            throw APIError(refusal)
        }
        if request.didFallBack { throw APIError(failure) }
        try await report(failure, call)
    }

    @inline(never)
    private func keepAlive(_ request: InferenceRequest, _ call: Call) {
        router.keepAlive(request) { call.fields($0, origin: $1) }
    }

    /// Sends an error, and remembers it for the user if it ends an inference request that the router has not seen.
    @inline(never)
    func reject(_ call: Call, _ error: APIError) async {
        if call.canonicalRoute ?? call.kind.inference != nil, !call.isRouted, call.lineAttempt == nil,
            let caller = call.caller
        {
            recorder.recent.byUser.add(
                UserFailures.Failure(
                    requestID: call.requestID, at: mesh_realtime_ns() / 1_000_000, model: nil, key: caller.key?.id,
                    status: error.status, code: error.code, reason: error.message),
                of: caller.user.identity)
        }
        await error.send(call.sink, call.dialect) { call.fields($0) }
    }

    /// Ends a finished inference request's trace, and reports it if it was rejected before routing.
    @inline(never)
    package func ended(_ call: Call, _ route: InferenceRoute, isSecure: Bool) {
        let now = call.worker.loop.now
        if recorder.isTracing {
            recorder.endTrace(
                call.trace, status: call.sink.status, isSecure: isSecure, now: now, requestID: call.id, route: route,
                user: call.caller?.name)
        }
        guard !call.isRouted, call.sink.status >= 400 else { return }
        onRefusal(
            RefusedRequest(
                requestID: call.requestID, user: call.caller?.name, route: route, status: call.sink.status,
                milliseconds: Int((now &- call.startedAt) / 1_000_000)))
    }

    /// Does nothing if the call already has a trace.
    @inline(never)
    func beginTrace(_ call: Call) {
        guard recorder.isTracing, call.trace == nil else { return }
        call.trace = recorder.beginTrace(call.client, requestID: call.id, startedAt: call.startedAt, on: call.worker)
    }

    /// Validates the request's headers before its body is read.
    @inline(never)
    private func draft(of call: Call) throws(APIError) -> InferenceDraft {
        let client = call.client
        let now = call.worker.loop.now
        let deadline = try deadline(client, now: now)
        let startDeadline =
            client.head.first(.meshDeadline) == nil ? min(deadline, now &+ meshState.timeouts.start) : deadline
        let resumes = try resumes(client)
        let terms = try terms(of: call)
        let needs = try needs(under: terms)
        let project = try project(under: terms)
        return InferenceDraft(
            terms: terms, needs: needs, deadline: deadline, startDeadline: startDeadline, resumes: resumes, project: project)
    }

    /// Resolves the name of the request's model, and makes the request for that.
    @inline(never)
    func request(_ parsed: ParsedRequest, for call: Call) throws(APIError) -> Prepared {
        var pinned = parsed.draft.needs
        let routes = try resolve(parsed.modelName(in: call), &pinned, for: call)
        return try request(parsed, at: routes, try needs(of: parsed, at: routes, pinned, for: call), for: call)
    }

    /// Adds what a request's body needs of a model.
    @inline(never)
    func needs(of parsed: borrowing ParsedRequest, at routes: ModelRoutes, _ known: consuming RequestNeeds, for call: Call)
        throws(APIError) -> RequestNeeds
    {
        var needs = known
        let route = parsed.route
        let scan = parsed.facts.scan
        let bytes = parsed.bytes(of: call)
        if needs.sites != nil { try rejectIfCatalogsPending(routes, needs.sites) }
        needs.model = routes.id
        needs.capabilities = route.capability.union(capabilities(scan))
        if let member = scan.endpoint {
            try routes.route(endpoint: JSONScanner.text(bytes, in: member.name), &needs, meshState)
        }
        if scan.hasImages, !routes.offers(.images) {
            guard parsed.facts.hasToolImagesOnly else {
                throw APIError(
                    400, code: "unsupported_by_model", parameter: route == .responses ? "input" : "messages",
                    ImageRefusal.message(of: routes.id, in: route.dialect)
                )
            }
            needs.capabilities.remove(.images)
        }
        // Unless a probe has seen it fail, a server that seems to lack tools is asked, and says what is missing.
        if scan.hasTools, !routes.offers(.tools), !routes.withdrawn.contains(.tools),
            routes.candidates.contains(where: { $0.variant.lacks.contains("tools") })
        {
            needs.capabilities.remove(.tools)
        }
        // Texts are counted in order to split those that are too long.
        if !route.countsOnly {
            needs.contextTokens = routes.contextNeeded(
                prompt: parsed.facts.longestPromptTokens, output: scan.maxTokens ?? 0, for: needs, meshState.choice)
        }
        needs.promptTokens = scan.estimatedPromptTokens
        needs.bodyBytes = bytes.count
        if routes.withdrawn.contains(.reasoning) { needs.asksToThink = route.asksToThink(bytes, prompt: scan.prompt) }
        return needs
    }

    @inline(never)
    func request(_ parsed: borrowing ParsedRequest, at routes: ModelRoutes, _ known: consuming RequestNeeds, for call: Call)
        throws(APIError) -> Prepared
    {
        var needs = known
        let route = parsed.route
        let scan = parsed.facts.scan
        let bytes = parsed.bytes(of: call)
        let lengths = ResponseLengthTable.key(user: call.caller?.name ?? "", model: routes.id)
        let typicalTokens = meshState.lengths.upperEstimate(of: lengths)
        needs.answerTokens = min(
            scan.maxTokens ?? Self.maxEstimatedOutputTokens, typicalTokens ?? scan.maxTokens ?? Self.defaultOutputTokens,
            Self.maxEstimatedOutputTokens)
        try checkKey(call.caller, model: routes.id)
        if let attempt = call.lineAttempt {
            try bindToVariant(attempt, &needs, name: parsed.modelName(in: call), on: route, at: routes)
        }
        let request = InferenceRequest(
            call.inFlight, route: route, body: parsed.body, modelRange: parsed.facts.model, needs: consume needs,
            id: call.id,
            user: call.caller?.name ?? "", startedAt: call.startedAt, deadline: parsed.draft.deadline)
        request.isStream = scan.stream
        request.startDeadline = parsed.draft.startDeadline
        request.outputLimit = scan.outputLimit
        if recorder.isTracing { request.trace = call.trace }
        if parsed.draft.body != nil || !parsed.draft.rewriters.isEmpty {
            request.replace(body: parsed.draft.body, rewriters: parsed.draft.rewriters)
            request.filledFields = parsed.draft.filledFields
            if scan.stream { request.heartbeat = parsed.draft.heartbeat }
        }
        request.locate(scan)
        if let outlined = parsed.facts.outlined { request.outlinedBody = outlined }
        if let member = scan.endpoint { request.address(to: member, in: bytes) }
        request.dialect = call.dialect
        if let dialect = parsed.draft.dialect { request.dialect = dialect }
        request.key = call.caller?.key?.id
        request.project = parsed.draft.project
        request.lengths = lengths
        request.size = RequestSize(scan, route, at: routes)
        meshState.indexPrompt(of: request, scan, at: routes)
        if scan.isFlexible || call.isBatchLine { request.priority = .batch }
        if let attempt = call.lineAttempt {
            request.mayWait = attempt.mayQueue
            request.backlog = call.backlog
            request.history = attempt.history
            request.isRetried = attempt.record
            request.areStoredTermsValid = attempt.areTermsValid
        }
        request.resumes = parsed.draft.resumes
        request.isShared = call.isShared
        if recorder.recordsUsage || meshState.quotas?.isEmpty == false { request.requestUsageEvent(scan, bytes) }
        return Prepared(
            request: request, routes: routes,
            vectorName: route.makesVectors ? parsed.vectorName(in: call) : nil)
    }

    /// Expected output tokens for a request without a limit. `maxEstimatedOutputTokens` caps limits too high to be meaningful.
    static let defaultOutputTokens = 512
    static let maxEstimatedOutputTokens = 4096

    /// Passes a backend's final error response on to the client, or throws the mesh's own error.
    @inline(never)
    private func report(_ failure: RoutingFailure, _ call: Call) async throws(APIError) {
        guard let response = failure.serverResponse else { throw APIError(failure) }
        await call.sink.respond(
            status: response.status, contentType: "application/json",
            body: call.dialect.reshaped(response.body, status: response.status)
        ) {
            if let seconds = failure.retryAfterSeconds { $0.field("Retry-After", seconds) }
            call.fields($0)
        }
    }

    private func capabilities(_ scan: InferenceBody) -> Capabilities {
        var needed: Capabilities = []
        if scan.hasTools { needed.insert(.tools) }
        if scan.hasAudio { needed.insert(.audio) }
        if scan.hasImages { needed.insert(.images) }
        if scan.wantsStructuredOutput { needed.insert(.structuredOutput) }
        if scan.wantsLogprobs { needed.insert(.logprobs) }
        return needed
    }

    /// Finds a model by ID or alias. An ID takes precedence over an alias of the same name.
    package func routes(of name: String) -> ModelRoutes? {
        let view = meshState.view
        return view.routes[name] ?? meshState.policies.aliases[name].flatMap { view.routes[$0] }
    }

    /// Resolves a model name and records its retirement for the response headers.
    package func resolve(_ name: String, _ needs: inout RequestNeeds, for call: Call) throws(APIError) -> ModelRoutes {
        if let routes = routes(of: name, for: needs.user) {
            guard routes.isRetiring else { return routes }
            if let found = try callersSuccessor(of: routes, for: needs) {
                call.retirement = found.retirement
                return found.routes
            }
            call.retirement = retirement(of: routes, for: needs)
            return routes
        }
        let (routes, retired) = try resolvePinnedOrRetired(name, &needs, call.caller)
        call.retirement = retired ?? retirement(of: routes, for: needs)
        return routes
    }

    // MARK: Headers

    /// Parses `Mesh-Deadline`: decimal seconds from receipt. Defaults to one hour, so that no request waits forever.
    private func deadline(_ client: RequestBytes, now: UInt64) throws(APIError) -> UInt64 {
        guard let text = client.text(.meshDeadline) else { return now &+ 3_600_000_000_000 }
        guard let seconds = Double(text), seconds.isFinite, seconds > 0, seconds <= 86_400 else {
            throw APIError(
                400, code: "invalid_header", parameter: "Mesh-Deadline",
                "Mesh-Deadline must be a number of seconds above 0 and up to 86400")
        }
        return now &+ UInt64(seconds * 1e9)
    }

    /// Parses `Mesh-Resume: continue`, which resumes an interrupted stream at another site.
    private func resumes(_ client: RequestBytes) throws(APIError) -> Bool {
        guard client.text(.meshResume) != nil else { return false }
        for text in client.texts(.meshResume) where text != "continue" {
            throw APIError(
                400, code: "invalid_header", parameter: "Mesh-Resume",
                "Mesh-Resume accepts only the value continue, not \"\(text.prefix(100))\"")
        }
        return true
    }
}

/// A request whose body is valid, before its model is looked up.
struct ParsedRequest {
    let route: InferenceRoute
    /// The range of the client's body.
    let body: Range<Int>
    let facts: BodyFacts
    let draft: InferenceDraft

    /// The body that `facts` are about.
    func bytes(of call: Call) -> UnsafeRawBufferPointer { draft.body?.bytes ?? call.bytes(body) }

    func modelName(in call: Call) -> String { JSONScanner.text(bytes(of: call), in: facts.model) }
}

/// A request under preparation, which special routes may modify before normal routing.
package struct InferenceDraft {
    fileprivate(set) var terms: RequestTerms
    /// What the terms demand of a site.
    package fileprivate(set) var needs: RequestNeeds
    /// When the client stops waiting for the response, in monotonic nanoseconds. `startDeadline` is the same for a model start.
    fileprivate(set) var deadline: UInt64
    fileprivate(set) var startDeadline: UInt64
    fileprivate(set) var resumes: Bool
    fileprivate(set) var project: String?
    /// A replacement for the client's body; nil forwards the original.
    var body: GeneratedBody?
    /// The model of the stored response that the request continues.
    var previousModel: String?
    /// Set if the request is to run in the background.
    var background: BackgroundLine?
    /// What a group's defaults have added to `body`.
    var filledFields: FilledFields?
    /// Set for a response. The members of a group share it.
    var heartbeat: ResponseHeartbeat?
    /// The only site that the request's URL allows.
    package var siteInURL: String?
    /// Transformations applied to the response.
    package var rewriters: [any ResponseRewriter] = []
    /// The dialect of the response, including server errors; nil for that of the call's route.
    package var dialect: Dialect?

    /// Changes the terms, which can only narrow them, and checks them again.
    package mutating func narrow(at api: NodeAPI, _ change: (inout RequestTerms) throws(APIError) -> Void) throws(APIError) {
        try change(&terms)
        needs = try api.needs(under: terms)
    }
}

extension Call {
    /// Writes this node's headers, and those that identify where the response came from.
    fileprivate func fields(_ sink: any ResponseSink, origin: ResponseOrigin?) {
        fields(sink)
        guard let origin else { return }
        lineAttempt?.origin = (origin.site, origin.variant)
        sink.field("X-Mesh-Site", origin.site)
        sink.field("X-Mesh-Variant", origin.variant)
        sink.field("X-Mesh-Route", origin.route)
    }
}

/// An inference request's route, and how it is run.
package struct InferenceWork: Sendable {
    package var route: InferenceRoute
    /// The handler for requests that must be modified before routing; nil forwards the request unchanged.
    package var run: (@Sendable (Call) async throws(APIError) -> Void)?

    package init(route: InferenceRoute, run: (@Sendable (Call) async throws(APIError) -> Void)? = nil) {
        self.route = route
        self.run = run
    }
}
