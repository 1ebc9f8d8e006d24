/// NVIDIA's `trtllm-serve`.
struct TensorRTLLM: ServerProfile {
    let name: String? = "TensorRT-LLM"
    let checkedVersions: [CheckedVersion] = [.read("00057725")]
    let owners = ["tensorrt_llm"]
    let readiness: ReadinessRoute? = ReadinessRoute(path: "/health", failure: "the engine of its server has died")

    /// Reading its `/metrics` would take the statistics away from the site's own collector.
    let gauges = LoadGauges(
        path: "/prometheus/metrics", running: ["trtllm_num_requests_running"], waiting: ["trtllm_num_requests_waiting"])

    let requestRules = RequestRules(takesSalt: true)

    let errors = ErrorWords(promptTooLong: [
        "should not exceed max_num_tokens", "should not exceed max_seq_len", "`splited_prompt_len`",
    ])
}
