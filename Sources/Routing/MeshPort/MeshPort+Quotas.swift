import CLinux
import Gossip
import Transport

/// What this site gives to the users of others: together with the turns that sites take at a gate, each one's fair share.
extension MeshPort {
    static let overQuota: StaticString = "over_quota"

    /// Has a peer's request find room in this site's quotas for peers; nodes of the site itself are none.
    @inline(never)
    func takeQuotas(
        _ request: InferenceRequest, of user: RequestUser?, from peer: NodeID, _ exchange: HTTPExchange
    ) async throws(QuotaRefusal) -> QuotaHold? {
        guard let quotas = router.quotas, peer.siteName != router.me.site else { return nil }
        let tokens = request.needs.promptTokens + request.needs.answerTokens
        return try await quotas.take(
            QuotaRequest(
                user: user, project: request.project, model: request.needs.model, peer: peer.siteName),
            TokenEstimate(expected: tokens, least: request.needs.promptTokens), leavesSome: request.priority == .batch,
            now: mesh_realtime_ns() / 1_000_000,
            deadline: exchange.worker.loop.now &+ QuotaRules.askingNanoseconds)
    }

    /// Refuses before queueing, as for want of a slot: earlier versions take it for that, later ones tell their client the reason.
    @inline(never)
    func refuse(_ exchange: HTTPExchange, _ model: LocalModel, _ refusal: QuotaRefusal) async {
        router.counters.refusals.increment()
        let body = Dialect.openAI.error(
            status: 429, type: refusal.type, code: refusal.code, parameter: nil, message: refusal.message)
        await exchange.respond(status: 503, contentType: "application/json", body: body) {
            $0.field("Meshnode-Refused", Self.overQuota)
            if let seconds = refusal.retryAfterSeconds { $0.field("Retry-After", seconds) }
            $0.field("Meshnode-Load", Self.report(model).text)
        }
    }
}

extension Router {
    /// What comes of an answer in which a site says that a quota of its own has no room: its word is the client's, should no other site
    /// serve the request.
    func overQuota(_ connection: HTTPClientConnection, site: String) async -> RoutingFailure {
        // Without a time there never will be room.
        let seconds = connection.head.first(.retryAfter) == nil ? nil : retryAfterSeconds(connection, most: 86_400)
        let told = FirstError(
            status: 429, body: await discard(connection), otherwise: "a quota of site \(site) has no room for this request")
        let kind: RoutingFailure.Kind = told.code == RoutingFailure.Kind.quotaSpent.rawValue ? .quotaSpent : .overQuota
        return RoutingFailure(kind, status: 429, String(told.message.prefix(2000)), retryAfterSeconds: seconds)
    }
}
