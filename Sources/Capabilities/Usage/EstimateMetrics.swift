import Base
import Gossip
import Routing
import Selection

extension RoutingView {
    /// Adds the metrics that compare the estimates of site selection with what happened.
    func addEstimateMetrics(to page: inout MetricsPage) {
        // An adapter shares the record of its parent.
        let candidates = models.flatMap { routes[$0]?.candidates ?? [] }.filter { $0.variant.parent == nil }
        let records = candidates.compactMap { candidate in candidate.trackRecord.map { (candidate, $0) } }.prefix(
            ModelMetrics.maxSeries)
        func counter(_ name: String, _ help: String, _ value: (TrackRecord) -> Double) {
            page.family(.counter, name, help) { series in
                for (candidate, record) in records {
                    series.add(
                        ["model": candidate.variant.id, "site": candidate.node.siteName, "peer": "\(candidate.node)"],
                        value(record))
                }
            }
        }
        counter("meshnode_estimated_streams_total", "Answered streams that had several servers to choose from.") {
            Double($0.streams)
        }
        counter(
            "meshnode_expected_wait_seconds_total",
            "Expected time to the first token of streams that had a choice of servers.",
            \.expectedWaitSeconds)
        counter(
            "meshnode_real_wait_seconds_total", "Real time to the first token of streams that had a choice of servers.",
            \.realWaitSeconds)
        counter(
            "meshnode_wait_error_seconds_total", "Absolute differences between streams' expected and real waits.",
            \.waitErrorSeconds)
        counter("meshnode_expected_cached_tokens_total", "Prompt tokens that site selection expected in a server's cache.") {
            Double($0.expectedCachedTokens)
        }
    }
}
