import Base
import Selection
import Transport

/// The Shepherd Model Gateway, formerly SGLang's router. It passes `cache_salt` on, and collects its workers' metrics.
struct SMG: ServerProfile {
    let name: String? = "smg"
    let loopbackSetting: String? = "--host 127.0.0.1"
    let checkedVersions: [CheckedVersion] = [.run("1.13.0")]
    let owners = ["self_hosted"]
    let isCluster = true
    /// It fails while no worker is healthy.
    let readiness: ReadinessRoute? = ReadinessRoute(path: "/readiness")
    let requestRules = RequestRules(takesSalt: true)
    let probing: ProbeRules? = .ofWorkers

    var gauges: LoadGauges {
        var gauges = LoadGauges(combining: [VLLM().gauges, SGLang().gauges], at: "/engine_metrics")
        // One worker that sleeps does not stop the others.
        gauges.awake = []
        gauges.modelLabel = "model_name"
        return gauges
    }

    /// It has `tools` and `responses` for every worker that it knows nothing of, so those say nothing.
    private static let modelTypes: [String: Capabilities] = [
        "chat": .chat, "completions": .completions, "embeddings": .embeddings, "rerank": .rerank, "vision": .images,
    ]

    func describe(_ cards: [ModelCard], _ poll: ServerPoll, in report: inout ServerReading) async throws(TransportError) {
        try await poll.readLoad(gauges, into: &report)
        for card in cards {
            let entries = try await workerEntries(of: card.id, poll)
            let contextTokens = entries.compactMap { $0["context_length"]?.positiveInteger }.min()
            report.amend(card.names) { $0.contextTokens = $0.contextTokens ?? contextTokens }
            report.serverCounts[card.id] = entries.isEmpty ? nil : entries.count
        }
    }

    func abilities(of model: String, _ poll: ServerPoll) async throws(TransportError) -> Abilities? {
        let types = try await workerEntries(of: model, poll).map { $0["model_type"]?.items?.compactMap(\.text) ?? [] }
        var detected = Abilities()
        for (type, capability) in Self.modelTypes where !types.isEmpty && types.allSatisfy({ $0.contains(type) }) {
            detected.record(capability, true)
        }
        return detected
    }

    /// What each healthy worker says of a model. Empty if the list needs another key than the node's.
    private func workerEntries(of model: String, _ poll: ServerPoll) async throws(TransportError) -> [WireValue] {
        let workers = try await poll.jsonOnce("/workers")?["workers"]?.items ?? []
        let answering = workers.filter { $0["is_healthy"]?.truth == true && $0["worker_type"]?.text != "prefill" }
        return answering.compactMap { worker in worker["models"]?.items?.first { $0["id"]?.text == model } }
    }
}
