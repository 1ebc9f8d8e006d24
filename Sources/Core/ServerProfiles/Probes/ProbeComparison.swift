import Gossip

extension ProbeConversation {
    /// Whether all kinds of server make the same prompt of it with the same template. Each writes the JSON of tools in its own way.
    package var isComparableAcrossEngines: Bool { self == .question || self == .turns }
}

extension ProbeResults {
    /// What holds for a pool, in which any server may get a request. Nil if none has answered a probe.
    package init?(ofPool servers: [Observation]) {
        let probed = servers.filter { $0.probe != nil }
        let all = probed.compactMap(\.probe)
        guard let first = all.first else { return nil }
        self = first
        passed = passed.filter { check in all.allSatisfy { $0.passed.contains(check) } }
        faults = ProbeFault.allCases.filter { fault in all.contains { $0.faults.contains(fault) } }
        let hasOneEngine = Set(probed.map { [$0.engine, $0.engineVersion] }).count == 1
        let differing = ProbeConversation.allCases.filter { conversation in
            Set(all.compactMap { $0.promptTokens[conversation.rawValue] }).count > 1
        }
        for conversation in differing { promptTokens[conversation.rawValue] = nil }
        if differing.contains(where: { hasOneEngine || $0.isComparableAcrossEngines }) { faults.append(.serversDiffer) }
    }

    /// A LoRA adapter is not probed, and shares the faults of its base model.
    package var forAdapters: ProbeResults? {
        guard !faults.isEmpty else { return nil }
        var shared = ProbeResults()
        shared.faults = faults
        return shared
    }

    /// A model's name without its owner and its spelling: `Qwen/Qwen3-8B` and `qwen3:8b` both become `qwen38b`.
    package static func plainName(of model: String) -> String {
        (model.split(separator: "/").last ?? "").lowercased().replacing(":latest", with: "").filter {
            $0.isLetter || $0.isNumber
        }
    }
}
