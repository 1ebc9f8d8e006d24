import APITypes
import Dispatching
import Gossip
import LocalModels
import Selection
import Transport

/// Makes one attempt at one place: sends a request to a server or to another node, and relays the response.
final class Forwarder: Sendable {
    let state: MeshState
    let timer: FirstByteTimer
    let judge: AttemptJudge
    let crashes: CrashTracker
    let waiting: WaitingRequests
    private let recorder: RequestRecorder
    private let peers: PeerClient
    private let headers: HeaderForwarding
    /// Keeps the IDs of API keys from other nodes, which get a digest instead.
    let cacheSecret: [UInt8]

    init(
        state: MeshState, timer: FirstByteTimer, judge: AttemptJudge, crashes: CrashTracker, recorder: RequestRecorder,
        peers: PeerClient, headers: HeaderForwarding, waiting: WaitingRequests, cacheSecret: [UInt8]
    ) {
        self.waiting = waiting
        self.state = state
        self.timer = timer
        self.judge = judge
        self.crashes = crashes
        self.recorder = recorder
        self.peers = peers
        self.headers = headers
        self.cacheSecret = cacheSecret
    }

    /// Sends a request to another node's mesh port.
    @inline(never)
    func send(
        _ request: InferenceRequest, to upstream: Upstream, _ candidate: Candidate,
        queues: Bool, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        request.inFlight.setTarget(to: candidate.node)
        let hadRoom = upstream.link.isFar && candidate.load.sample().free > 0
        candidate.load.recordStart(now: request.loop.now)
        if queues { request.didQueue() } else { request.earlyHead?.expectsSlot(at: candidate.load) }
        var call = UpstreamCall(to: upstream, .peer(candidate, queues: queues))
        request.trackPrompt(in: candidate.load.cache)
        // Bulk waits at that node, and so holds up no other prompt.
        if let tokens = request.inFlight.prompt?.newTokens, request.lane == .light {
            candidate.load.addPrompt(newTokens: tokens)
        }
        defer {
            request.inFlight.isQueued = false
            waiting.end(request)
            request.inFlight.endPrompt()
            candidate.load.ended(reported: call.isLoadReported)
        }
        if upstream.link.isFar {
            upstream.link.recordUse(now: request.loop.now)
            if candidate.isOwn {
                request.attempt.sendsAtOnce = !queues && request.needs.data.isCacheable && hadRoom
                request.attempt.transfer = await cachedTransfer(of: request, to: candidate)
            }
        }
        return await attempt(request, &call, fields: fields)
    }

    /// Sends the request on one connection, and again if a pooled connection turns out to be closed or the request was adapted to its server.
    @inline(never)
    func attempt(_ request: InferenceRequest, _ call: inout UpstreamCall, fields: (any ResponseSink) -> Void) async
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
            let wait = timer.beginWait(
                request, call.destination.firstByte, queues: call.destination.queues, now: request.loop.now)
            let status: Int
            do throws(TransportError) {
                let remainder = try write(request, to: connection, &call)
                if remainder != .bodyAfterContinue { request.didStart() }
                if request.attempt.hedge == nil, remainder == .nothing {
                    if !connection.stream.flushSoon() { try await connection.stream.flush() }
                    status = try await readHead(connection, stopAtContinue: false, wait, of: request)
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
            waiting.end(request)
            if let transfer = request.attempt.transfer, await isMiss(transfer, status, connection, request) { continue }
            if status >= 400, let server = call.destination.server {
                switch await handleAccessError(status, connection, server, request, &call, fields: fields) {
                case .relay: break
                case .retry: continue
                case .ended(let attempt):
                    if attempt.isAdapted { continue }
                    return attempt
                }
            }
            let attempt = await handleResponse(status, connection, request, &call, wait, fields: fields)
            guard attempt.isAdapted else { return attempt }
        }
    }

    private enum Dialed {
        case connected(HTTPClientConnection)
        case ended(Attempt)
    }

    @inline(never)
    private func dial(_ request: InferenceRequest, _ call: inout UpstreamCall) async -> Dialed {
        let isToPeer = call.destination.server == nil
        // Where another site could answer, a handshake gets as long as a request's acknowledgment. One that queues has no better site.
        let isImpatient = request.attempt.hasAlternative && isToPeer && !call.destination.queues
        let deadline = min(request.deadline, isImpatient ? request.loop.now &+ Acknowledgment.nanoseconds : .max)
        if isToPeer { waiting.begin(request, at: .connection) }
        defer { waiting.end(request) }
        while true {
            do throws(TransportError) {
                return .connected(
                    try await request.worker.pool.acquire(
                        call.upstream, fresh: call.needsFreshConnection, for: request.cancellation, deadline: deadline))
            } catch {
                request.cancellation.attempts.0 = nil
                if error.code == .congested {
                    request.attempt.wasCongested = true
                    return .ended(request.loop.now < request.deadline ? .refused(retryAfterSeconds: 1) : .failed(.deadline))
                }
                // The handshake was cut off or showed the wrong peer, which may be the relay node's fault.
                guard call.relaysLeft > 0, error.code == .handshakeCut || error.code == .tls, !request.isAbandoned else {
                    // A server that refuses the connection for a second try may have died of the first.
                    let isUnreached = error.code != .tls && error.code != .cancelled && !call.wasSentToServer
                    return .ended(failed(error, call, request, isUnreached: isUnreached))
                }
                call.relaysLeft -= 1
                state.counters.staleRetries.increment()
            }
        }
    }

    /// Writes the request into the connection's output buffer, as far as it fits.
    @inline(never)
    func write(_ request: InferenceRequest, to connection: HTTPClientConnection, _ call: inout UpstreamCall)
        throws(TransportError)
        -> RequestWriter.Remainder
    {
        // An idle connection may have been forgotten by a firewall. Otherwise there is no better way than to wait.
        if request.attempt.hasAlternative || connection.isReused { connection.expect(call.destination.acknowledgment) }
        switch call.destination {
        case .server(let server, _):
            call.authorization = server.authorization
            call.wasSentToServer = true
            RequestWriter.start(request, to: server, authorization: call.authorization, connection)
            // A task's server trusts a header that names the user, so it gets only those that are known to be harmless.
            let party = request.route == .tasks ? .otherSite : server.party
            return RequestWriter.finish(request, to: connection, call.destination, party, headers, fixed: server.headers)
        case .peer(let peer, let queues):
            try connection.stream.checkPeer(is: peer.node)
            RequestWriter.start(
                request, to: peer, queues: queues,
                identity: peers.assertion(of: request, for: peer, over: connection.stream), connection)
            if peer.isReplica, peer.variant.policy == "local" {
                for (name, value) in peers.replicaFields(for: peer.node, over: connection.stream) {
                    connection.field(name, value)
                }
            }
            let party: HeaderForwarding.Party = peer.node.siteName == state.me.siteName ? .ownServer : .otherSite
            return RequestWriter.finish(request, to: connection, call.destination, party, headers)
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
        if let hedge = request.attempt.hedge {
            switch try await race(request, connection, wait, hedge) {
            case .first(let status): return .status(status)
            case .second(let flight): return .ended(await continueSecondAttempt(with: flight, request, fields: fields))
            }
        }
        let isHeldBack = remainder == .bodyAfterContinue
        if isHeldBack, destination.queues { waiting.begin(request, at: .peer(hasBody: false)) }
        let status = try await readHead(connection, stopAtContinue: isHeldBack, wait, of: request)
        guard isHeldBack, status == 100 else { return .status(status) }
        guard await waiting.leave(request) else { throw request.cancellation.reason ?? .cancelled }
        request.didStart()
        try await RequestWriter.send(.body, of: request, to: connection, destination)
        return .status(try await readHead(connection, stopAtContinue: false, wait, of: request))
    }

    /// Handles a response whose head has arrived: relays it, or returns why another candidate should be tried.
    @inline(__always)
    func handleResponse(
        _ status: Int, _ connection: HTTPClientConnection, _ request: InferenceRequest, _ call: inout UpstreamCall,
        _ wait: FirstByteWait, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        recordHead(status, connection, &call, wait)
        let site = site(of: call)
        if status >= 400, let refusal = await refusalByPeer(status, connection, request, call, site: site) {
            request.worker.pool.release(connection, for: request.cancellation)
            return refusal
        }
        request.inFlight.isQueued = false
        request.earlyHead?.didGetSlot()
        request.inFlight.tap.begin(
            isEventStream: connection.isEventStream, publicName: call.destination.publicName,
            hidesCache: request.hidesCacheEvidence && call.destination.server != nil)
        if request.route == .tasks { request.inFlight.tap.ignoreContent(mayBeJSON: connection.declaresJSON) }
        if request.route.makesVectors { observeDescription(of: connection, request) }
        let attempt = await relay(
            TimedResponse(source: connection, clock: call.clock, inFlight: request.inFlight, prompt: call.prompt),
            request, site: site, server: call.destination.server, wait: wait, fields: fields)
        release(connection, after: attempt, status: status, request, call.destination)
        return attempt
    }

    /// vLLM describes vectors that it sends as bytes in a header, which has their usage too.
    @inline(never)
    private func observeDescription(of connection: HTTPClientConnection, _ request: InferenceRequest) {
        guard let range = connection.head.first(named: "metadata", in: connection.headBytes) else { return }
        request.inFlight.tap.observe(description: UnsafeRawBufferPointer(rebasing: connection.headBytes[range]))
    }

    @inline(never)
    private func recordHead(
        _ status: Int, _ connection: HTTPClientConnection, _ call: inout UpstreamCall, _ wait: borrowing FirstByteWait
    ) {
        let now = connection.stream.now
        switch call.destination {
        case .peer(let peer, _): if applyLoadReport(connection, peer.load, now: now) { call.isLoadReported = status < 300 }
        case .server(let server, _):
            server.didRespond()
            if status == 200, server.accountRefusal != nil { server.accountRefusal = nil }
        }
        if status == 200 { wait.recordNonStreamedResponse(now: now) }
        // A stream may last for minutes, so free the request's send buffer.
        if connection.isEventStream { connection.stream.output.shrinkToFit() }
    }

    @inline(never)
    private func release(
        _ connection: HTTPClientConnection, after attempt: Attempt, status: Int, _ request: InferenceRequest,
        _ destination: UpstreamCall.Destination
    ) {
        if case .answered = attempt {
            if case .peer(let peer, _) = destination { peer.load.succeeded(now: request.loop.now) }
        } else if status < 400 {
            request.cancellation.attempts.0 = nil
            return connection.stream.close()
        }
        request.worker.pool.release(connection, for: request.cancellation)
    }

    @inline(never)
    func site(of call: borrowing UpstreamCall) -> String {
        if case .peer(let peer, _) = call.destination { peer.node.siteName } else { state.me.site }
    }

    /// Relays a response to the client, translated to the dialect of the client's route.
    @inline(__always)
    func relay(
        _ source: some ResponseSource, _ request: InferenceRequest, site: String,
        server: InferenceServer?, wait: FirstByteWait?, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        let delivered = request.partialResponse?.tokensDelivered ?? 0
        let relay = Relay(request: request, source: source, site: site, forwarder: self, server: server, wait: wait)
        guard source.status < 400 else { return await relay.relayError(fields) }
        if !source.isEventStream, request.inFlight.prompt != nil {
            request.inFlight.prompt?.wasRead = true
            // The load report in the head must not count this prompt.
            if request.inFlight.peer != nil { request.inFlight.didGetFirstToken() }
        }
        if let adaptation = request.attempt.adaptation { request.attempt.model?.refused.learn(adaptation.trial) }
        let isUnchanged = request.attempt.form.rewriters.isEmpty
        let attempt = isUnchanged ? await relay.run(decorate: fields) : await relay.runRewritten(decorate: fields)
        if let partial = request.partialResponse { request.inFlight.tap.textEvents = partial.tokensDelivered - delivered }
        request.inFlight.tap.didSend()
        if source.status < 300 { recorder.recordPart(in: request, attempt) }
        return attempt
    }

    @inline(__always)
    func readHead(
        _ connection: HTTPClientConnection, stopAtContinue: Bool, _ wait: FirstByteWait, of request: InferenceRequest
    ) async throws(TransportError) -> Int {
        var deadline = wait.deadline
        while true {
            do throws(TransportError) {
                let status = try await connection.readHead(stopAtContinue: true, deadline: deadline)
                guard status < 200 else { return status }
                switch HTTPExchange.Notice(rawValue: status) {
                case .crashed: deadline = max(deadline, timer.deadlineAfterCrash(wait, of: request))
                case .waiting:
                    // Otherwise a node could put off the timeout again and again.
                    guard request.attempt.model == nil, !request.attempt.isAdmitted else { continue }
                    waiting.begin(request, at: .peer(hasBody: !stopAtContinue))
                case nil:
                    // A node says `100 Continue` once a request has its slot.
                    request.didGetSlotAtPeer()
                    if stopAtContinue { return status }
                    waiting.end(request)
                    request.didStart()
                }
            } catch { deadline = try timer.extend(wait, of: request, after: error) }
        }
    }
}
