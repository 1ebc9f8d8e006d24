import Testing

@testable import Backends

@Suite struct PrometheusGaugesTests {
    @Test func gauges() {
        let text = """
            # HELP vllm:num_requests_running x
            vllm:num_requests_running{model_name="a",engine="0"} 2.0
            vllm:num_requests_running{model_name="b"} 3
            vllm:num_requests_running_total 99
            llamacpp:requests_processing 1
            vllm:num_requests_waiting NaN
            broken
            """
        let gauges = PrometheusGauges(
            Array(text.utf8),
            names: ["vllm:num_requests_running", "vllm:num_requests_waiting", "llamacpp:requests_processing"])
        #expect(gauges["vllm:num_requests_running"] == 5)
        #expect(gauges["llamacpp:requests_processing"] == 1)
        #expect(gauges["vllm:num_requests_waiting"] == nil)
    }
}
