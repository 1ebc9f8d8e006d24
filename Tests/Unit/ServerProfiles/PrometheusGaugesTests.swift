import Testing

@testable import ServerProfiles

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

    @Test func eachRequestOfAPipelineCountsOnce() {
        let text = """
            sglang:num_running_reqs{dp_rank="0",pp_rank="0",tp_rank="0"} 5
            sglang:num_running_reqs{dp_rank="0",pp_rank="1",tp_rank="0"} 5
            sglang:num_running_reqs{dp_rank="1",pp_rank="0",tp_rank="0"} 2
            """
        #expect(ServerLoad(Array(text.utf8), SGLang().gauges).running == 7)
    }

    @Test func eachGroupOfTensorRanksCountsOnce() {
        let text = """
            sglang:num_running_reqs{dp_rank="0",tp_rank="0"} 5
            sglang:num_running_reqs{dp_rank="0",tp_rank="1"} 5
            sglang:num_running_reqs{dp_rank="1",tp_rank="2"} 2
            sglang:num_running_reqs{dp_rank="1",tp_rank="3"} 2
            """
        #expect(ServerLoad(Array(text.utf8), SGLang().gauges).running == 7)
    }

    @Test(arguments: [("1000", 32_000), ("None", nil), ("1e99", nil)] as [(String, Double?)])
    func vLLMTellsTheSizeOfEachEnginesMemory(blocks: String, tokens: Double?) {
        let lines = (0..<2).map {
            #"vllm:cache_config_info{_block_size="1",block_size="16",engine="\#($0)",num_gpu_blocks="\#(blocks)"} 1.0"#
        }
        #expect(ServerLoad(Array(lines.joined(separator: "\n").utf8), VLLM().gauges).memoryTokens == tokens)
    }

    @Test(arguments: [(1, 0, false), (0, 1, true), (0, 0, true)])
    func vLLMIsAsleepUnlessAwake(awake: Int, offloaded: Int, isAsleep: Bool) {
        let text = """
            vllm:engine_sleep_state{engine="0",sleep_state="awake"} \(awake).0
            vllm:engine_sleep_state{engine="0",sleep_state="weights_offloaded"} \(offloaded).0
            """
        #expect(ServerLoad(Array(text.utf8), VLLM().gauges).isAsleep == isAsleep && !ServerLoad([], VLLM().gauges).isAsleep)
    }
}
