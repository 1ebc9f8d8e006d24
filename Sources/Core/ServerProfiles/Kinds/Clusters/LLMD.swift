/// The gateway of llm-d, before servers of vLLM. It gives each poll to any one of them, so it cannot be recognized, and its metrics would be those
/// of a random server. An entry names it as its `engine`.
struct LLMD: ServerProfile {
    let name: String? = "llm-d"
    let checkedVersions: [CheckedVersion] = [.read("ebab68792")]
    let isCluster = true
    let requestRules = RequestRules(takesSalt: true)
    let probing: ProbeRules? = .ofWorkers

    func interpret(_ card: inout ModelCard) { VLLM().interpret(&card) }
}
