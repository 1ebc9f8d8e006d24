import Gossip
import Routing
import Synchronization
import Transport

extension NodeAPI {
    /// `GET /metrics`: Prometheus' text format, or OpenMetrics where that is asked for.
    func answerMetrics(_ call: HTTPCall) async {
        router.journal?.drain()
        var page = MetricsPage(MetricsPage.Format(accept: call.exchange.texts(.accept)))
        metrics.add(to: &page)
        facts.models?.addEntered(to: &page)
        addRouting(to: &page)
        addModels(to: &page)
        let models = ownModels
        addAdmission(models, to: &page)
        facts.models?.addServed(models, to: &page)
        addQuotas(to: &page)
        addBatches(to: &page)
        addFindings(to: &page)
        await control.addMetrics(to: &page)
        await call.exchange.respond(status: 200, contentType: page.format.contentType, body: page.document) {
            call.fields($0)
        }
    }

    private func addRouting(to page: inout MetricsPage) {
        let counters = router.counters
        func count(_ name: String, _ help: String, _ value: borrowing Atomic<Int>) {
            page.counter(name, help, value.load(ordering: .relaxed))
        }
        count("meshnode_routed_home_total", "Requests answered by this node's own site.", counters.ranHere)
        count("meshnode_routed_away_total", "Requests answered by another site.", counters.ranElsewhere)
        count("meshnode_served_for_peers_total", "Requests of other nodes run here.", counters.ranForOthers)
        count("meshnode_bounces_total", "Refusals by sites that were full.", counters.bounces)
        count("meshnode_load_probes_total", "Load probes that other nodes answered.", counters.probes)
        count("meshnode_refusals_total", "Requests of other nodes refused here.", counters.refusals)
        count("meshnode_failovers_total", "Attempts that failed before their first byte.", counters.failovers)
        count("meshnode_interrupted_total", "Streams that broke after their first byte.", counters.interrupted)
        count(
            "meshnode_first_bytes_late_total", "Attempts that were left because their first byte was late.",
            counters.firstBytesLate)
        count("meshnode_retries_total", "Attempts made because another one had failed.", router.retries.taken)
        count(
            "meshnode_retries_denied_total", "Attempts not made because the budget for them was used up.",
            router.retries.denied)
        count(
            "meshnode_batch_retries_total", "Batch lines sent again, for want of room or after a failure.",
            counters.batchRetries)
        count("meshnode_hedged_total", "Second attempts beside one whose first byte was late.", router.hedges.made)
        count("meshnode_hedges_won_total", "Second attempts that answered.", router.hedges.won)
        count("meshnode_hedges_denied_total", "Second attempts not made because enough were.", router.hedges.denied)
        count("meshnode_continued_total", "Times that a broken stream went on at another site.", counters.continued)
        count("meshnode_clients_gone_total", "Clients that left before their answer's end.", counters.clientsGone)
        count("meshnode_forbidden_total", "Requests that an access rule refused.", counters.forbidden)
        count(
            "meshnode_identities_refused_total", "Words of other nodes on who a user is that were not believed.",
            counters.identitiesRefused)
        count("meshnode_requests_ended_total", "Requests under way that an operator's block ended.", counters.ended)
        page.counter(
            "meshnode_identities_signed_total", "Signatures made on who a user is, for other sites.", router.identitiesSigned
        )
        count(
            "meshnode_identities_verified_total", "Signatures of other nodes on who a user is that were checked.",
            counters.identitiesVerified)
        count(
            "meshnode_direct_total", "Requests submitted to the endpoint of a site whose nodes were away.",
            counters.ranDirectly)
        count("meshnode_callbacks_unknown_total", "Callbacks of tasks that were not awaited.", callbackCounters.unknown)
        count("meshnode_callbacks_refused_total", "Callbacks with a wrong secret.", callbackCounters.refused)
        page.counter(
            "meshnode_replayed_total", "Requests that were given the answer of an earlier one, by their Idempotency-Key.",
            facts.idempotency?.replayed.load(ordering: .relaxed) ?? 0)
        count("meshnode_stale_retries_total", "Kept connections found closed.", counters.staleRetries)
    }

    /// What is known of each model at each site.
    private func addModels(to page: inout MetricsPage) {
        let view = router.view
        let places = view.models.flatMap { id in (view.routes[id]?.candidates ?? []).map { (id: id, candidate: $0) } }
        func gauge(_ name: String, _ help: String, _ value: (Candidate) -> Int?) {
            page.family(.gauge, name, help) { series in
                for (id, candidate) in places {
                    guard let value = value(candidate) else { continue }
                    series.add(["model": id, "site": candidate.node.siteName, "node": candidate.node.node], value)
                }
            }
        }
        func load(_ candidate: Candidate) -> LiveLoad.Sample? {
            let sample = candidate.load.sample()
            return sample.heard == 0 ? nil : sample
        }
        gauge("meshnode_model_up", "1 where a model runs, at a node that answers.") {
            $0.variant.state == .running && $0.nodeState == .alive ? 1 : 0
        }
        gauge("meshnode_model_slots", "Requests that a model can run at once, by site.") { load($0)?.slots }
        gauge("meshnode_model_running", "Requests running, by site.") { load($0)?.running }
        gauge("meshnode_model_waiting", "Requests in line, by site.") { load($0)?.waiting }
    }
}
