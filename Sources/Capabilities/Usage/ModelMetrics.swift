import Base
import Gossip
import LocalModels
import Routing

/// Request metrics by model and site, derived from accounting records. All workers update them as requests end.
///
/// Only catalog models have records, but other sites choose their names, so series beyond a limit are counted as `other`.
final class ModelMetrics: Sendable {
    /// The labels of one series.
    struct Name: Hashable {
        var model: String
        /// The site that answered or failed, or `none`.
        var site: String

        static let other = Name(model: "other", site: "other")
    }

    /// The metrics of one series.
    final class Meter: Sendable {
        let outcomes = RequestRecord.Outcome.allCases.map { _ in SharedCounter() }
        let inputTokens = Histogram(bounds: HistogramBounds.tokens)
        let outputTokens = Histogram(bounds: HistogramBounds.tokens)
        let cachedTokens = SharedCounter()
        let firstToken = Histogram(bounds: HistogramBounds.waits, unit: 1e-3)
        let duration = Histogram(bounds: HistogramBounds.requests, unit: 1e-3)
        /// Microseconds.
        let tokenTime = Histogram(bounds: HistogramBounds.tokenTimes, unit: 1e-6)
    }

    static let maxSeries = 200

    private let me: NodeID
    private let entered = Locked<[Name: Meter]>([:])
    private let served = Locked<[Name: Meter]>([:])

    init(me: NodeID) { self.me = me }

    /// Counts finished requests.
    func take(_ records: [RequestRecord]) {
        var meters = LabelMemo<(entered: Meter?, served: Meter?)>()
        for record in records {
            let (entered, served) = meters.value(for: record.labels, self.meters)
            entered?.add(record)
            served?.add(record)
        }
    }

    private func meters(of labels: borrowing RequestLabels) -> (entered: Meter?, served: Meter?) {
        let site = labels.server?.siteName ?? labels.failedSite ?? "none"
        return (
            labels.entry == me ? Self.meter(entered, Name(model: labels.model, site: site)) : nil,
            labels.server == me ? Self.meter(served, Name(model: labels.model, site: me.site)) : nil
        )
    }

    private static func meter(_ table: borrowing Locked<[Name: Meter]>, _ name: Name) -> Meter {
        table.withLock { meters in
            if let meter = meters[name] { return meter }
            let seriesName = meters.count < maxSeries ? name : .other
            if let meter = meters[seriesName] { return meter }
            let meter = Meter()
            meters[seriesName] = meter
            return meter
        }
    }

    /// The meters of requests that entered at this node, and of those that ran here.
    var all: (entered: [(Name, Meter)], served: [(Name, Meter)]) {
        func sorted(_ meters: [Name: Meter]) -> [(Name, Meter)] {
            meters.sorted { ($0.key.model, $0.key.site) < ($1.key.model, $1.key.site) }.map { ($0.key, $0.value) }
        }
        return (sorted(entered.withLock { $0 }), sorted(served.withLock { $0 }))
    }
}

extension ModelMetrics.Meter {
    fileprivate func add(_ record: RequestRecord) {
        let tokens = record.tokens
        // A site that only resumed a response did not get the user's prompt, and its first token was not the response's first.
        if !record.labels.values.isContinuation {
            inputTokens.add(tokens.input)
            if let first = record.firstTokenMilliseconds { firstToken.add(first) }
        }
        outputTokens.add(tokens.output)
        cachedTokens.add(tokens.cached)
        guard !record.labels.values.wasContinued else { return }
        outcomes[RequestRecord.Outcome.allCases.firstIndex(of: record.labels.values.outcome) ?? 0].add()
        guard record.labels.values.server != nil else { return }
        duration.add(record.milliseconds)
        if let first = record.firstTokenMilliseconds, tokens.output > 1 {
            tokenTime.add((record.milliseconds - first) * 1000 / (tokens.output - 1))
        }
    }
}

extension ModelMetrics {
    /// Adds the metrics of requests that entered at this node, wherever they ran.
    func addEntered(to page: inout MetricsPage) {
        let meters = all.entered
        func family(
            _ kind: MetricsPage.Kind, _ name: String, _ help: String,
            _ add: (inout MetricSeries, MetricSeries.Labels, Meter) -> Void
        ) {
            page.family(kind, name, help) { series in
                for (name, meter) in meters { add(&series, ["model": name.model, "site": name.site], meter) }
            }
        }
        page.family(
            .counter, "meshnode_inference_requests_total",
            "Inference requests received by this node, by the site that answered or failed, and by outcome."
        ) { series in
            for (name, meter) in meters {
                for (outcome, count) in zip(RequestRecord.Outcome.allCases, meter.outcomes) where count.value > 0 {
                    series.add(["model": name.model, "site": name.site, "outcome": outcome.rawValue], count.value)
                }
            }
        }
        family(.counter, "meshnode_input_tokens_total", "Prompt tokens of requests received by this node.") {
            $0.add($1, $2.inputTokens.total)
        }
        family(.counter, "meshnode_cached_tokens_total", "Prompt tokens served from a server's cache.") {
            $0.add($1, $2.cachedTokens.value)
        }
        family(.counter, "meshnode_output_tokens_total", "Output tokens of requests received by this node.") {
            $0.add($1, $2.outputTokens.total)
        }
        family(.histogram, "meshnode_time_to_first_token_seconds", "Time from request headers to the first response chunk.")
        {
            $0.add($1, $2.firstToken.counts)
        }
        family(.histogram, "meshnode_request_duration_seconds", "Time from request headers to the end of the response.") {
            $0.add($1, $2.duration.counts)
        }
    }

    /// Adds the metrics of requests that ran here, under vLLM's names, so that its dashboards and autoscalers work with nodes too.
    func addServed(_ models: [LocalModel], to page: inout MetricsPage) {
        let meters = all.served
        page.family(.gauge, "vllm:num_requests_running", "Requests that have a slot.") { series in
            for model in models { series.add(["model_name": model.id], model.loadReport.running) }
        }
        page.family(.gauge, "vllm:num_requests_waiting", "Requests queued for a slot.") { series in
            for model in models { series.add(["model_name": model.id], model.loadReport.waiting) }
        }
        func counter(_ name: String, _ help: String, _ value: (Meter) -> Int) {
            page.family(.counter, name, help) { series in
                for (name, meter) in meters { series.add(["model_name": name.model], value(meter)) }
            }
        }
        func histogram(_ name: String, _ help: String, _ histogram: (Meter) -> Histogram) {
            page.family(.histogram, name, help) { series in
                for (name, meter) in meters { series.add(["model_name": name.model], histogram(meter).counts) }
            }
        }
        counter("vllm:prompt_tokens_total", "Prompt tokens.") { $0.inputTokens.total }
        counter("vllm:generation_tokens_total", "Output tokens.") { $0.outputTokens.total }
        histogram("vllm:request_prompt_tokens", "Prompt tokens per request.") { $0.inputTokens }
        histogram("vllm:request_generation_tokens", "Output tokens per request.") { $0.outputTokens }
        histogram("vllm:time_to_first_token_seconds", "Time from a request's arrival to its first token.") { $0.firstToken }
        histogram("vllm:request_time_per_output_token_seconds", "Time between output tokens, per request.") { $0.tokenTime }
        histogram("vllm:e2e_request_latency_seconds", "Time from a request's arrival to its last token.") { $0.duration }
        page.family(.histogram, "vllm:request_queue_time_seconds", "Time queued for a slot.") { series in
            for model in models { series.add(["model_name": model.id], model.gate.snapshot.statistics.waits) }
        }
    }
}
