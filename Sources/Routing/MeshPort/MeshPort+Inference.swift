import APITypes
import Base
import Gossip
import LocalModels
import Selection
import Synchronization
import Transport

/// Inference requests from other nodes.
extension MeshPort {
    /// Decides from the head alone whether to refuse a request, and reads the body only afterwards.
    ///
    /// - Parameter link: the link with the peer's federation, if that is another one.
    @inline(never)
    func serve(
        _ exchange: HTTPExchange, _ route: InferenceRoute, _ peer: NodeID, link: LinkedFederation? = nil
    ) async {
        // Queueing or reasoning may take minutes, during which proxies between the sites must not drop the connection.
        exchange.startKeepAlives(every: keepAlive, isForNode: true)
        exchange.expectWholeBody(limit: bodyLimit)
        exchange.sendsDate = false
        let fields: PeerFields
        do throws(PeerFieldError) {
            fields = try PeerFields(exchange.request.head, in: exchange.headBytes)
        } catch { return await refuse(exchange, peer, error) }
        guard recorder.isTracing else { return await serve(exchange, route, fields, from: peer, link: link) { _ in } }
        await serveTraced(exchange, route, fields, from: peer, link: link)
    }

    @inline(never)
    private func serveTraced(
        _ exchange: HTTPExchange, _ route: InferenceRoute, _ fields: PeerFields, from peer: NodeID, link: LinkedFederation?
    ) async {
        let trace = recorder.beginTrace(
            exchange.request, requestID: fields.requestID, startedAt: exchange.startedAt, on: exchange.worker)
        await serve(exchange, route, fields, from: peer, link: link) { $0.trace = trace }
        recorder.endTrace(
            trace, status: exchange.status, isSecure: exchange.stream.isSecure, now: exchange.worker.loop.now,
            requestID: fields.requestID, route: route, user: fields.user)
    }

    /// - Parameter prepare: called with the request once it is accepted.
    @inline(__always)
    private func serve(
        _ exchange: HTTPExchange, _ route: InferenceRoute, _ fields: PeerFields, from peer: NodeID, link: LinkedFederation?,
        prepare: (InferenceRequest) -> Void
    ) async {
        if let model = offered(fields.model, link) {
            let inFlight = exchange.inFlight
            inFlight.begin(user: nil, model: model.id, parent: model.parent, from: peer, startedAt: exchange.startedAt)
            state.counters.runningForOthers.add(1, ordering: .relaxed)
            if let request = await accept(exchange, route, fields, for: model, from: peer, link: link) {
                prepare(request)
                let ticket = model.pool == nil ? nil : demand.begin(request, at: model, from: peer)
                let ran = await run(request, model, fields, from: peer, link: link, exchange)
                if let ticket { demand.end(ticket, wasRefused: !ran && fields.mayQueue) }
                if request.quota != nil { request.settleQuota(didRun: ran) }
            }
            inFlight.end()
            state.counters.runningForOthers.subtract(1, ordering: .relaxed)
        } else {
            await refuse(exchange, nil, "no_such_model")
        }
    }

    @inline(never)
    private func refuse(_ exchange: HTTPExchange, _ peer: NodeID, _ error: PeerFieldError) async {
        refusals(peer, "a request: \(error.reason)")
        await sendError(exchange, 400, "bad_mesh_field", error.reason)
    }

    /// The model of this name. One that is not offered to the peer's federation is reported as nonexistent.
    @inline(never)
    func offered(_ name: String?, _ link: borrowing LinkedFederation?) -> LocalModel? {
        guard let name, let model = models.current[name], !model.isRetired else { return nil }
        return link?.offers(model.served.variant) ?? true ? model : nil
    }

    /// Checks the user, the blocks, the model's state and the quotas. Returns nil if the request was refused.
    @inline(never)
    private func accept(
        _ exchange: HTTPExchange, _ route: InferenceRoute, _ fields: PeerFields, for model: LocalModel, from peer: NodeID,
        link: LinkedFederation?
    ) async -> InferenceRequest? {
        let admission = await admit(exchange, to: model, from: peer, link: link, mustStay: fields.mustStay)
        guard case .admitted(let user) = admission else { return nil }
        let inFlight = exchange.inFlight
        inFlight.setUser(user)
        if isBlocked(inFlight) {
            await refuseBlocked(exchange, model)
        } else if let reason = reasonToRefuse(model, to: peer, exchange) {
            await refuse(exchange, model, reason)
        } else {
            let request = fields.request(
                inFlight, route, model: model.id, user: user, from: peer, startedAt: exchange.startedAt,
                now: exchange.worker.loop.now)
            if fields.mustStay || !model.served.variant.dataClasses.isEmpty {
                request.needs.data = forwardedRestrictions(exchange, mustStay: fields.mustStay)
            }
            do throws(HTTPSyntaxError) {
                if fields.asksToKeep { request.received = try transfer(exchange, of: user, from: peer) }
            } catch {
                await refuse(exchange, model, body: error)
                return nil
            }
            do throws(QuotaRefusal) {
                if state.quotas?.isEmpty == false || route.countsOnly {
                    try await claimQuotas(for: request, from: peer, mayWait: fields.mayQueue)
                }
                return request
            } catch { await refuse(exchange, model, error, request) }
        }
        return nil
    }

    /// Whether to read the body before the request waits, so that the dispatcher knows its prompt. A body that its node holds back stays there
    /// while the request waits for a slot, and no body is read only to be refused.
    private func readsFirst(_ request: InferenceRequest, _ model: LocalModel, queues: Bool, _ exchange: HTTPExchange) -> Bool
    {
        if queues { return !exchange.request.head.expectsContinue }
        return model.gate.hasSlot(for: request.priority, isGuest: local.isGuest(request, at: model), now: request.loop.now)
    }

    /// Reads the body, takes a slot and runs the request. Returns whether it counts against quotas.
    @inline(never)
    private func run(
        _ request: InferenceRequest, _ first: LocalModel, _ fields: PeerFields, from peer: NodeID, link: LinkedFederation?,
        _ exchange: HTTPExchange
    ) async -> Bool {
        let queues = fields.mayQueue
        let isReadFirst = readsFirst(request, first, queues: queues, exchange)
        if isReadFirst, await !read(exchange, first, into: request) { return false }
        let since = request.loop.now
        let isAdmitted = !request.lacksQuota && local.enterNow(first, request, queues: queues)
        let admitting = isAdmitted ? first : await wait(request, first, fields, from: peer, link: link, exchange)
        if recorder.isTracing { request.trace?.queued(since: since, now: request.loop.now) }
        guard let model = admitting else { return false }
        let slot = Slot(of: model.gate, request.admission)
        if !isReadFirst, await !readWithSlot(exchange, model, into: request, queues: queues) { return false }
        // The entry node keeps a stream alive from now on, and times the server.
        let isAwaited = queues && (request.isStream || request.attempt.isMovable)
        if isAwaited || request.attempt.owesContinue {
            try? await exchange.sendContinue(again: isReadFirst && request.attempt.owesContinue)
        }
        if !local.crashes.log.isEmpty(now: request.loop.now) { await local.crashes.recall(request) }
        let attempt = await local.run(request, model, slot, queues: queues) {
            // The head of a stream waits for its first event, and gets the load of that time.
            if !$0.respondsWithEvents { $0.reportLoad(of: model, withWork: request.prompt != nil) }
            request.reportWait(to: $0)
            if request.received?.isKept == true { $0.field("Meshnode-Kept", "1") }
        }
        switch attempt {
        case .failed(let failure) where !failure.isStale:
            account(for: request, by: model, attempt)
            await report(failure, of: request, exchange, model)
        case .refused, .failed:
            // The request was preempted or found the model stopped. It will be retried.
            await refuse(exchange, model, toRetry: attempt, history: request.history)
            return false
        default: account(for: request, by: model, attempt)
        }
        return true
    }

    private func account(for request: InferenceRequest, by model: LocalModel, _ attempt: Attempt) {
        state.counters.ranForOthers.increment()
        recorder.account(for: request, by: model, attempt)
    }

    /// Why a model is currently unavailable to another node, or nil if it is available.
    @inline(never)
    func reasonToRefuse(_ model: LocalModel, to peer: NodeID, _ exchange: HTTPExchange) -> String? {
        let served = model.served
        if served.variant.state != .running { return "not_running" }
        if served.variant.policy == "local", !isFromReplica(exchange, peer) { return "local_only" }
        return state.isStopping || state.view.mesh.isDraining(state.me) ? "draining" : nil
    }

    /// Reads the body of a request that holds its slot. A pool then chooses its server again, by its prompt.
    @inline(never)
    private func readWithSlot(_ exchange: HTTPExchange, _ model: LocalModel, into request: InferenceRequest, queues: Bool)
        async -> Bool
    {
        guard await read(exchange, model, into: request) else { return false }
        guard model.pool != nil, let refused = await local.requeue(request, at: model, queues: queues) else { return true }
        await refuse(exchange, model, withoutSlot: refused, request)
        return false
    }

    /// Returns false if the request was refused.
    @inline(never)
    private func read(_ exchange: HTTPExchange, _ model: LocalModel, into request: InferenceRequest) async -> Bool {
        exchange.request.user = request.user
        do throws(HTTPSyntaxError) {
            var body = try await exchange.readBody(limit: bodyLimit)
            if let transfer = request.received { body = try await complete(transfer, body, exchange) }
            if request.route.scanSize(bytes: body.count).fitsLoop {
                try scan(body, exchange, model, into: request)
            } else {
                try await scanLarge(body, exchange, model, into: request)
            }
        } catch {
            await refuse(exchange, model, body: error)
            return false
        }
        guard request.inFlight.isEndedByBlock else { return true }
        await refuseBlocked(exchange, model)
        return false
    }

    @inline(never)
    private func scanLarge(
        _ range: Range<Int>, _ exchange: HTTPExchange, _ model: LocalModel, into request: InferenceRequest
    )
        async throws(HTTPSyntaxError)
    {
        try await offLoop(request.route.scanSize(bytes: range.count)) { () throws(HTTPSyntaxError) in
            try self.scan(range, exchange, model, into: request)
        }
    }

    @inline(never)
    private func scan(_ range: Range<Int>, _ exchange: HTTPExchange, _ model: LocalModel, into request: InferenceRequest)
        throws(HTTPSyntaxError)
    {
        let bytes = UnsafeRawBufferPointer(rebasing: exchange.headBytes[range])
        if request.route.isTranslated {
            do throws(MemoryShortage) {
                request.outlinedBody = try OutlinedBody(bytes, charging: request.inFlight.client.memory)
            } catch {
                throw HTTPSyntaxError(status: error.status, reason: error.message)
            }
        }
        let scan: InferenceBody
        do throws(JSONSyntaxError) {
            scan =
                if let outlined = request.outlinedBody { try outlined.scan.get() } else {
                    try request.route.scan(bytes, contentTypes: exchange.texts(.contentType))
                }
        } catch { throw HTTPSyntaxError(status: 400, reason: error.reason) }
        // The body must name the model that was admitted.
        guard let named = scan.model, bytes[named].elementsEqual(model.id.utf8) else {
            throw HTTPSyntaxError(status: 400, reason: "the model in the body does not match Meshnode-Model")
        }
        if scan.hasURLs { try checkFetching(for: request, by: model) }
        if request.route == .tasks { try address(request, to: scan.endpoint, in: bytes, of: model) }
        request.body = range
        request.form.modelRange = named
        request.attempt.form.modelRange = named
        request.outputLimit = scan.outputLimit
        request.locate(scan)
        request.isStream = scan.stream
        request.needs.promptTokens = scan.estimatedPromptTokens
        request.needs.capabilities = request.route.capability
        if scan.hasTools { request.needs.capabilities.insert(.tools) }
        if scan.wantsStructuredOutput { request.needs.capabilities.insert(.structuredOutput) }
        if let routes = state.view.routes[model.id] { state.indexPrompt(of: request, scan, at: routes) }
        // A continuation's prompt is not charged here, so check the body instead of trusting the peer's header alone.
        request.attempt.isContinuation = request.attempt.isContinuation && ResumePlan.isContinuation(bytes)
    }

    /// A server fetches from inside its site. No check of a URL can prevent that, since a name or a redirect may lead anywhere.
    @inline(never)
    func checkFetching(for request: InferenceRequest, by model: LocalModel) throws(HTTPSyntaxError) {
        guard request.inFlight.peer?.siteName != state.me.site, !model.variant.fetchesForGuests else { return }
        throw HTTPSyntaxError(status: 403, reason: "\(model.id) at site \(state.me.site): \(DataRefusal.notFetched)")
    }

    /// The entry node's word does not count: only a listed endpoint is reached.
    @inline(never)
    private func address(
        _ task: InferenceRequest, to member: EndpointMember?, in bytes: UnsafeRawBufferPointer, of model: LocalModel
    ) throws(HTTPSyntaxError) {
        if let member { task.address(to: member, in: bytes) }
        guard let endpoint = task.needs.endpoint, model.variant.lists(endpoint: endpoint) else {
            throw HTTPSyntaxError(status: 400, reason: "\(model.id) does not list the task's path at site \(state.me.site)")
        }
    }

    // MARK: Refusals

    @inline(never)
    func refuse(_ exchange: HTTPExchange, _ model: LocalModel, body error: HTTPSyntaxError) async {
        // After a refusal by policy, the entry node tries another site.
        if error.status == 403 { return await forbid(exchange, .forbidden, error.reason) }
        let code =
            switch error.status {
            case 409: "unknown_base"
            case 413: "request_too_large"
            case 503: RoutingFailure.Kind.overloaded.rawValue
            default: RoutingFailure.Kind.unsupported.rawValue
            }
        await sendError(exchange, error.status, code, error.reason, model, retryAfterSeconds: error.status == 503 ? 2 : nil)
    }

    @inline(never)
    private func refuseBlocked(_ exchange: HTTPExchange, _ model: LocalModel) async {
        if let block = exchange.inFlight.endingBlock { await refuse(exchange, block, model) }
    }

    @inline(never)
    func refuse(
        _ exchange: HTTPExchange, _ model: LocalModel, withoutSlot attempt: Attempt, _ request: InferenceRequest
    ) async {
        if request.attempt.hasMoved { return await refuse(exchange, model, MeshWire.moved.description) }
        if let refusal = request.quota?.refusal { return await refuse(exchange, model, refusal, request) }
        if request.isAbandoned { return }
        switch attempt {
        case .clientGone: return
        case .failed where exchange.inFlight.isEndedByBlock: await refuseBlocked(exchange, model)
        case .failed(let failure) where !failure.isStale:
            await sendError(
                exchange, failure.status, failure.kind.rawValue, failure.message, model,
                retryAfterSeconds: failure.retryAfterSeconds)
        default: await refuse(exchange, model, toRetry: attempt)
        }
    }

    /// Refuses a request that the entry node should send elsewhere or later.
    @inline(never)
    private func refuse(
        _ exchange: HTTPExchange, _ model: LocalModel, toRetry attempt: Attempt, history: AttemptHistory? = nil
    ) async {
        switch attempt {
        case .refused(let seconds): await refuse(exchange, model, "full", retryAfterSeconds: seconds, history: history)
        case .failed: await refuse(exchange, model, "not_running", history: history)
        default: await refuse(exchange, model, "full")
        }
    }

    /// Passes on the failure of a request that ran.
    @inline(never)
    private func report(
        _ failure: RoutingFailure, of request: InferenceRequest, _ exchange: HTTPExchange, _ model: LocalModel
    ) async {
        if exchange.inFlight.isEndedByBlock { return await refuseBlocked(exchange, model) }
        let response = failure.serverResponse
        let status = response?.status ?? failure.status
        let body =
            response?.body
            ?? Array(errorBody(failure.message, type: Self.errorType(of: status), code: failure.kind.rawValue).utf8)
        await exchange.respond(status: status, contentType: "application/json", body: body) {
            $0.field("Meshnode-History", request.history.text)
            if failure.kind == .dataPolicy { $0.field("Meshnode-Refused", failure.kind.rawValue) }
            if failure.isUnreached { $0.field("Meshnode-Unreached", "1") }
            if failure.isOutage { $0.field("Meshnode-Outage", "1") }
            if let seconds = failure.retryAfterSeconds { $0.field("Retry-After", seconds) }
            $0.reportLoad(of: model)
        }
    }
}
