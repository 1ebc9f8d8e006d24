import APITypes
import Dialects
import Gossip
import LocalModels
import Selection
import ServerProfiles
import Transport

/// Failed connections and error responses of servers and peers: which are passed on, and which lead to another attempt.
extension Forwarder {
    /// Closes a connection that failed before the response head. Returns nil if the request should be sent again on a new one.
    @inline(never)
    func closeFailedConnection(
        _ connection: HTTPClientConnection, _ error: TransportError, _ request: InferenceRequest, _ call: inout UpstreamCall,
        _ wait: FirstByteWait
    ) -> Attempt? {
        request.cancellation.attempts.0 = nil
        connection.stream.close()
        // A node of version 0.5 does not say that a request waits, but that a queued stream has started.
        let hasOnlyWaited = request.isWaiting || request.inFlight.isQueued && request.isStream
        waiting.end(request)
        let isStale = connection.isReused && !call.needsFreshConnection
        let isEvicted = call.wasSentToServer && request.inFlight.wasEvicted
        let isUnresponsive = error.code == .unresponsive
        let mayBeForgotten = isUnresponsive && !request.attempt.hasAlternative && !call.upstream.link.isGone
        if isStale || call.relaysLeft > 0, !connection.sawFirstByte, !request.isAbandoned, !isEvicted,
            error.code == .endOfStream || error.code == .connectionLost || mayBeForgotten
        {
            if !isStale { call.relaysLeft -= 1 }
            call.needsFreshConnection = true
            state.counters.staleRetries.increment()
            return nil
        }
        if error.code == .timedOut, !request.isAbandoned, request.loop.now < request.deadline {
            request.attempt.hasTimedOut = true
            var failure = timer.timeoutFailure(wait, site: site(of: call), now: request.loop.now)
            failure.isUnreached = hasOnlyWaited
            return .failed(failure)
        }
        return failed(error, call, request, isUnreached: isUnresponsive || hasOnlyWaited)
    }

    /// The failure of a connection to a peer or to a server. A server's address is for this site's operators alone.
    @inline(never)
    func failed(
        _ error: TransportError, _ call: borrowing UpstreamCall, _ request: InferenceRequest, isUnreached: Bool = false
    ) -> Attempt {
        let attempt = failed(error, site(of: call), request, isUnreached: isUnreached)
        guard let server = call.destination.server, case .failed(var failure) = attempt, failure.kind == .unreachable else {
            return attempt
        }
        if error.code != .cancelled { server.report("a request got no response: \(error.message)") }
        failure.message = RoutingFailure.serverDoesNotAnswer(at: state.me.site).message
        return .failed(failure)
    }

    @inline(never)
    func failed(
        _ error: TransportError, _ site: String, _ request: InferenceRequest, isUnreached: Bool = false
    ) -> Attempt {
        if request.isAbandoned { return .clientGone }
        if let failure = request.inFlight.interruptionFailure(error, site: site) { return .failed(failure) }
        var failure = RoutingFailure(.unreachable, status: 502, "site \(site) could not be reached: \(error.message)")
        failure.isUnreached = isUnreached
        return .failed(failure)
    }

    /// Reads the rest of a response, and stops once it has `limit` bytes.
    @discardableResult
    func drain(_ connection: HTTPClientConnection, limit: Int = 65_536) async -> [UInt8] {
        var body: [UInt8] = []
        do throws(TransportError) {
            let deadline = connection.stream.now &+ 5_000_000_000
            while body.count < limit, let part = try await connection.nextBodyPart(deadline: deadline) {
                body.append(contentsOf: part)
            }
        } catch {}
        return body
    }

    /// How to handle an error response from a local server.
    enum LocalErrorAction {
        /// Treat it like any server's error.
        case relay
        /// Retry at the same server, with a renewed token.
        case retry
        case ended(Attempt)
    }

    /// Obtains a token for a server that requires one.
    @inline(never)
    func prepare(_ credential: Credential, _ request: InferenceRequest) async -> Attempt? {
        await credential.prepare()
        if request.isAbandoned { return .clientGone }
        guard credential.authorization == nil else { return nil }
        return .failed(
            RoutingFailure(.unreachable, status: 502, "site \(state.me.site) currently has no access token for its server"))
    }

    /// Handles the errors that concern the site's account at a server, and those of a gateway.
    @inline(never)
    func handleAccessError(
        _ status: Int, _ connection: HTTPClientConnection, _ server: InferenceServer, _ request: InferenceRequest,
        _ call: inout UpstreamCall, fields: (any ResponseSink) -> Void
    ) async -> LocalErrorAction {
        let action = await action(
            after: status, connection, server, request, authorization: call.authorization, mayRetry: !call.isRetry,
            fields: fields)
        if case .relay = action { return action }
        request.worker.pool.release(connection, for: request.cancellation)
        call.isRetry = true
        return action
    }

    /// - Parameters:
    ///   - authorization: the `Authorization` value that was sent.
    ///   - mayRetry: whether the request has not been retried yet.
    private func action(
        after status: Int, _ connection: HTTPClientConnection, _ server: InferenceServer, _ request: InferenceRequest,
        authorization: String?, mayRetry: Bool, fields: (any ResponseSink) -> Void
    ) async -> LocalErrorAction {
        if status == 429, let model = request.attempt.model, let seconds = connection.statedRetrySeconds() {
            server.rateLimits.record(waitSeconds: seconds, for: model.upstreamModel, now: request.loop.now)
        }
        if status == 401, let credential = server.credential {
            let body = await readError(connection, of: server)
            if mayRetry, await credential.renew(refused: authorization) { return .retry }
            guard let gateway = server.gateway else {
                return .ended(.failed(record(.key, ServerError(status: status, body: body), at: server)))
            }
            return await handleGatewayError(
                ErrorBody(status: status, body: body), of: gateway, nil, server, request, fields: fields)
        }
        guard let gateway = server.gateway else { return .relay }
        let seconds = connection.statedRetrySeconds()
        let body = await readError(connection, of: server)
        if let refusal = CertificateRefusal(status: status, body: body) {
            let message = "the \(gateway.name) of site \(state.me.site) \(refusal.description)"
            return .ended(.failed(RoutingFailure(.unreachable, status: 502, message)))
        }
        return await handleGatewayError(
            ErrorBody(status: status, body: body), of: gateway, seconds, server, request, fields: fields)
    }

    private func readError(_ connection: HTTPClientConnection, of server: InferenceServer) async -> [UInt8] {
        server.hidingSecrets(in: await drain(connection, limit: RelayLimits.maxErrorBytes))
    }

    /// Tells the operators that a server refuses the site's account.
    private func record(_ refusal: AccountRefusal, _ error: ServerError, at server: InferenceServer) -> RoutingFailure {
        let message = "the server of site \(state.me.site) \(refusal.symptom)"
        server.report("\(message): it answered \(error.status)")
        server.accountRefusal = refusal
        var failure = RoutingFailure(.unreachable, status: 502, message)
        failure.isAccountRefused = true
        failure.isServerDown = true
        return failure
    }

    private func handleGatewayError(
        _ error: ErrorBody, of gateway: any GatewayProfile, _ retryAfterSeconds: Int?, _ server: InferenceServer,
        _ request: InferenceRequest,
        fields: (any ResponseSink) -> Void
    ) async -> LocalErrorAction {
        let now = request.loop.now
        if let model = request.attempt.model,
            let absence = gateway.absence(in: error)
        {
            let start = server.gatewayStarts.record(
                absence, retryAfterSeconds: retryAfterSeconds, of: model.upstreamModel, now: now)
            model.didFindStarting(start.observation(now: now))
            return .ended(.failed(.stale("\(model.id) does not run at site \(state.me.site): \(absence.reason)")))
        }
        let action = GatewayErrorAction(error, of: gateway, retryAfterSeconds: retryAfterSeconds, site: state.me.site)
        return .ended(await action.perform(server, request, site: state.me.site, fields: fields))
    }

    /// Decides what becomes of a server's error, wherever it stood: in a status, in a task's result, or in the first event of a stream.
    ///
    /// - Returns: nil if the error is the answer to the request, which the caller then passes on.
    @inline(never)
    func failure(after error: ServerError, of server: InferenceServer?, _ request: InferenceRequest, site: String) async
        -> RoutingFailure?
    {
        if let server, server.hasAccount, request.route != .tasks,
            let refusal = AccountRefusal(status: error.status, body: error.body)
        {
            return record(refusal, error, at: server)
        }
        let cause = request.route == .tasks ? error.causeOfTask : error.cause
        if let model = request.attempt.model {
            switch cause {
            case .lacksModel:
                // Only a server that is reached directly is polled, which would bring the model back.
                guard let server else { break }
                model.didFindMissing(at: server)
                return .stale("the server at site \(site) no longer has \(model.id)")
            case .lacksTools: if let server { model.didFindLacking(.tools, at: server) }
            case .busy, .tooLargeForSite: break
            case .promptTooLong, .badRequest, .broken:
                do throws(RoutingFailure) {
                    if try await request.adapt(after: error, by: model) { return .adapted }
                } catch { return error }
            }
        }
        var failure = RoutingFailure(error, cause, site: site)
        if request.attempt.isServerDown { failure.isServerDown = true }
        if request.attempt.isServerUnreached { failure.isUnreached = true }
        // The first site has accepted this request, so one that rejects its continuation speaks only for itself.
        let continues = request.partialResponse?.isHeadSent == true
        if continues { failure.isSpecificToSite = true }
        guard error.status < 500, !continues else { return failure }
        return cause == .badRequest || cause == .promptTooLong && !request.attempt.canRetryWithLongerContext ? nil : failure
    }
}

extension GatewayErrorAction {
    /// Sends the final error to the client, or returns why another site should be tried.
    ///
    /// - Parameter site: this node's site.
    func perform(
        _ server: InferenceServer, _ request: InferenceRequest, site: String,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        switch self {
        case .failure(let failure, let operatorMessage):
            if let operatorMessage { server.report(operatorMessage) }
            return .failed(failure)
        case .respond(let status, let body):
            if request.attempt.adaptation != nil, let model = request.attempt.model,
                (try? await request.applyFallback(after: body, by: model)) == true
            {
                return .failed(.adapted)
            }
            return await request.refuse(
                with: ServerError(status: status, body: body), site: site, fields: fields)
        }
    }
}

extension HTTPClientConnection {
    /// What a node reports with a failure.
    var attemptHistory: AttemptHistory? {
        head.first(named: "meshnode-history", in: headBytes).flatMap {
            AttemptHistory(UnsafeRawBufferPointer(rebasing: headBytes[$0]))
        }
    }

    /// The `Retry-After` of a full upstream, clamped to 1...`maximum` seconds. Defaults to 5.
    func retryAfterSeconds(maximum: Int = 3600) -> Int { statedRetrySeconds(maximum: maximum) ?? 5 }
}
