import Dialects
import Transport

/// `meshnode emulate inference`, which has llama.cpp's `/props` and vLLM's metrics.
struct SimulatedServer: ServerProfile {
    let name: String? = "simulated"
    let checkedVersions: [CheckedVersion] = []
    let owners = ["meshnode-simulation"]
    let readiness: ReadinessRoute? = ReadinessRoute(path: "/health")
    let trustedRoutes = TranslatableRequest.allCases
    let requestRules = RequestRules(prefixStyle: .fields)

    func describe(_ cards: [ModelCard], _ poll: ServerPoll, in report: inout ServerReading) async throws(TransportError) {
        try await LlamaCpp().describe(cards, poll, VLLM().gauges, in: &report)
    }
}
