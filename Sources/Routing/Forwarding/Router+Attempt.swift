import Base
import CLinux
import Gossip
import Transport

extension Router {
    /// Runs a request on a local server once a slot is free.
    ///
    /// - Parameter queues: whether to queue for a slot. Otherwise a full gate rejects the request.
    func runLocally(
        _ request: InferenceRequest, _ model: LocalModel, queues: Bool,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        let since = request.loop.now
        let refused =
            enterNow(model, request, queues: queues) ? nil : await queue(request, at: model, queues, from: me.siteName)
        request.trace?.queued(since: since, now: request.loop.now)
        if let refused { return refused }
        return await run(request, model, Slot(of: request.hasSlot ? model.gate : nil), queues: queues, fields: fields)
    }

    /// Admits a request if it need not wait. If it then holds a slot (`hasSlot`), wrap that in a `Slot` immediately so that it is released.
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
            case .clientGone: return lost(inFlight)
            }
        }
    }

    /// Runs a request that holds its slot.
    ///
    /// - Parameter queues: whether the request was allowed to queue for it.
    func run(
        _ request: InferenceRequest, _ model: LocalModel, _ slot: consuming Slot, queues: Bool,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        request.parameters = parameters(of: request)
        request.yields = request.priority == .batch && !queues
        request.trace?.runs(now: request.loop.now)
        let attempt = await serve(request, model, slot, fields: fields)
        recordRun(of: request, by: model)
        request.trace?.recorder?.ran(request, by: model, attempt)
        return attempt
    }

    private func serve(
        _ request: InferenceRequest, _ model: LocalModel, _ slot: consuming Slot,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        defer { request.restoreWording() }
        do throws(RoutingFailure) { try request.adapt(to: model) } catch { return .failed(error) }
        guard !request.hasSlot, request.original != nil else { return await ask(model, slot, request, fields: fields) }
        // The server has no route to count tokens, so it has to start a generation, which needs a slot.
        guard model.gate.tryEnter(request.priority, rejectWhenFull: false) else {
            return await answerEstimate(request, fields: fields)
        }
        return await ask(model, Slot(of: model.gate), request, fields: fields)
    }

    /// Responds with an estimated token count when the server is busy and could count only by generating.
    @inline(never)
    private func answerEstimate(_ request: InferenceRequest, fields: (any ResponseSink) -> Void) async -> Attempt {
        await request.sink.respond(
            status: 200, contentType: "application/json", body: #"{"input_tokens":\#(request.needs.promptTokens)}"#,
            fields: fields)
        return request.isAbandoned ? .clientGone : .answered
    }

    private func ask(
        _ model: LocalModel, _ slot: consuming Slot, _ request: InferenceRequest, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        switch model.backend {
        case .server(let server):
            request.inFlight.runs(with: slot)
            let yielding = BatchPreemption.of(request, at: model.gate)
            var reported = false
            let attempt = await attempt(
                request, server.upstream, .server(server, model: model.upstreamModel), site: me.site, peer: nil,
                load: nil, time: model.gate.load.firstByte, queues: false, reported: &reported,
                clock: clock(request, model), fields: fields)
            request.inFlight.releaseSlot()
            return yielding?.end(attempt) ?? attempt
        case .globus(let backend): return await runTask(request, model, backend, slot, fields: fields)
        }
    }

    /// Measures the time to first token and the generation speed of a stream. A non-streamed response reveals neither.
    @inline(never)
    private func clock(_ request: InferenceRequest, _ model: LocalModel) -> FirstTokenClock? {
        guard request.isStream else { return nil }
        return FirstTokenClock(
            gate: model.gate, began: request.loop.now, promptTokens: request.needs.promptTokens)
    }

    /// Sends a request to another node's mesh port.
    @inline(never)
    func send(
        _ request: InferenceRequest, model: String, to upstream: Upstream, _ candidate: Candidate,
        queues: Bool, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        request.inFlight.goes(to: candidate.node)
        candidate.load.began(now: request.loop.now)
        var reported = false
        defer { candidate.load.ended(reported: reported) }
        return await attempt(
            request, upstream,
            .peer(model: model, isOwnSite: isOwnSite(candidate), queues: queues, identity: nil),
            site: candidate.node.siteName, peer: candidate, load: candidate.load, time: candidate.load.firstByte,
            queues: queues, reported: &reported,
            fields: fields)
    }

    func isOwnSite(_ candidate: Candidate) -> Bool { candidate.node.siteName == me.siteName }

    /// Sends the request on one connection, and retries on a fresh one if a pooled connection turns out to be closed.
    @inline(never)
    private func attempt(
        _ request: InferenceRequest, _ upstream: Upstream, _ destination: RequestWriter.Destination,
        site: String, peer: Candidate?, load: LiveLoad?, time: FirstByteTime, queues: Bool, reported: inout Bool,
        clock: FirstTokenClock? = nil,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        let worker = request.worker
        var fresh = false
        var repeated = false
        // A relay node may fail while the site behind it is up, so a request without a response is retried over another relay.
        var carriersLeft = upstream.isRelayed ? 2 : 0
        let own: InferenceServer? = if case .server(let server, _) = destination { server } else { nil }
        while true {
            if let credential = own?.credential, let failure = await prepare(credential, request) { return failure }
            let connection: HTTPClientConnection
            do throws(TransportError) {
                connection = try await worker.pool.acquire(
                    upstream, fresh: fresh, for: request.cancellation, deadline: request.deadline)
            } catch {
                request.cancellation.attempts.0 = nil
                // The handshake was cut off or showed the wrong peer, which may be the relay node's fault.
                if carriersLeft > 0, error.code == .handshakeCut || error.code == .tls, !request.isAbandoned {
                    carriersLeft -= 1
                    counters.staleRetries.increment()
                    continue
                }
                return failed(error, site, request, isUnreached: error.code != .tls && error.code != .cancelled)
            }
            let wait = firstByteWait(request, time, queues: queues, now: worker.loop.now)
            do throws(TransportError) {
                var destination = destination
                if let peer {
                    try checkPeer(connection.stream, is: peer.node)
                    destination.say(assertion(of: request, for: peer, over: connection.stream))
                }
                let shown = own?.authorization
                let status: Int
                if let hedge = request.hedge {
                    switch try await race(request, connection, destination, wait, hedge) {
                    case .first(let came): status = came
                    case .second(let flight): return await goOn(with: flight, request, fields: fields)
                    }
                } else {
                    status = try await sendAndReadHead(request, connection, destination, wait)
                }
                if let own, status >= 400 {
                    let answer = await settle(
                        status, connection, own, request, shown: shown, mayRepeat: !repeated,
                        fields: fields)
                    if case .passOn = answer {} else { worker.pool.release(connection, for: request.cancellation) }
                    switch answer {
                    case .passOn: break
                    case .again:
                        repeated = true
                        continue
                    case .settled(let attempt): return attempt
                    }
                } else if own != nil, let trial = request.original?.trial, !trial.isEmpty {
                    request.model?.refused.learn(trial)
                }
                return await take(
                    status, connection, request, site: site, own: own, load: load, reported: &reported,
                    clock: clock, wait: wait, fields: fields)
            } catch {
                request.cancellation.attempts.0 = nil
                connection.stream.close()
                let isStale = connection.isReused && !fresh
                if isStale || carriersLeft > 0, !connection.sawFirstByte, !request.isAbandoned,
                    error.code == .endOfStream || error.code == .connectionLost
                {
                    if !isStale { carriersLeft -= 1 }
                    fresh = true
                    counters.staleRetries.increment()
                    continue
                }
                if error.code == .timedOut, !request.isAbandoned, worker.loop.now < request.deadline {
                    return .failed(givenUp(wait, site: site, now: worker.loop.now))
                }
                return failed(error, site, request)
            }
        }
    }

    /// Handles a response whose head has arrived: relays it, or returns why another candidate should be tried.
    func take(
        _ status: Int, _ connection: HTTPClientConnection, _ request: InferenceRequest, site: String,
        own: InferenceServer?, load: LiveLoad?, reported: inout Bool, clock: FirstTokenClock?, wait: FirstByteWait,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        let worker = request.worker
        if let load, note(connection, load, now: worker.loop.now) { reported = status < 300 }
        if status >= 400, let early = await interceptError(status, connection, site: site) {
            worker.pool.release(connection, for: request.cancellation)
            return early
        }
        if status == 200 { wait.recordWholeResponse(now: worker.loop.now) }
        // A stream may last for minutes, so free the request's send buffer.
        if connection.isEventStream { connection.stream.output.shrinkToFit() }
        let attempt = await relay(
            TimedResponse(source: connection, loop: worker.loop, clock: clock, inFlight: request.inFlight),
            request, site: site, own: own, wait: wait, fields: fields)
        if case .answered = attempt {
            load?.succeeded(now: worker.loop.now)
            worker.pool.release(connection, for: request.cancellation)
        } else {
            request.cancellation.attempts.0 = nil
            connection.stream.close()
        }
        return attempt
    }

    /// Relays a response to the client, translated to the dialect of the client's route.
    func relay(
        _ source: some ResponseSource, _ request: InferenceRequest, site: String,
        own: InferenceServer?, wait: FirstByteWait?, fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        func run(_ source: some ResponseSource) async -> Attempt {
            await Relay(request: request, source: source, site: site, router: self, server: own, wait: wait).run(
                decorate: fields)
        }
        request.inFlight.notes.begin()
        let delivered = request.answer?.tokensDelivered ?? 0
        let rewriters = source.status >= 400 ? [ErrorRewriter(request.dialect)] : request.wording.rewriters
        let attempt = rewriters.isEmpty ? await run(source) : await run(RewrittenResponse(source, rewriters))
        if let answer = request.answer { request.inFlight.notes.pieces = answer.tokensDelivered - delivered }
        if source.status < 300 { recordPart(in: request, attempt) }
        return attempt
    }

    @inline(never)
    func failed(
        _ error: TransportError, _ site: String, _ request: InferenceRequest, isUnreached: Bool = false
    ) -> Attempt {
        if request.isAbandoned { return .clientGone }
        if let failure = ended(error, request.inFlight, site: site) { return .failed(failure) }
        var failure = RoutingFailure(.unreachable, status: 502, "site \(site) could not be reached: \(error.message)")
        failure.isUnreached = isUnreached
        return .failed(failure)
    }

    /// Sends the request and reads the response head.
    private func sendAndReadHead(
        _ request: InferenceRequest, _ connection: HTTPClientConnection,
        _ destination: RequestWriter.Destination, _ wait: FirstByteWait
    ) async throws(TransportError) -> Int {
        let waits = try await RequestWriter.send(
            request, to: connection, destination, policies.headers)
        var status = try await readHead(connection, stopAtContinue: waits, wait)
        if waits, status == 100, case .peer(let model, _, _, _) = destination {
            try await RequestWriter.sendBody(request, to: connection, model: model)
            status = try await readHead(connection, stopAtContinue: false, wait)
        }
        return status
    }

    func readHead(
        _ connection: HTTPClientConnection, stopAtContinue: Bool, _ wait: FirstByteWait
    ) async throws(TransportError) -> Int {
        do throws(TransportError) {
            return try await connection.readHead(stopAtContinue: stopAtContinue, deadline: wait.deadline)
        } catch {
            if shouldGiveUp(error, wait, now: connection.stream.now) { throw error }
            return try await connection.readHead(stopAtContinue: stopAtContinue, deadline: wait.last)
        }
    }

    /// Checks that the peer's certificate is that of the expected node.
    @inline(never)
    func checkPeer(_ stream: Stream, is expected: NodeID) throws(TransportError) {
        guard let found = stream.peerIdentity as? NodeID, found == expected else {
            throw TransportError(.tls, "another node answers where \(expected) was expected")
        }
    }

    /// Applies the load report in a peer's response. Returns false if there is none.
    @inline(never)
    func note(_ connection: HTTPClientConnection, _ load: LiveLoad, now: UInt64) -> Bool {
        guard let range = connection.head.first(named: "meshnode-load", in: connection.headBytes),
            let report = LoadReport(UnsafeRawBufferPointer(rebasing: connection.headBytes[range]))
        else { return false }
        load.update(slots: report.slots, running: report.running, waiting: report.waiting, now: now)
        return true
    }

    /// Intercepts responses that are not passed to the client yet: rejections, and failures that another site may recover from.
    @inline(never)
    private func interceptError(_ status: Int, _ connection: HTTPClientConnection, site: String) async -> Attempt? {
        if status == 503, let why = connection.head.first(named: "meshnode-refused", in: connection.headBytes) {
            let reason = UnsafeRawBufferPointer(rebasing: connection.headBytes[why])
            if equalsFolded(reason, MeshPort.overQuota) { return .failed(await overQuota(connection, site: site)) }
            let isStale = equalsFolded(reason, "not_running")
            let seconds = retryAfterSeconds(connection)
            await discard(connection)
            return isStale
                ? .failed(.stale("site \(site) does not run the model any more")) : .refused(retryAfterSeconds: seconds)
        }
        if status == 401 || status == 403,
            let why = connection.head.first(named: "meshnode-refused", in: connection.headBytes)
        {
            return .failed(await forbidden(connection, why, site: site))
        }
        guard status >= 500 || status == 429 else { return nil }
        let contentType = connection.head.first(.contentType).map {
            String(decoding: connection.headBytes[$0], as: UTF8.self)
        }
        let seconds = status == 429 || status == 503 ? retryAfterSeconds(connection) : nil
        let body = await discard(connection)
        return .failed(
            RoutingFailure(
                status: status, contentType: contentType ?? "application/json", body: body, retryAfterSeconds: seconds,
                site: site))
    }

    /// The `Retry-After` of a full upstream, clamped to 1...`most` seconds. Defaults to 5.
    func retryAfterSeconds(_ connection: HTTPClientConnection, most: Int = 3600) -> Int {
        guard let range = connection.head.first(.retryAfter),
            let seconds = Int(String(decoding: connection.headBytes[range].prefix(16), as: UTF8.self))
        else { return 5 }
        return min(max(seconds, 1), most)
    }

    /// Reads the rest of a response, up to 64 KiB.
    @discardableResult
    func discard(_ connection: HTTPClientConnection) async -> [UInt8] {
        var body: [UInt8] = []
        do throws(TransportError) {
            let deadline = connection.stream.now &+ 5_000_000_000
            while body.count < 65_536, let part = try await connection.nextBodyPart(deadline: deadline) {
                body.append(contentsOf: part)
            }
        } catch {}
        return body
    }
}

/// A model's load at the time of a response (`slots=4; running=3; waiting=0`), sent over the authenticated link.
struct LoadReport: Equatable {
    var slots: Int
    var running: Int
    var waiting: Int

    init(slots: Int, running: Int, waiting: Int) {
        self.slots = slots
        self.running = running
        self.waiting = waiting
    }

    /// Returns nil unless the text has exactly this format, with numbers below one million.
    init?(_ bytes: UnsafeRawBufferPointer) {
        var values = (0, 0, 0)
        var position = 0
        func number(after name: StaticString) -> Int? {
            guard bytes.count - position > name.utf8CodeUnitCount else { return nil }
            for index in 0..<name.utf8CodeUnitCount where bytes[position + index] != name.utf8Start[index] { return nil }
            position += name.utf8CodeUnitCount
            var value = 0
            let start = position
            while position < bytes.count, bytes[position] >= 48, bytes[position] <= 57, position - start < 6 {
                value = value * 10 + Int(bytes[position] - 48)
                position += 1
            }
            return position > start ? value : nil
        }
        guard let slots = number(after: "slots="), let running = number(after: "; running="),
            let waiting = number(after: "; waiting="), position == bytes.count
        else { return nil }
        values = (slots, running, waiting)
        self.init(slots: values.0, running: values.1, waiting: values.2)
    }

    var text: ShortText {
        var text = ShortText()
        text.append("slots=")
        text.append(slots)
        text.append("; running=")
        text.append(running)
        text.append("; waiting=")
        text.append(waiting)
        return text
    }
}

extension Router {
    /// How to handle an error response from a local server.
    enum LocalErrorAction {
        /// Relay it to the client unchanged.
        case passOn
        /// The server rejected the token. Retry with the renewed one.
        case again
        case settled(Attempt)
    }

    /// Obtains a token for a server that requires one.
    @inline(never)
    func prepare(_ credential: Credential, _ request: InferenceRequest) async -> Attempt? {
        await credential.prepare()
        if request.isAbandoned { return .clientGone }
        guard credential.authorization == nil else { return nil }
        return .failed(
            RoutingFailure(.unreachable, status: 502, "site \(me.site) has no token for its server just now"))
    }

    /// Inspects a local server's error before any of it is sent to the client.
    ///
    /// - Parameters:
    ///   - shown: the `Authorization` value that was sent.
    ///   - mayRepeat: whether the request has not been retried yet.
    @inline(never)
    func settle(
        _ status: Int, _ connection: HTTPClientConnection, _ server: InferenceServer, _ request: InferenceRequest,
        shown: String?,
        mayRepeat: Bool, fields: (any ResponseSink) -> Void
    ) async -> LocalErrorAction {
        if let answer = await reword(after: status, connection, server, request, fields: fields) { return answer }
        guard server.credential != nil || server.isGateway else { return .passOn }
        if status == 401, let credential = server.credential {
            let body = await readError(connection)
            if mayRepeat, await credential.renew(refused: shown) { return .again }
            if !server.isGateway {
                let why = "the server of site \(me.site) refuses the site's own key"
                server.tell("\(why): \(FirstError(status: 401, body: body).message.prefix(300))")
                return .settled(.failed(RoutingFailure(.unreachable, status: 502, why)))
            }
            return await settle(FirstError(status: status, body: body), nil, server, request, fields: fields)
        }
        guard server.isGateway else { return .passOn }
        let seconds = connection.head.first(.retryAfter).flatMap {
            Int(String(decoding: connection.headBytes[$0], as: UTF8.self))
        }
        let body = await readError(connection)
        return await settle(FirstError(status: status, body: body), seconds, server, request, fields: fields)
    }

    private func settle(
        _ error: FirstError, _ retryAfterSeconds: Int?, _ server: InferenceServer, _ request: InferenceRequest,
        fields: (any ResponseSink) -> Void
    ) async -> LocalErrorAction {
        let verdict = FirstVerdict(error, retryAfterSeconds: retryAfterSeconds, site: me.site)
        return .settled(await verdict.carryOut(server, request, site: me.site, fields: fields))
    }

    /// Maximum size of an error body that is read. A longer one is truncated and usually cannot be parsed.
    private static let errorBytes = 256 << 10

    func readError(_ connection: HTTPClientConnection) async -> [UInt8] {
        var body: [UInt8] = []
        do throws(TransportError) {
            let deadline = connection.stream.now &+ 5_000_000_000
            while body.count < Self.errorBytes, let part = try await connection.nextBodyPart(deadline: deadline) {
                body.append(contentsOf: part)
            }
        } catch {}
        return body
    }
}

extension FirstVerdict {
    /// Sends the final error to the client, or returns why another site should be tried.
    ///
    /// - Parameter site: this node's site.
    func carryOut(
        _ server: InferenceServer, _ request: InferenceRequest, site: String,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        switch self {
        case .failure(let failure, let operatorMessage):
            if let operatorMessage { server.tell(operatorMessage) }
            return .failed(failure)
        case .answer(let status, let body):
            if request.isAbandoned { return .clientGone }
            if request.sink.isHeadCommitted {
                let refusal = LateFailure(status: status, body: Array(body.utf8), site: site)
                do throws(TransportError) { try await request.sink.say(refusal, request.dialect) } catch {
                    return .clientGone
                }
                return .answered
            }
            await request.sink.respond(
                status: status, contentType: "application/json",
                body: request.dialect.reshaped(Array(body.utf8), status: status),
                fields: fields)
            return .answered
        }
    }
}
