import API
import APITypes
import Base
import CLinux
import Configuration
import Gossip
import NodeCore
import OperatingSystem
import QuotasSettings
import Routing
import Selection
import Transport

/// Reports quotas, shares them with other nodes, and stores their counts. `Routing` enforces them.
package struct QuotasCapability: Capability {
    package let node: NodeContext
    package let service: QuotaService

    package init(node: NodeContext, service: QuotaService) {
        self.node = node
        self.service = service
    }

    package func register(in registry: inout Registry) {
        registry.route(
            "quotas", .get, "/mesh/quotas", role: .viewer, handler: showQuotas,
            .init(
                .mesh, "Quota usage, fullest first",
                text:
                    "Lists up to 500 quotas that were used, lent or borrowed in the current minute, day or month.",
                response: .of(Replicated<QuotaList>.self)))
        registry.route(
            "ownQuotas", .get, "/v1/quotas", role: .user, handler: showOwnQuotas,
            .init(
                .models, "What is left of your limits at this node",
                text: "`window` is null for a limit on concurrent requests, and `rule` for a key's own limit.",
                response: .of(OwnQuotas.self)))
        registry.peerRoutes += [service.route(node.trust), service.ledger.monthRoute]
        registry.metrics.append(addMetrics)
        if let counts = meshState.quotas?.replicas { share(counts, in: &registry.replicas) }
    }

    /// A request waits for the answers, and goes on without those that are late.
    private static let inFlight = ReplicaQuestion<InFlightQuery, Int>("inFlight", timeoutSeconds: 1)
    private static let counts = ReplicaQuestion<ReplicaQuotas.Question, ReplicaQuotas.Answer>("quotas", timeoutSeconds: 1)
    private static let allCounts = ReplicaQuestion<Bool, ReplicaQuotas.Answer>("allQuotas", timeoutSeconds: 20)

    private func share(_ counts: ReplicaQuotas, in registry: inout ReplicaRegistry) {
        let api = api
        registry.answer(Self.inFlight) { query, _ in meshState.quotas?.answer(query) }
        registry.answer(Self.counts) { question, node in counts.answer(question, from: node) }
        registry.answer(Self.allCounts) { _, _ in counts.allCounts }
        registry.meetings.append { node in
            guard let answer = await api.replicas?.ask(node, Self.allCounts, true) else { return false }
            counts.catchUp(with: answer, of: node)
            return true
        }
        counts.connect(
            ReplicaQuotas.Link {
                api.replicas?.members.withLock { $0.present } ?? []
            } exchange: { question in
                await api.askReplicas(Self.counts, question).answers
            } countInFlight: { query in
                await api.askReplicas(Self.inFlight, query).answers.reduce(0) { $0 + Int(UInt32(clamping: $1.answer)) }
            })
    }

    package func start() { service.start(mesh, meshState, node.trust) }

    package func prepareReload(_ next: NodeConfiguration) -> () -> Void { { meshState.quotas?.replace(with: next.quotas) } }

    package func stop() {
        if let replicas = meshState.quotas?.replicas { Blocking.run { await replicas.refresh() } }
        service.end()
    }

    /// Maximum number of quotas in one response.
    private static let maxQuotas = 500

    /// `GET /mesh/quotas`: quota usage at this node and its replicas, fullest first.
    private func showQuotas(_ call: HTTPCall) async {
        await meshState.quotas?.replicas?.refresh(service.ledger.reports(atMost: Self.maxQuotas).map(\.count.quota))
        let list = QuotaList(quotas: service.ledger.reports(atMost: Self.maxQuotas).map(describe))
        await call.respond(Replicated(list, away: api.replicasAway))
    }

    /// The name of a user who is counted by an identifier.
    private func name(ofSubject subject: String) -> String? {
        let prefix = "user:"
        guard subject.hasPrefix(prefix) else { return nil }
        let person = String(subject.dropFirst(prefix.count))
        return meshState.blocks.names.latestName(of: person)
    }

    private func describe(_ report: QuotaReport) -> QuotaList.Row {
        let (count, key, status) = (report.count, report.count.quota.key, report.status)
        return QuotaList.Row(
            rule: key.rule, subject: key.subject, name: name(ofSubject: key.subject), unit: key.unit, window: key.window,
            limit: status.limit, remaining: status.remaining, taken: count.taken, borrowed: count.borrowed, lent: count.lent,
            resetSeconds: status.resetSeconds, shared: count.quota.isShared)
    }

    /// `GET /v1/quotas`: the limits that apply to the caller, used or not.
    private func showOwnQuotas(_ call: HTTPCall) async throws(APIError) {
        guard let caller = call.caller else { return }
        var needs = RequestNeeds(model: "")
        try api.admit(caller, &needs)
        let (view, identity) = (meshState.view, caller.user.identity)
        let keys = caller.key.map { [$0] } ?? api.keys?.list(of: identity.subject) ?? []
        let allowances = await meshState.quotas?.allowances(
            of: caller.user, keys: keys.filter { $0.expiresAt > needs.nowSeconds }.map { ($0.id, $0.limits.tokensPerDay) },
            projects: api.projects?.membership(of: identity).names ?? [],
            models: view.models.filter { view.routes[$0].map { api.mayUse($0, needs, caller) } ?? false },
            now: mesh_realtime_ns() / 1_000_000)
        let rows = (allowances ?? []).map {
            OwnQuotas.Row(
                rule: $0.rule, subject: $0.subject, key: $0.key, models: $0.models, unit: $0.unit, window: $0.window,
                limit: $0.status.limit, remaining: max(0, $0.status.remaining), resetSeconds: $0.status.resetSeconds,
                cachedTokenWeight: $0.cachedTokenWeight)
        }
        await call.respond(OwnQuotas(quotas: rows))
    }

    /// Adds the metrics of quota rejections and of leases between nodes.
    private func addMetrics(to page: inout MetricsPage) {
        if let quotas = meshState.quotas {
            page.family(
                .counter, "meshnode_quota_refusals_total",
                "Requests that a quota refused, by quota name, which is empty for an API key's own limit."
            ) { series in
                for refusal in quotas.refusals { series.add(["quota": refusal.rule], refusal.count) }
            }
        }
        let counts = service.ledger.statistics
        page.counter("meshnode_quota_waits_total", "Requests that waited for a lease of another node.", counts.waited)
        page.counter("meshnode_quota_questions_total", "Lease requests sent to other nodes.", counts.questions)
        page.counter("meshnode_quota_questions_failed_total", "Lease requests that got no reply.", counts.failures)
        page.counter(
            "meshnode_quota_replies_refused_total", "Lease replies rejected as invalid.", counts.refusedReplies)
        page.counter("meshnode_quota_borrowed_total", "Requests and tokens borrowed from other nodes.", counts.borrowed)
        page.counter("meshnode_quota_lent_total", "Requests and tokens lent to other nodes.", counts.lent)
    }
}

private struct QuotaList: Codable {
    struct Row: Codable {
        var rule: String
        var subject: String
        @Omitted var name: String?
        var unit: QuotaKey.Unit
        var window: QuotaKey.Window
        var limit: Int
        var remaining: Int
        var taken: Int
        var borrowed: Int
        var lent: Int
        var resetSeconds: Double
        var shared: Bool
    }

    @Time var at = Timestamp.now
    var quotas: [Row]
}

private struct OwnQuotas: Codable {
    struct Row: Codable {
        var rule: String?
        var subject: String
        var key: String?
        var models: [String]
        var unit: QuotaKey.Unit
        var window: QuotaKey.Window?
        var limit: Int
        var remaining: Int
        var resetSeconds: Double
        var cachedTokenWeight: Double
    }

    var quotas: [Row]
}
