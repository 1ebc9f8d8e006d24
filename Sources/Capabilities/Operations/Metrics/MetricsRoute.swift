import API
import Base
import Gossip
import NodeCore
import OperatingSystem
import Routing
import Selection
import Synchronization
import Transport

extension OperationsCapability {
    func registerMetrics(in registry: inout Registry) {
        registry.route(
            "metrics", .get, "/metrics", role: .viewer, handler: serveMetrics,
            .init(
                .node, "Metrics, in Prometheus' text format or as OpenMetrics",
                responses: [.init(type: "text/plain", schema: .text)]))
    }

    /// `GET /metrics`: Prometheus' text format, or OpenMetrics if the client requests it.
    func serveMetrics(_ call: HTTPCall) async {
        api.recorder.journal?.drain()
        var page = MetricsPage(MetricsPage.Format(accept: call.exchange.texts(.accept)))
        for add in api.registry.current.metrics { await add(&page) }
        addRouting(to: &page)
        addModels(to: &page)
        addFindings(to: &page)
        page.gauge("meshnode_ready", "1 while this node is ready for requests.", api.notReady == nil ? 1 : 0)
        process.add(to: &page)
        state.add(to: &page)
        await call.exchange.respond(status: 200, contentType: page.format.contentType, body: page.document) {
            call.fields($0)
        }
    }

    private func addRouting(to page: inout MetricsPage) {
        let counters = meshState.counters
        func count(_ name: String, _ help: String, _ value: borrowing Atomic<Int>) {
            page.counter(name, help, value.load(ordering: .relaxed))
        }
        count("meshnode_routed_home_total", "Requests answered by this node's own site.", counters.ranLocally)
        count("meshnode_routed_away_total", "Requests answered by another site.", counters.ranElsewhere)
        count("meshnode_served_for_peers_total", "Requests from other nodes that ran here.", counters.ranForOthers)
        count("meshnode_bounces_total", "Refusals by sites that were full.", counters.bounces)
        count("meshnode_load_probes_total", "Load probes that other nodes answered.", counters.probes)
        count("meshnode_refusals_total", "Requests from other nodes that were refused here.", counters.refusals)
        count("meshnode_failovers_total", "Attempts that failed before their first byte.", counters.failovers)
        count("meshnode_interrupted_total", "Streams interrupted after their first byte.", counters.interrupted)
        count(
            "meshnode_first_bytes_late_total", "Attempts abandoned because their first byte was late.",
            counters.firstBytesLate)
        count(
            "meshnode_crashing_requests_total", "Requests that were found to crash servers, and are refused.",
            counters.crashingRequests)
        count("meshnode_retries_total", "Attempts made because another one had failed.", meshState.retries.taken)
        count(
            "meshnode_retries_denied_total", "Attempts not made because the retry budget was exhausted.",
            meshState.retries.denied)
        count(
            "meshnode_batch_retries_total", "Batch lines retried because no slot was free or after a failure.",
            counters.batchRetries)
        count("meshnode_hedged_total", "Hedged attempts started because the first byte was late.", meshState.hedges.started)
        count("meshnode_hedges_won_total", "Hedged attempts that won.", meshState.hedges.won)
        count(
            "meshnode_hedges_denied_total", "Hedged attempts skipped because of the hedge budget.", meshState.hedges.denied)
        count("meshnode_continued_total", "Interrupted streams resumed at another site.", counters.continued)
        count("meshnode_clients_gone_total", "Clients that disconnected before their response ended.", counters.clientsGone)
        count("meshnode_forbidden_total", "Requests that an access rule refused.", counters.forbidden)
        count(
            "meshnode_identities_refused_total", "Identity assertions from other nodes that were rejected.",
            counters.identitiesRefused)
        count("meshnode_requests_ended_total", "In-flight requests ended by an operator's block.", counters.ended)
        page.counter(
            "meshnode_identities_signed_total", "Identity assertions signed for other sites.", api.peers.identitiesSigned
        )
        count(
            "meshnode_identities_verified_total", "Identity assertions from other nodes that were verified.",
            counters.identitiesVerified)
        count(
            "meshnode_direct_total", "Requests submitted to the endpoint of a site whose nodes were offline.",
            counters.ranDirectly)
        page.counter(
            "meshnode_replayed_total", "Requests served with a replayed response because of their Idempotency-Key.",
            api.idempotency?.replayed.load(ordering: .relaxed) ?? 0)
        count("meshnode_stale_retries_total", "Pooled connections found closed.", counters.staleRetries)
    }

    /// Adds the state and load of each model at each site.
    private func addModels(to page: inout MetricsPage) {
        let view = meshState.view
        let offers = view.models.flatMap { id in (view.routes[id]?.candidates ?? []).map { (id: id, candidate: $0) } }
        func gauge(_ name: String, _ help: String, _ value: (Candidate) -> Int?) {
            page.family(.gauge, name, help) { series in
                for (id, candidate) in offers {
                    guard let value = value(candidate) else { continue }
                    series.add(["model": id, "site": candidate.node.siteName, "node": candidate.node.node], value)
                }
            }
        }
        func load(_ candidate: Candidate) -> LiveLoad.Sample? {
            let sample = candidate.load.sample()
            return sample.heard == 0 ? nil : sample
        }
        gauge("meshnode_model_up", "1 if the model is running at a reachable node.") {
            $0.variant.state == .running && $0.nodeState == .alive ? 1 : 0
        }
        gauge("meshnode_model_slots", "Requests that a model can run at once, by site.") { load($0)?.slots }
        gauge("meshnode_model_running", "Requests running, by site.") { load($0)?.running }
        gauge("meshnode_model_waiting", "Queued requests, by site.") { load($0)?.waiting }
    }
}

extension MetricsPage.Format {
    /// The client's preferred format according to its `Accept` headers (RFC 9110 §12.5.1). Defaults to text.
    init(accept: [String]) {
        var openMetrics = 0.0
        var text = 0.0
        for range in accept.joined(separator: ",").split(separator: ",") {
            let parts = range.split(separator: ";").map { $0.trimmed.lowercased() }
            let quality = parts.dropFirst().first { $0.hasPrefix("q=") }.flatMap { Double($0.dropFirst(2)) } ?? 1
            switch parts.first {
            case "application/openmetrics-text": openMetrics = max(openMetrics, quality)
            case "text/plain", "text/*", "*/*": text = max(text, quality)
            default: continue
            }
        }
        self = openMetrics > 0 && openMetrics >= text ? .openMetrics : .text
    }

    var contentType: StaticString {
        switch self {
        case .text: "text/plain; version=0.0.4; charset=utf-8"
        case .openMetrics: "application/openmetrics-text; version=1.0.0; charset=utf-8"
        }
    }
}
