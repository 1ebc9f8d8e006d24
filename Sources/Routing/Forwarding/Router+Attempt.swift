import Base
import Gossip
import Transport

extension Router {
    /// Runs a request on a local server once a slot is free.
    ///
    /// - Parameter queues: whether to queue for a slot. Otherwise a full gate rejects the request.
    @inline(__always)
    func runLocally(
        _ request: InferenceRequest, _ model: LocalModel, queues: Bool,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        let since = request.loop.now
        let refused =
            enterNow(model, request, queues: queues) ? nil : await queue(request, at: model, queues, from: me.siteName)
        if isTracing { request.trace?.queued(since: since, now: request.loop.now) }
        if let refused { return refused }
        return await run(request, model, Slot(of: request.hasSlot ? model.gate : nil), queues: queues, fields: fields)
    }

    /// Admits a request if it need not wait. If it then holds a slot (`hasSlot`), wrap that in a `Slot` immediately so that it is released.
    @inline(never)
    func enterNow(_ model: LocalModel, _ request: InferenceRequest, queues: Bool) -> Bool {
        request.hasSlot = !request.route.countsOnly
        return !request.hasSlot || model.gate.tryEnter(request.priority, rejectWhenFull: !queues)
    }

    /// Queues for a slot after `enterNow` has failed, or rejects the request. Returns nil if it got a slot.
    ///
    /// - Parameter entry: the entry site.
    @inline(never)
    func queue(_ request: InferenceRequest, at model: LocalModel, _ queues: Bool, from entry: String) async -> Attempt? {
        let gate = model.gate
        let inFlight = request.inFlight
        guard queues || gate.isClosed else { return .refused(retryAfterSeconds: gate.retryAfterSeconds) }
        let admission = request.admission(at: entry)
        do throws(Gate.Refusal) {
            try await gate.enter(admission, for: inFlight.cancellation)
            return nil
        } catch {
            switch error {
            case .full, .queueFull, .late: return .refused(retryAfterSeconds: gate.retryAfterSeconds)
            case .closed: return .failed(.stale("site \(me.site) has just released \(model.id)"))
            case .timedOut:
                if request.loop.now >= request.deadline { return .failed(.deadline) }
                return .failed(
                    RoutingFailure(
                        .overloaded, status: 503, "no slot for \(model.id) became free at site \(me.site) in time",
                        retryAfterSeconds: gate.retryAfterSeconds))
            case .clientGone: return cancelledAttempt(inFlight)
            }
        }
    }

    /// Runs a request that holds its slot.
    ///
    /// - Parameter queues: whether the request was allowed to queue for it.
    @inline(never)
    func run(
        _ request: InferenceRequest, _ model: LocalModel, _ slot: consuming Slot, queues: Bool,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        let attempt: Attempt
        if let failure = beginRun(of: request, by: model, queues: queues) {
            attempt = .failed(failure)
        } else if request.hasSlot || request.original == nil {
            attempt = await callBackend(model, slot, request, fields: fields)
        } else {
            attempt = await countByGenerating(request, model, fields: fields)
        }
        endRun(of: request, by: model, attempt)
        return attempt
    }

    /// Prepares a request for a local server. Returns the failure if it cannot be adapted to that server.
    @inline(never)
    private func beginRun(of request: InferenceRequest, by model: LocalModel, queues: Bool) -> RoutingFailure? {
        request.parameters = parameters(of: request)
        request.isPreemptible = request.priority == .batch && !queues
        if isTracing { request.trace?.beginServerCall(now: request.loop.now) }
        do throws(RoutingFailure) { try request.adapt(to: model) } catch { return error }
        return nil
    }

    @inline(never)
    private func endRun(of request: InferenceRequest, by model: LocalModel, _ attempt: Attempt) {
        request.restoreUpstreamForm()
        recordRun(of: request, by: model)
        if isTracing { request.trace?.recorder?.endServerSpan(request, by: model, attempt) }
    }

    @inline(__always)
    func callBackend(
        _ model: LocalModel, _ slot: consuming Slot, _ request: InferenceRequest, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        switch model.backend {
        case .server(let server):
            request.inFlight.holdSlot(with: slot)
            let preemption = BatchPreemption.of(request, at: model.gate)
            var call = UpstreamCall(to: server.upstream, .server(server, model), clock: clock(request, model))
            let attempt = await attempt(request, &call, fields: fields)
            request.inFlight.releaseSlot()
            return preemption?.end(attempt) ?? attempt
        case .tasks(let backend): return await runTask(request, model, backend, slot, fields: fields)
        }
    }

    /// Measures the time to first token and the generation speed of a stream. A non-streamed response reveals neither.
    @inline(never)
    private func clock(_ request: InferenceRequest, _ model: LocalModel) -> FirstTokenClock? {
        guard request.isStream else { return nil }
        return FirstTokenClock(
            gate: model.gate, startedAt: request.loop.now, promptTokens: request.needs.promptTokens)
    }

    /// Sends a request to another node's mesh port.
    @inline(never)
    func send(
        _ request: InferenceRequest, to upstream: Upstream, _ candidate: Candidate,
        queues: Bool, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        request.inFlight.setTarget(to: candidate.node)
        candidate.load.recordStart(now: request.loop.now)
        var call = UpstreamCall(to: upstream, .peer(candidate, queues: queues))
        defer { candidate.load.ended(reported: call.isLoadReported) }
        return await attempt(request, &call, fields: fields)
    }

    /// Sends the request on one connection, and retries on a fresh one if a pooled connection turns out to be closed.
    @inline(never)
    private func attempt(_ request: InferenceRequest, _ call: inout UpstreamCall, fields: (any ResponseSink) -> Void) async
        -> Attempt
    {
        while true {
            if let credential = call.destination.server?.credential, let failure = await prepare(credential, request) {
                return failure
            }
            let connection: HTTPClientConnection
            if !call.needsFreshConnection,
                let idle = request.worker.pool.acquireIdle(call.upstream, for: request.cancellation)
            {
                connection = idle
            } else {
                switch await dial(request, &call) {
                case .connected(let dialed): connection = dialed
                case .ended(let attempt): return attempt
                }
            }
            let wait = firstByteWait(
                request, call.destination.firstByte, queues: call.destination.queues, now: request.loop.now)
            let status: Int
            do throws(TransportError) {
                let remainder = try write(request, to: connection, &call)
                if request.hedge == nil, remainder == .nothing {
                    if !connection.stream.flushSoon() { try await connection.stream.flush() }
                    status = try await readHead(connection, stopAtContinue: false, wait)
                } else {
                    switch try await sendAndReadHead(request, remainder, connection, call.destination, wait, fields: fields)
                    {
                    case .status(let received): status = received
                    case .ended(let attempt): return attempt
                    }
                }
            } catch {
                guard let attempt = closeFailedConnection(connection, error, request, &call, wait) else { continue }
                return attempt
            }
            if let server = call.destination.server, status >= 400 || request.original != nil {
                switch await inspect(status, connection, server, request, &call, fields: fields) {
                case .relay: break
                case .retry: continue
                case .ended(let attempt): return attempt
                }
            }
            return await handleResponse(status, connection, request, &call, wait, fields: fields)
        }
    }

    private enum Dialed {
        case connected(HTTPClientConnection)
        case ended(Attempt)
    }

    @inline(never)
    private func dial(_ request: InferenceRequest, _ call: inout UpstreamCall) async -> Dialed {
        while true {
            do throws(TransportError) {
                return .connected(
                    try await request.worker.pool.acquire(
                        call.upstream, fresh: call.needsFreshConnection, for: request.cancellation,
                        deadline: request.deadline)
                )
            } catch {
                request.cancellation.attempts.0 = nil
                // The handshake was cut off or showed the wrong peer, which may be the relay node's fault.
                guard call.relaysLeft > 0, error.code == .handshakeCut || error.code == .tls, !request.isAbandoned else {
                    return .ended(
                        failed(error, site(of: call), request, isUnreached: error.code != .tls && error.code != .cancelled))
                }
                call.relaysLeft -= 1
                counters.staleRetries.increment()
            }
        }
    }

    /// Writes the request into the connection's output buffer, as far as it fits.
    @inline(never)
    func write(_ request: InferenceRequest, to connection: HTTPClientConnection, _ call: inout UpstreamCall)
        throws(TransportError)
        -> RequestWriter.Remainder
    {
        switch call.destination {
        case .server(let server, _):
            call.authorization = server.authorization
            RequestWriter.start(request, to: server, authorization: call.authorization, connection)
            return RequestWriter.finish(request, to: connection, call.destination, server.party, policies.headers)
        case .peer(let peer, let queues):
            try connection.stream.checkPeer(is: peer.node)
            RequestWriter.start(
                request, to: peer, queues: queues, identity: assertion(of: request, for: peer, over: connection.stream),
                connection)
            let party: HeaderForwarding.Party = peer.node.siteName == me.siteName ? .ownServer : .otherSite
            return RequestWriter.finish(request, to: connection, call.destination, party, policies.headers)
        }
    }

    private enum Head {
        case status(Int)
        /// The second attempt of a hedged request won, and has ended.
        case ended(Attempt)
    }

    /// Sends a hedged or large request, and reads the response head.
    @inline(never)
    private func sendAndReadHead(
        _ request: InferenceRequest, _ remainder: RequestWriter.Remainder, _ connection: HTTPClientConnection,
        _ destination: UpstreamCall.Destination, _ wait: FirstByteWait, fields: (any ResponseSink) -> Void
    ) async throws(TransportError) -> Head {
        try await RequestWriter.send(remainder, of: request, to: connection, destination)
        if let hedge = request.hedge {
            switch try await race(request, connection, wait, hedge) {
            case .first(let status): return .status(status)
            case .second(let flight): return .ended(await continueSecondAttempt(with: flight, request, fields: fields))
            }
        }
        let status = try await readHead(connection, stopAtContinue: remainder == .bodyAfterContinue, wait)
        guard remainder == .bodyAfterContinue, status == 100 else { return .status(status) }
        try await RequestWriter.send(.body, of: request, to: connection, destination)
        return .status(try await readHead(connection, stopAtContinue: false, wait))
    }

    /// Handles a response whose head has arrived: relays it, or returns why another candidate should be tried.
    @inline(__always)
    func handleResponse(
        _ status: Int, _ connection: HTTPClientConnection, _ request: InferenceRequest, _ call: inout UpstreamCall,
        _ wait: FirstByteWait, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        recordHead(status, connection, &call, wait)
        let site = site(of: call)
        if status >= 400, let early = await interceptError(status, connection, site: site) {
            request.worker.pool.release(connection, for: request.cancellation)
            return early
        }
        let attempt = await relay(
            TimedResponse(source: connection, clock: call.clock, inFlight: request.inFlight),
            request, site: site, server: call.destination.server, wait: wait, fields: fields)
        release(connection, after: attempt, request, call.destination)
        return attempt
    }

    @inline(never)
    private func recordHead(
        _ status: Int, _ connection: HTTPClientConnection, _ call: inout UpstreamCall, _ wait: borrowing FirstByteWait
    ) {
        let now = connection.stream.now
        if case .peer(let peer, _) = call.destination, applyLoadReport(connection, peer.load, now: now) {
            call.isLoadReported = status < 300
        }
        if status == 200 { wait.recordNonStreamedResponse(now: now) }
        // A stream may last for minutes, so free the request's send buffer.
        if connection.isEventStream { connection.stream.output.shrinkToFit() }
    }

    @inline(never)
    private func release(
        _ connection: HTTPClientConnection, after attempt: Attempt, _ request: InferenceRequest,
        _ destination: UpstreamCall.Destination
    ) {
        guard case .answered = attempt else {
            request.cancellation.attempts.0 = nil
            return connection.stream.close()
        }
        if case .peer(let peer, _) = destination { peer.load.succeeded(now: request.loop.now) }
        request.worker.pool.release(connection, for: request.cancellation)
    }

    @inline(never)
    func site(of call: borrowing UpstreamCall) -> String {
        if case .peer(let peer, _) = call.destination { peer.node.siteName } else { me.site }
    }

    /// Relays a response to the client, translated to the dialect of the client's route.
    @inline(__always)
    func relay(
        _ source: some ResponseSource, _ request: InferenceRequest, site: String,
        server: InferenceServer?, wait: FirstByteWait?, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        request.inFlight.tap.begin()
        let delivered = request.partialResponse?.tokensDelivered ?? 0
        let relay = Relay(request: request, source: source, site: site, router: self, server: server, wait: wait)
        let isUnchanged = source.status < 400 && request.upstreamForm.rewriters.isEmpty
        let attempt = isUnchanged ? await relay.run(decorate: fields) : await relay.runRewritten(decorate: fields)
        if let partial = request.partialResponse { request.inFlight.tap.textEvents = partial.tokensDelivered - delivered }
        if source.status < 300 { recordPart(in: request, attempt) }
        return attempt
    }

    @inline(__always)
    func readHead(
        _ connection: HTTPClientConnection, stopAtContinue: Bool, _ wait: FirstByteWait
    ) async throws(TransportError) -> Int {
        do throws(TransportError) {
            return try await connection.readHead(stopAtContinue: stopAtContinue, deadline: wait.deadline)
        } catch {
            if shouldGiveUp(error, wait, now: connection.stream.now) { throw error }
            return try await connection.readHead(stopAtContinue: stopAtContinue, deadline: wait.finalDeadline)
        }
    }
}

/// Writes a request to an upstream. The head is rebuilt from the parsed headers, and the body is sent in slices with the model name replaced.
enum RequestWriter {
    /// Larger bodies are sent to a peer only after its `100 Continue`.
    static let expectAbove = 65_536

    /// What is left to send after the output buffer.
    enum Remainder {
        case nothing, body
        /// The body, once the peer has answered `100 Continue`.
        case bodyAfterContinue
    }

    /// Begins the head of a request to an inference server.
    static func start(
        _ request: InferenceRequest, to server: InferenceServer, authorization: String?, _ connection: HTTPClientConnection
    ) {
        if server.basePath.isEmpty {
            connection.startRequest("POST", request.route.path)
        } else {
            connection.startRequest("POST", server.basePath + request.route.path.description)
        }
        if let authorization { connection.field("Authorization", authorization) }
        request.id.withBytes { connection.field("X-Request-Id", $0) }
    }

    /// Begins the head of a request to a node's mesh port.
    ///
    /// - Parameter identity: our signed assertion of the user's identity.
    static func start(
        _ request: InferenceRequest, to peer: Candidate, queues: Bool, identity: [UInt8]?, _ connection: HTTPClientConnection
    ) {
        connection.startRequest("POST", request.route.path)
        request.id.withBytes { connection.field("Meshnode-Request-Id", $0) }
        connection.field("Meshnode-Model", peer.variant.id)
        connection.field("Meshnode-User", request.user)
        PeerFields.write(request, queues: queues, to: connection)
        identity?.withUnsafeBytes { connection.field("Meshnode-Identity", $0) }
        let classes = request.needs.data.classes
        if !classes.isEmpty { connection.field("Meshnode-Data-Class", classes.joined(separator: ", ")) }
    }

    /// Ends the head, and copies a small body behind it.
    static func finish(
        _ request: InferenceRequest, to connection: HTTPClientConnection, _ destination: UpstreamCall.Destination,
        _ receiver: HeaderForwarding.Party, _ headers: HeaderForwarding
    ) -> Remainder {
        let (body, name, changes) = (request.bodyBytes, request.upstreamForm.modelRange, request.changes)
        let model = destination.model
        let length = changes.reduce(body.count - name.count + model.utf8.count) { $0 + $1.growth }
        copyFields(of: request.inFlight.client, to: connection, request.trace, headers, receiver)
        connection.field("Content-Length", length)
        let expectsContinue = destination.server == nil && length > expectAbove
        if expectsContinue { connection.field("Expect", "100-continue") }
        connection.endFields()
        guard !expectsContinue else { return .bodyAfterContinue }
        guard body.count <= expectAbove else { return .body }
        var at = 0
        func copy(before range: Range<Int>) {
            connection.stream.output.append(UnsafeRawBufferPointer(rebasing: body[at..<range.lowerBound]))
            at = range.upperBound
        }
        if changes.isEmpty {
            copy(before: name)
            connection.stream.output.append(model)
        } else {
            for splice in changes.with(BodySplice(name, Array(model.utf8))) {
                copy(before: splice.range)
                connection.stream.output.append(splice.bytes)
            }
        }
        copy(before: body.count..<body.count)
        return .nothing
    }

    /// Sends the output buffer and, unless it must wait for `100 Continue`, a body that is not in it.
    static func send(
        _ remainder: Remainder, of request: InferenceRequest, to connection: HTTPClientConnection,
        _ destination: UpstreamCall.Destination
    ) async throws(TransportError) {
        guard remainder == .body else { return try await connection.stream.flush() }
        let splices = request.changes.with(BodySplice(request.upstreamForm.modelRange, Array(destination.model.utf8)))
        try await send(request.bodyBytes, with: splices, to: connection)
    }

    private static func send(
        _ body: UnsafeRawBufferPointer, with splices: [BodySplice], to connection: HTTPClientConnection
    ) async throws(TransportError) {
        var at = 0
        for splice in splices {
            try await put(UnsafeRawBufferPointer(rebasing: body[at..<splice.range.lowerBound]), connection)
            connection.stream.output.append(splice.bytes)
            at = splice.range.upperBound
        }
        try await put(UnsafeRawBufferPointer(rebasing: body[at...]), connection)
        try await connection.stream.flush()
    }

    private static func put(_ slice: UnsafeRawBufferPointer, _ connection: HTTPClientConnection) async throws(TransportError)
    {
        if slice.count <= expectAbove {
            connection.stream.output.append(slice)
        } else {
            try await connection.stream.flush(then: slice)
        }
    }

    /// Copies the client headers that concern the receiver. Never copies the token, cookies or node-to-node headers.
    @inline(never)
    private static func copyFields(
        of client: RequestBytes, to connection: HTTPClientConnection, _ trace: RequestTrace?, _ headers: HeaderForwarding,
        _ receiver: HeaderForwarding.Party
    ) {
        let bytes = client.bytes
        for field in client.head.fields {
            switch field.name {
            case .traceparent where trace != nil: continue
            case .contentType, .accept, .userAgent, .traceparent, .other:
                let name = UnsafeRawBufferPointer(rebasing: bytes[field.nameRange])
                if field.name == .other,
                    !headers.passes(name, to: receiver) || client.head.isHopByHop(field, in: bytes)
                {
                    continue
                }
                if trace?.isNew == true, equalsFolded(name, "tracestate") { continue }
                connection.field(name: name, value: UnsafeRawBufferPointer(rebasing: bytes[field.valueRange]))
            default: continue
            }
        }
        trace?.context.withValue { connection.field("traceparent", $0) }
    }
}

extension HTTPClientConnection {
    fileprivate func startRequest(_ method: StaticString, _ path: StaticString) {
        startRequest(method, UnsafeRawBufferPointer(start: path.utf8Start, count: path.utf8CodeUnitCount))
    }

    func field(_ name: StaticString, _ value: ShortText) { value.withBytes { field(name, $0) } }
}

extension InferenceRequest {
    /// Adapts the request to what the model's server accepts, until `restoreUpstreamForm`.
    @inline(never)
    func adapt(to model: LocalModel) throws(RoutingFailure) {
        self.model = model
        if route.isTranslated {
            try translate(for: model)
        } else if route == .chat, model.refused.contains(.messageOrder) {
            orderMessages()
        }
    }

    @inline(never)
    func restoreUpstreamForm() {
        model = nil
        guard let original else { return }
        upstreamForm = original.upstreamForm
        usageSplice = original.usageSplice
        self.original = nil
    }
}
