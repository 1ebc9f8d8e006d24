import Gossip
import Selection

extension ProbeConversation {
    /// Whether all kinds of server make the same prompt of it with the same template. Each writes the JSON of tools in its own way.
    package var isComparableAcrossEngines: Bool { self == .question || self == .turns }
}

extension ProbeResults {
    /// A pool keeps requests for these from its servers that have failed a probe of them.
    package static let avoidedInPools: Capabilities = [.chat, .tools, .structuredOutput]

    /// What holds for a pool. Nil if none of its servers has answered a probe.
    package init?(ofPool servers: [Observation]) {
        let probed = servers.filter { $0.probe != nil }
        let all = probed.compactMap(\.probe)
        guard let first = all.first else { return nil }
        self = first
        passed = passed.filter { check in all.allSatisfy { $0.passed.contains(check) } }
        let failed = all.map { Capabilities($0.faults.map(\.capability)) }
        let workingSomewhere = Capabilities(failed.map(Self.avoidedInPools.subtracting))
        faults = ProbeFault.allCases.filter { fault in
            fault.capability.isDisjoint(with: workingSomewhere) && all.contains { $0.faults.contains(fault) }
        }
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
