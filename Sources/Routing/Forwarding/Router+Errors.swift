import Base
import Gossip
import Transport

/// Failed connections and error responses of servers and peers: which are passed on, and which lead to another attempt.
extension Router {
    /// Closes a connection that failed before the response head. Returns nil if the request should be sent again on a new one.
    @inline(never)
    func closeFailedConnection(
        _ connection: HTTPClientConnection, _ error: TransportError, _ request: InferenceRequest, _ call: inout UpstreamCall,
        _ wait: FirstByteWait
    ) -> Attempt? {
        request.cancellation.attempts.0 = nil
        connection.stream.close()
        let isStale = connection.isReused && !call.needsFreshConnection
        if isStale || call.relaysLeft > 0, !connection.sawFirstByte, !request.isAbandoned,
            error.code == .endOfStream || error.code == .connectionLost
        {
            if !isStale { call.relaysLeft -= 1 }
            call.needsFreshConnection = true
            counters.staleRetries.increment()
            return nil
        }
        if error.code == .timedOut, !request.isAbandoned, request.loop.now < request.deadline {
            return .failed(firstByteTimeoutFailure(wait, site: site(of: call), now: request.loop.now))
        }
        return failed(error, site(of: call), request)
    }

    @inline(never)
    func failed(
        _ error: TransportError, _ site: String, _ request: InferenceRequest, isUnreached: Bool = false
    ) -> Attempt {
        if request.isAbandoned { return .clientGone }
        if let failure = interruptionFailure(error, request.inFlight, site: site) { return .failed(failure) }
        var failure = RoutingFailure(.unreachable, status: 502, "site \(site) could not be reached: \(error.message)")
        failure.isUnreached = isUnreached
        return .failed(failure)
    }

    /// Inspects the status that a local server gave to a translated request, or its error.
    @inline(never)
    func inspect(
        _ status: Int, _ connection: HTTPClientConnection, _ server: InferenceServer, _ request: InferenceRequest,
        _ call: inout UpstreamCall, fields: (any ResponseSink) -> Void
    ) async -> LocalErrorAction {
        guard status >= 400 else {
            if let trial = request.original?.trial, !trial.isEmpty { request.model?.refused.learn(trial) }
            return .relay
        }
        let action = await handleServerError(
            status, connection, server, request, authorization: call.authorization, mayRetry: !call.isRetry, fields: fields)
        if case .relay = action { return action }
        request.worker.pool.release(connection, for: request.cancellation)
        call.isRetry = true
        return action
    }

    /// Intercepts responses that are not passed to the client yet: rejections, and failures that another site may recover from.
    @inline(never)
    func interceptError(_ status: Int, _ connection: HTTPClientConnection, site: String) async -> Attempt? {
        if status == 503, let reasonRange = connection.head.first(named: "meshnode-refused", in: connection.headBytes) {
            let reason = UnsafeRawBufferPointer(rebasing: connection.headBytes[reasonRange])
            if equalsFolded(reason, MeshPort.overQuota) { return .failed(await overQuota(connection, site: site)) }
            let isStale = equalsFolded(reason, "not_running")
            let seconds = retryAfterSeconds(connection)
            await drain(connection)
            return isStale
                ? .failed(.stale("site \(site) does not run the model any more")) : .refused(retryAfterSeconds: seconds)
        }
        if status == 401 || status == 403,
            let reasonRange = connection.head.first(named: "meshnode-refused", in: connection.headBytes)
        {
            return .failed(await forbidden(connection, reasonRange, site: site))
        }
        guard status >= 500 || status == 429 else { return nil }
        let contentType = connection.head.first(.contentType).map {
            String(decoding: connection.headBytes[$0], as: UTF8.self)
        }
        let seconds = status == 429 || status == 503 ? retryAfterSeconds(connection) : nil
        let body = await drain(connection)
        return .failed(
            RoutingFailure(
                status: status, contentType: contentType ?? "application/json", body: body, retryAfterSeconds: seconds,
                site: site))
    }

    /// The `Retry-After` of a full upstream, clamped to 1...`maximum` seconds. Defaults to 5.
    func retryAfterSeconds(_ connection: HTTPClientConnection, maximum: Int = 3600) -> Int {
        guard let range = connection.head.first(.retryAfter),
            let seconds = Int(String(decoding: connection.headBytes[range].prefix(16), as: UTF8.self))
        else { return 5 }
        return min(max(seconds, 1), maximum)
    }

    /// Maximum size of a local server's error body that is read. A longer one is truncated and usually cannot be parsed.
    static let maxErrorBytes = 256 << 10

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
        /// Relay it to the client unchanged.
        case relay
        /// Retry at the same server, with a renewed token or an adapted request.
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
            RoutingFailure(.unreachable, status: 502, "site \(me.site) currently has no access token for its server"))
    }

    /// Inspects a local server's error before any of it is sent to the client.
    ///
    /// - Parameters:
    ///   - authorization: the `Authorization` value that was sent.
    ///   - mayRetry: whether the request has not been retried yet.
    @inline(never)
    func handleServerError(
        _ status: Int, _ connection: HTTPClientConnection, _ server: InferenceServer, _ request: InferenceRequest,
        authorization: String?, mayRetry: Bool, fields: (any ResponseSink) -> Void
    ) async -> LocalErrorAction {
        if let action = await applyFallback(after: status, connection, server, request, fields: fields) { return action }
        guard server.credential != nil || server.isGateway else { return .relay }
        if status == 401, let credential = server.credential {
            let body = await drain(connection, limit: Self.maxErrorBytes)
            if mayRetry, await credential.renew(refused: authorization) { return .retry }
            if !server.isGateway {
                let message = "the server of site \(me.site) refuses the site's own key"
                server.report("\(message): \(FirstError(status: 401, body: body).message.prefix(300))")
                return .ended(.failed(RoutingFailure(.unreachable, status: 502, message)))
            }
            return await handleGatewayError(FirstError(status: status, body: body), nil, server, request, fields: fields)
        }
        guard server.isGateway else { return .relay }
        let seconds = connection.head.first(.retryAfter).flatMap {
            Int(String(decoding: connection.headBytes[$0], as: UTF8.self))
        }
        let body = await drain(connection, limit: Self.maxErrorBytes)
        return await handleGatewayError(FirstError(status: status, body: body), seconds, server, request, fields: fields)
    }

    private func handleGatewayError(
        _ error: FirstError, _ retryAfterSeconds: Int?, _ server: InferenceServer, _ request: InferenceRequest,
        fields: (any ResponseSink) -> Void
    ) async -> LocalErrorAction {
        let action = GatewayErrorAction(error, retryAfterSeconds: retryAfterSeconds, site: me.site)
        return .ended(await action.perform(server, request, site: me.site, fields: fields))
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
            if request.isAbandoned { return .clientGone }
            if request.sink.isHeadCommitted {
                let refusal = LateFailure(status: status, body: Array(body.utf8), site: site)
                do throws(TransportError) { try await request.sink.sendError(refusal, request.dialect) } catch {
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
