import APITypes
import Base
import Gossip
import LocalModels
import Testing

@testable import Routing
@testable import Usage

@Suite("Request metrics")
struct MetricsTests {
    private static let me = NodeID(site: "a", node: "a1")
    private static let other = NodeID(site: "b", node: "b1")

    private func account(
        _ model: String, entry: NodeID = Self.me, server: NodeID? = Self.me,
        _ change: (inout RequestLabels) -> Void = { _ in }
    ) -> RequestRecord {
        var labels = RequestLabels(
            user: "u", subject: "u", model: model, route: .chat, entry: entry, server: server, outcome: .answered,
            status: 200)
        change(&labels)
        return RequestRecord(
            id: RequestID("r"), at: 0, labels: SharedLabels(labels), tokens: TokenCount(input: 10, output: 5, cached: 4),
            firstTokenMilliseconds: 20, milliseconds: 100)
    }

    private func lines(_ metrics: ModelMetrics) -> [Substring] {
        var page = MetricsPage()
        metrics.addEntered(to: &page)
        metrics.addServed([], to: &page)
        return page.document.split(separator: "\n")
    }

    @Test("A request is counted at its entry node and at its serving node")
    func sides() {
        let metrics = ModelMetrics(me: Self.me)
        metrics.take([account("home")])
        metrics.take([account("away", server: Self.other)])
        metrics.take([account("theirs", entry: Self.other)])
        let lines = lines(metrics)
        let entered = "meshnode_inference_requests_total"
        #expect(lines.contains("\(entered){model=\"home\",site=\"a\",outcome=\"answered\"} 1"))
        #expect(lines.contains("\(entered){model=\"away\",site=\"b\",outcome=\"answered\"} 1"))
        #expect(!lines.contains { $0.hasPrefix("\(entered){model=\"theirs\"") })
        #expect(lines.contains("meshnode_cached_tokens_total{model=\"home\",site=\"a\"} 4"))
        #expect(lines.contains("meshnode_time_to_first_token_seconds_bucket{model=\"away\",site=\"b\",le=\"0.025\"} 1"))
        #expect(lines.contains("vllm:prompt_tokens_total{model_name=\"theirs\"} 10"))
        #expect(lines.contains("vllm:request_time_per_output_token_seconds_sum{model_name=\"home\"} 0.02"))
        #expect(!lines.contains { $0.hasPrefix("vllm:prompt_tokens_total{model_name=\"away\"") })
    }

    @Test("A response continued at a second site is one request, with the tokens of both")
    func parts() {
        let metrics = ModelMetrics(me: Self.me)
        let first = account("m") { ($0.wasContinued, $0.outcome) = (true, .interrupted) }
        let second = account("m", server: Self.other) { $0.isContinuation = true }
        metrics.take([first])
        metrics.take([second])
        let requests = lines(metrics).filter { $0.hasPrefix("meshnode_inference_requests_total{") }
        #expect(requests == ["meshnode_inference_requests_total{model=\"m\",site=\"b\",outcome=\"answered\"} 1"])
        let output = lines(metrics).filter { $0.hasPrefix("meshnode_output_tokens_total{") }
        #expect(output.count == 2 && output.allSatisfy { $0.hasSuffix(" 5") })
    }

    @Test("The number of series is bounded, however many models other sites name")
    func limit() {
        let metrics = ModelMetrics(me: Self.me)
        for number in 0..<1000 { metrics.take([account("m\(number)", server: Self.other)]) }
        let requests = lines(metrics).filter { $0.hasPrefix("meshnode_inference_requests_total{") }
        #expect(requests.count == ModelMetrics.maxSeries + 1)
        let others = 1000 - ModelMetrics.maxSeries
        #expect(
            requests.contains(
                "meshnode_inference_requests_total{model=\"other\",site=\"other\",outcome=\"answered\"} \(others)"))
    }
}
