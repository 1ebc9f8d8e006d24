import Gossip
import Routing

extension ModelMetrics {
    /// What requests took that came to this node, wherever they were answered.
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
            "Inference requests that came to this node, by the site that answered or failed, and how they ended."
        ) { series in
            for (name, meter) in meters {
                for (outcome, count) in zip(RequestRecord.Outcome.allCases, meter.outcomes) where count.value > 0 {
                    series.add(["model": name.model, "site": name.site, "outcome": outcome.rawValue], count.value)
                }
            }
        }
        family(.counter, "meshnode_input_tokens_total", "Tokens of their prompts.") { $0.add($1, $2.inputTokens.total) }
        family(.counter, "meshnode_cached_tokens_total", "Of those, tokens that lay in a server's cache.") {
            $0.add($1, $2.cachedTokens.value)
        }
        family(.counter, "meshnode_output_tokens_total", "Tokens of their answers.") { $0.add($1, $2.outputTokens.total) }
        family(.histogram, "meshnode_time_to_first_token_seconds", "From a request's head to its answer's first piece.") {
            $0.add($1, $2.firstToken.counts)
        }
        family(.histogram, "meshnode_request_duration_seconds", "From a request's head to its answer's end.") {
            $0.add($1, $2.duration.counts)
        }
    }

    /// What ran here, under the names that vLLM has for the same: dashboards and autoscalers made for it work on nodes too.
    func addServed(_ models: [LocalModel], to page: inout MetricsPage) {
        let meters = all.served
        page.family(.gauge, "vllm:num_requests_running", "Requests that have a slot.") { series in
            for model in models { series.add(["model_name": model.id], model.loadReport.running) }
        }
        page.family(.gauge, "vllm:num_requests_waiting", "Requests in line for a slot.") { series in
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
        counter("vllm:prompt_tokens_total", "Tokens of prompts.") { $0.inputTokens.total }
        counter("vllm:generation_tokens_total", "Tokens of answers.") { $0.outputTokens.total }
        histogram("vllm:request_prompt_tokens", "Tokens of a prompt.") { $0.inputTokens }
        histogram("vllm:request_generation_tokens", "Tokens of an answer.") { $0.outputTokens }
        histogram("vllm:time_to_first_token_seconds", "From a request's arrival to its first token.") { $0.firstToken }
        histogram("vllm:request_time_per_output_token_seconds", "From one token to the next, by request.") { $0.tokenTime }
        histogram("vllm:e2e_request_latency_seconds", "From a request's arrival to its last token.") { $0.duration }
        page.family(.histogram, "vllm:request_queue_time_seconds", "In line for a slot.") { series in
            for model in models { series.add(["model_name": model.id], model.gate.snapshot.statistics.waits) }
        }
    }
}
