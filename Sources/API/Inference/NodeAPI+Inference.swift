import Base
import Gossip
import Routing
import Transport

extension NodeAPI {
    /// One inference request: read it, know what it needs, send it where it is best run.
    ///
    /// - Parameter prepare: changes it before it is looked at, given the client's body, which is valid until it first suspends.
    func infer(
        _ call: Call, _ route: InferenceRoute,
        prepare: (inout InferenceDraft, UnsafeRawBufferPointer) async throws(APIError) -> Void = { _, _ in }
    ) async throws(APIError) {
        // Of a route that asks a model as one of several things.
        if call.trace == nil { beginTrace(call) }
        var draft = try draft(of: call)
        let body: Range<Int>
        do throws(HTTPSyntaxError) {
            body = try await call.readBody(limit: facts.bodyLimit)
        } catch { throw APIError(error) }
        guard !body.isEmpty else {
            throw APIError(400, code: "empty_body", "the request has no body; it takes a JSON object with a \"model\"")
        }
        if control.awaitsFirstView { await awaitFirstView(call, route, body, sites: draft.needs.sites) }
        try await prepare(&draft, UnsafeRawBufferPointer(rebasing: call.client.bytes[body]))
        // By whatever path it came.
        if route == .responses { try await prepareResponse(call, &draft, body) }
        let (request, routes, tokens) = try request(call, route, body, draft)
        let prompt = request.needs.promptTokens
        // Last of all: what is taken has to be settled, and the body may lie elsewhere once another node was asked.
        let quotas = try await takeQuotas(call, model: routes.id, project: request.project, tokens)
        call.isRouted = true
        let failure = await router.run(request, at: routes) { sink, origin in
            call.fields(sink)
            origin?.write(to: sink)
        }
        quotas?.settle(call.inFlight.tokensUsed(prompt: prompt))
        guard let failure else { return }
        if let answer = failure.answer { return await pass(answer, failure, call) }
        throw APIError(failure)
    }

    /// What a request's head asks for, checked before its body is read.
    @inline(never)
    private func draft(of call: Call) throws(APIError) -> InferenceDraft {
        let client = call.client
        let now = call.worker.loop.now
        let deadline = try deadline(client, now: now)
        let patience = client.head.first(.meshDeadline) == nil ? min(deadline, now &+ router.timeouts.start) : deadline
        let resumes = try resumes(client)
        var needs = try siteFields(client)
        try admit(call.caller, &needs, dataClasses: try dataClasses(client))
        return InferenceDraft(
            needs: needs, deadline: deadline, patience: patience, resumes: resumes, project: try project(of: call))
    }

    @inline(never)
    private func prepareResponse(_ call: Call, _ draft: inout InferenceDraft, _ body: Range<Int>) async throws(APIError) {
        let made = draft.body.map { MadeBody($0) }
        defer { withExtendedLifetime(made) {} }
        try await prepareResponse(call, &draft, made?.bytes ?? UnsafeRawBufferPointer(rebasing: call.client.bytes[body]))
    }

    /// Scans a request's body, and learns what it needs and who has its model.
    ///
    /// - Returns: also the tokens that it is expected to take.
    @inline(never)
    private func request(
        _ call: Call, _ route: InferenceRoute, _ body: Range<Int>, _ draft: InferenceDraft
    ) throws(APIError) -> (InferenceRequest, ModelRoutes, TokenEstimate) {
        let client = call.client
        var needs = draft.needs
        let made = draft.body.map { MadeBody($0) }
        defer { withExtendedLifetime(made) {} }
        let bytes = made?.bytes ?? UnsafeRawBufferPointer(rebasing: client.bytes[body])
        if route == .messages || route == .countTokens { try check(messages: bytes, route) }
        let scan: InferenceBody
        do throws(JSONSyntaxError) {
            scan = try route.scan(bytes, contentTypes: client.texts(.contentType))
        } catch { throw APIError(error) }
        guard let modelRange = scan.model, !modelRange.isEmpty else {
            throw APIError(400, code: "missing_model", parameter: "model", "the request names no \"model\"")
        }
        do throws(UnmetDemand) { try route.check(scan) } catch { throw APIError(error) }
        let name = JSONScanner.text(bytes, in: modelRange)
        let routes = try resolve(name, &needs, for: call)
        if needs.sites != nil { try refuseUnheardSites(routes, needs.sites) }
        needs.model = routes.id
        needs.capabilities = route.capability.union(capabilities(scan))
        if scan.hasImages, !routes.candidates.contains(where: { $0.able.contains(.images) }) {
            guard route.hasToolImagesOnly(bytes) else {
                throw APIError(
                    400, code: "unsupported_by_model", parameter: route == .responses ? "input" : "messages",
                    "\(routes.id) takes no images at any site: send text, or choose a model that has the capability images")
            }
            needs.capabilities.remove(.images)
        }
        needs.contextTokens = routes.contextNeeded(
            prompt: promptTokens(scan, bytes, route), answer: scan.maxTokens ?? 0, for: needs, router.choice)
        needs.promptTokens = scan.estimatedPromptTokens
        let lengths = AnswerLengths.key(user: call.caller?.name ?? "", model: routes.id)
        let usualTokens = router.lengths.most(of: lengths)
        needs.answerTokens = min(
            scan.maxTokens ?? Self.longAnswerTokens, usualTokens ?? scan.maxTokens ?? Self.usualAnswerTokens,
            Self.longAnswerTokens)
        if route == .embeddings, !needs.mayChangeVariant, needs.revision == nil, needs.dtype == nil {
            needs.variant = routes.embeddingVariant
        }
        needs.affinity = AffinityKey.of(scan, bytes, model: routes.id)
        needs.servedBy = router.affinities.place(of: needs.affinity)
        try checkKey(call.caller, model: routes.id)
        let request = InferenceRequest(
            call.inFlight, route: route, body: body, modelRange: modelRange, needs: needs, requestID: call.requestID,
            user: call.caller?.name ?? "", startedAt: call.startedAt, deadline: draft.deadline)
        request.isStream = scan.stream
        request.patience = draft.patience
        request.mostAnswerTokens = min(scan.maxTokens ?? Self.longAnswerTokens, Self.longAnswerTokens)
        request.trace = call.trace
        if made != nil || !draft.rewriters.isEmpty { request.replace(body: made, rewriters: draft.rewriters) }
        request.promptRange = scan.prompt
        request.dialect = call.dialect
        if let dialect = draft.dialect { request.dialect = dialect }
        request.key = call.caller?.key?.id
        request.project = draft.project
        if scan.isFlexible || call.batch != nil { request.priority = .batch }
        request.mayWait = call.batch != .comesAgain
        if call.batch != nil {
            request.isRetried = { [isLast = call.isLastTry] in LineVerdict($0).retries(isLastTry: isLast) }
        }
        request.resumes = draft.resumes
        request.isShared = call.isShared
        request.lengths = lengths
        if router.keepsAccounts || router.quotas?.isEmpty == false { request.asksForUsage(scan, bytes) }
        return (request, routes, TokenEstimate(scan, route, usualAnswer: usualTokens))
    }

    /// Holds a request for a model that this node does not know until it has heard what the others have.
    @inline(never)
    private func awaitFirstView(_ call: Call, _ route: InferenceRoute, _ body: Range<Int>, sites: [String]?) async {
        let bytes = UnsafeRawBufferPointer(rebasing: call.client.bytes[body])
        guard let range = (try? route.scan(bytes, contentTypes: call.client.texts(.contentType)))?.model else { return }
        let name = JSONScanner.text(bytes, in: range)
        let ownSite = "@\(router.me.site)"
        let model = name.hasSuffix(ownSite) ? String(name.dropLast(ownSite.count)) : name
        while control.awaitsFirstView, currentRoutes(of: model)?.isOffered(at: sites) != true {
            await Alarm(loop: call.worker.loop).sleep(nanoseconds: 10_000_000)
        }
    }

    /// Estimated tokens of the longest prompt, after truncation: each prompt has the context to itself.
    private func promptTokens(_ scan: InferenceBody, _ bytes: UnsafeRawBufferPointer, _ route: InferenceRoute) -> Int {
        var prompt = route.takesLists ? scan.longestPromptTokens(bytes) : scan.estimatedPromptTokens
        // How much of the tools' schemas a chat template shows its model only the server knows.
        if scan.hasTools, let messages = scan.prompt { prompt = min(prompt, messages.count / 4) }
        return min(prompt, scan.truncatedPromptTokens ?? .max)
    }

    /// Tokens that an answer is expected to have where the request sets no limit; and where it sets one so high that it is none.
    static let usualAnswerTokens = 512
    static let longAnswerTokens = 4096

    /// A backend's own last word, as it said it.
    @inline(never)
    private func pass(_ answer: (status: Int, contentType: String, body: [UInt8]), _ failure: RoutingFailure, _ call: Call)
        async
    {
        await call.sink.respond(
            status: answer.status, contentType: "application/json",
            body: call.dialect.reshaped(answer.body, status: answer.status)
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

    /// Finds a model by id or alias. What is a model's own name is no alias for another.
    func routes(of name: String) -> ModelRoutes? {
        let view = router.view
        return view.routes[name] ?? router.policies.aliases[name].flatMap { view.routes[$0] }
    }

    /// Finds a model by id, alias, or either with `@site`; for a retired one its successor.
    func resolve(_ name: String, _ needs: inout RequestNeeds, _ caller: Caller?) throws(APIError) -> ModelRoutes {
        if let routes = routes(of: name) {
            guard routes.isRetiring, let found = try callersSuccessor(of: routes, for: needs) else { return routes }
            return found.routes
        }
        return try resolvePinnedOrRetired(name, &needs, caller).routes
    }

    /// As above, and notes the model's end for the answer's head.
    func resolve(_ name: String, _ needs: inout RequestNeeds, for call: Call) throws(APIError) -> ModelRoutes {
        if let routes = routes(of: name) {
            guard routes.isRetiring else { return routes }
            if let found = try callersSuccessor(of: routes, for: needs) {
                call.retirement = found.of
                return found.routes
            }
            call.retirement = retirement(of: routes, for: needs)
            return routes
        }
        let (routes, ended) = try resolvePinnedOrRetired(name, &needs, call.caller)
        call.retirement = ended ?? retirement(of: routes, for: needs)
        return routes
    }

    private func resolvePinnedOrRetired(
        _ name: String, _ needs: inout RequestNeeds, _ caller: Caller?
    ) throws(APIError) -> (routes: ModelRoutes, of: Retirement?) {
        let view = router.view
        let name = router.policies.aliases[name] ?? name
        if let found = try successor(of: name, at: nil) { return found }
        if let at = name.lastIndex(of: "@") {
            let (model, site) = (String(name[..<at]), String(name[name.index(after: at)...]))
            let routes = view.routes[model]
            let isThere = routes?.candidates.contains { $0.node.siteName == site } == true
            let following = isThere ? nil : try successor(of: model, at: site)
            if let found = isThere ? routes : following?.routes {
                if let allowed = needs.sites, !allowed.contains(site) {
                    throw APIError(
                        400, code: "contradictory_sites", parameter: "model",
                        "the model is pinned to \(site), which Mesh-Site does not allow")
                }
                needs.sites = [site]
                return (found, following?.of)
            }
            // The site's catalog may not have arrived yet.
            if let routes, !control.awaitsOthers, !control.awaitsFirstView {
                let usable = routes.candidates.filter { router.choice.policyExclusion(of: $0, for: needs) == nil }
                let sites = Set(usable.map(\.node.siteName)).sorted().joined(separator: ", ")
                throw APIError(
                    404, code: "model_not_found", parameter: "model",
                    "site \(site) does not have the model \(routes.id)\(sites.isEmpty ? "" : "; it is at \(sites)")")
            }
        }
        let known = view.routes.filter { mayUse($0.value, needs, caller) }.keys.sorted()
        let hint = nearest(name, among: known).map { "; did you mean \($0)?" } ?? "."
        if control.awaitsOthers || control.awaitsFirstView {
            throw APIError(
                503, type: "server_error", code: "model_not_running", parameter: "model",
                "this site does not have the model \(name.prefix(200))\(hint) The node has just started, and no other site has answered it yet",
                retryAfterSeconds: 1)
        }
        throw APIError(
            404, code: "model_not_found", parameter: "model",
            "no site has the model \(name.prefix(200))\(hint) GET /v1/models lists all")
    }

    // MARK: Fields

    /// `Mesh-Deadline`: seconds from receipt, decimal. Without it an hour: nothing waits for ever.
    private func deadline(_ client: RequestBytes, now: UInt64) throws(APIError) -> UInt64 {
        guard let text = client.text(.meshDeadline) else { return now &+ 3_600_000_000_000 }
        guard let seconds = Double(text), seconds.isFinite, seconds > 0, seconds <= 86_400 else {
            throw APIError(
                400, code: "invalid_header", parameter: "Mesh-Deadline",
                "Mesh-Deadline takes seconds above 0 and up to 86400")
        }
        return now &+ UInt64(seconds * 1e9)
    }

    /// `Mesh-Resume: continue`: a stream that breaks is to go on at another site.
    private func resumes(_ client: RequestBytes) throws(APIError) -> Bool {
        guard client.text(.meshResume) != nil else { return false }
        for text in client.texts(.meshResume) where text != "continue" {
            throw APIError(
                400, code: "invalid_header", parameter: "Mesh-Resume",
                "Mesh-Resume takes the word continue, not \"\(text.prefix(100))\"")
        }
        return true
    }

    /// What `Mesh-Site` and `Mesh-Require` demand.
    private func siteFields(_ client: RequestBytes) throws(APIError) -> RequestNeeds {
        var needs = RequestNeeds(model: "")
        if let text = client.text(.meshSite) {
            let sites = text.split(separator: ",").map { String($0.trimmed) }
            guard !sites.isEmpty, sites.count <= 64, sites.allSatisfy({ !$0.isEmpty }) else {
                throw APIError(
                    400, code: "invalid_header", parameter: "Mesh-Site", "Mesh-Site takes site names separated by commas")
            }
            needs.sites = sites
        }
        if let text = client.text(.meshRequire) {
            // Of nothing, too: a revision that a script left empty must not become any revision.
            for part in text.isEmpty ? [""] : text.split(separator: ",") {
                let pair = part.split(separator: "=", maxSplits: 1).map { String($0.trimmed) }
                switch (pair.first, pair.count) {
                case ("revision", 2): needs.revision = pair[1]
                case ("dtype", 2): needs.dtype = pair[1]
                case ("variant", 2) where pair[1] == "any": needs.mayChangeVariant = true
                default:
                    throw APIError(
                        400, code: "invalid_header", parameter: "Mesh-Require",
                        "Mesh-Require takes revision=…, dtype=… and variant=any, separated by commas")
                }
            }
        }
        return needs
    }
}

/// What a route of its own kind makes of a request before it is routed like any other.
struct InferenceDraft {
    var needs: RequestNeeds
    /// Monotonic nanoseconds until which the client waits for its answer, and for a model that is being started.
    fileprivate(set) var deadline: UInt64
    fileprivate(set) var patience: UInt64
    fileprivate(set) var resumes: Bool
    fileprivate(set) var project: String?
    /// Sent in place of the client's body; nil: that is sent on.
    var body: [UInt8]?
    /// What is done to the answer on its way.
    var rewriters: [any AnswerRewriter] = []
    /// Whose words the answer has, errors of servers among them; nil: those of the call's route.
    var dialect: Dialect?
}

extension AnswerOrigin {
    /// The fields that say where an answer comes from.
    func write(to sink: any ResponseSink) {
        sink.field("X-Mesh-Site", site)
        sink.field("X-Mesh-Variant", variant)
        sink.field("X-Mesh-Route", route)
    }
}

extension Substring {
    var trimmed: Substring {
        var rest = self
        while rest.first == " " || rest.first == "\t" { rest.removeFirst() }
        while rest.last == " " || rest.last == "\t" { rest.removeLast() }
        return rest
    }
}

extension InferenceRoute {
    /// Each text of a list is a prompt of its own.
    fileprivate var takesLists: Bool {
        switch self {
        case .embeddings, .completions, .rerank, .score, .classify, .pooling: true
        default: false
        }
    }
}

extension InferenceBody {
    /// Of a list of texts, or of lists of tokens, that of the longest.
    fileprivate func longestPromptTokens(_ bytes: UnsafeRawBufferPointer) -> Int {
        guard let prompt, bytes[prompt.lowerBound] == UInt8(ascii: "[") else { return estimatedPromptTokens }
        var numbers = 0
        var longest = 0
        try? JSONScanner.array(bytes, in: prompt) { (range, kind) throws(JSONSyntaxError) in
            if kind == .number { numbers += 1 } else { longest = max(longest, JSONScanner.decodedCount(bytes, in: range)) }
        }
        return max(numbers, longest / 4, 1)
    }
}
