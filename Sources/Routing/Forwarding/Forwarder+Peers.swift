import Dialects
import Gossip
import LocalModels
import Selection
import Transport

/// Reads what another node itself says in a response: its load, and why it refuses a request.
extension Forwarder {
    /// Applies the load report in a peer's response. Returns false if there is none.
    @inline(never)
    func applyLoadReport(_ connection: HTTPClientConnection, _ load: LiveLoad, now: UInt64) -> Bool {
        guard let range = connection.head.first(named: "meshnode-load", in: connection.headBytes),
            let report = LoadReport(UnsafeRawBufferPointer(rebasing: connection.headBytes[range]))
        else { return false }
        load.update(slots: report.slots, running: report.running, waiting: report.waiting, now: now)
        if let range = connection.head.first(named: "meshnode-work", in: connection.headBytes),
            let work = WorkReport(UnsafeRawBufferPointer(rebasing: connection.headBytes[range]))
        {
            load.update(work, now: now)
        }
        return true
    }

    /// Reads a node's own refusal of a request. Returns nil for an error that comes from its server.
    @inline(never)
    func refusalByPeer(
        _ status: Int, _ connection: HTTPClientConnection, _ request: InferenceRequest, _ call: borrowing UpstreamCall,
        site: String
    ) async -> Attempt? {
        guard call.destination.server == nil else { return nil }
        request.attempt.isServerDown = connection.head.first(named: "meshnode-outage", in: connection.headBytes) != nil
        request.attempt.isServerUnreached =
            connection.head.first(named: "meshnode-unreached", in: connection.headBytes) != nil
        if let history = connection.attemptHistory { await crashes.adopt(history, for: request) }
        if request.history.crashes.isProven {
            await drain(connection)
            return .failed(.crashedServers(request.history.crashes))
        }
        if status == 503, let reasonRange = connection.head.first(named: "meshnode-refused", in: connection.headBytes) {
            let reason = UnsafeRawBufferPointer(rebasing: connection.headBytes[reasonRange])
            if equalsFolded(reason, MeshWire.overQuota) { return .failed(await overQuota(connection, site: site)) }
            request.attempt.hasMoved = request.attempt.isMovable && equalsFolded(reason, MeshWire.moved)
            let isStale = equalsFolded(reason, "not_running") || equalsFolded(reason, "no_such_model")
            // No gossip crosses a link, so such a refusal may be all that this node knows of the cause.
            let cause = site.contains(":") ? MeshWire.explanation(ofRefusal: String(decoding: reason, as: UTF8.self)) : nil
            let seconds = connection.retryAfterSeconds()
            await drain(connection)
            if let cause { return .failed(.stale("site \(site) does not serve this: \(cause)")) }
            return isStale
                ? .failed(.stale("site \(site) does not run the model any more")) : .refused(retryAfterSeconds: seconds)
        }
        if status == 401 || status == 403,
            let reasonRange = connection.head.first(named: "meshnode-refused", in: connection.headBytes)
        {
            return .failed(await forbidden(connection, reasonRange, site: site))
        }
        return nil
    }

    /// The failure for a response that says a site's quota is exceeded. The client gets the site's message if no other site serves the request.
    private func overQuota(_ connection: HTTPClientConnection, site: String) async -> RoutingFailure {
        // No `Retry-After` means that a retry cannot succeed.
        let seconds =
            connection.head.first(.retryAfter) == nil
            ? nil : connection.retryAfterSeconds(maximum: QuotaRefusal.maxRetrySeconds)
        // The node refuses before it reads the body, so its message quotes nothing.
        let body = await drain(connection)
        let message = ErrorBody.messageForOwnRequest(
            status: 429, body: body, otherwise: "a quota of site \(site) would be exceeded by this request")
        let isSpent = ErrorBody(status: 429, body: body).code == ServerWords(RoutingFailure.Kind.quotaSpent.rawValue)
        return RoutingFailure(
            isSpent ? .quotaSpent : .overQuota, status: 429, String(message.prefix(2000)), retryAfterSeconds: seconds)
    }

    /// The failure for a response that says the site's operator has blocked this node, the user or the model.
    private func blocked(by site: String, _ reason: String, _ status: Int, _ body: [UInt8]) -> RoutingFailure? {
        let kind = RoutingFailure.Kind(rawValue: reason)
        switch kind {
        case .userBlocked:
            var failure = RoutingFailure(.userBlocked, status: 403, "site \(site) refuses this user")
            failure.upstreamResponse = (status, "application/json", body)
            return failure
        case .modelBlocked, .isolated, .peerBlocked:
            let what =
                kind == .modelBlocked ? "its model is blocked" : kind == .isolated ? "it is isolated" : "it blocks this node"
            return RoutingFailure(
                kind ?? .isolated, status: 503, "site \(site) does not serve this: \(what)", retryAfterSeconds: 30)
        default: return nil
        }
    }

    /// The failure for a response in which a site rejects the user or our identity assertion.
    @inline(never)
    private func forbidden(_ connection: HTTPClientConnection, _ reasonRange: Range<Int>, site: String) async
        -> RoutingFailure
    {
        let reason = String(decoding: connection.headBytes[reasonRange].prefix(64), as: UTF8.self)
        let status = connection.head.status
        let body = await drain(connection)
        if let failure = blocked(by: site, reason, status, body) { return failure }
        state.counters.forbidden.increment()
        guard let kind = RoutingFailure.Kind(rawValue: reason), kind.isPolicy else {
            // The user cannot fix this. It is a problem between the two nodes.
            return RoutingFailure(
                .unreachable, status: 502, "site \(site) rejected this node's identity assertion: \(reason)")
        }
        var failure = RoutingFailure(kind, status: status, "site \(site) refuses this user: \(reason)")
        failure.upstreamResponse = (status, "application/json", body)
        return failure
    }
}
