import Gossip

/// How a kind of server is probed, and which of its options are likely to fix a fault.
package struct ProbeRules: Sendable {
    let template: String
    let tools: String
    let reasoning: String
    let schema: String
    /// Whether a lack of tools comes from its options, and not from the model.
    var needsToolParser = false
    /// Keeps a server that loads models on request from doing so for a probe.
    var queryAgainstLoading = ""

    private static let general = ProbeRules(
        template: "the chat template", tools: "the tool parser", reasoning: "the reasoning parser", schema: "the version")

    /// For a cluster, whose servers may be of any kind.
    static let ofWorkers = ProbeRules(
        template: "the workers' chat template", tools: "the workers' tool parser",
        reasoning: "the workers' reasoning parser", schema: "the workers' version")

    /// What an operator should look at.
    package static func advice(on fault: ProbeFault, engine: String?) -> String {
        let profile = ServerKinds.named(engine)
        let rules = profile?.probing ?? general
        let options =
            switch fault {
            case .markersInText, .toolResultRejected, .serversDiffer: rules.template
            case .noToolParser, .callAsText, .callLost: rules.tools
            case .reasoningInText: rules.reasoning
            case .schemaIgnored: rules.schema
            }
        return "check \(options) of \(profile?.name ?? "its server")"
    }
}

extension ProbeFault {
    /// The check that finds it.
    package var check: ProbeCheck? {
        switch self {
        case .markersInText: .cleanEnd
        case .reasoningInText: .reasoning
        case .noToolParser, .callAsText, .callLost: .toolCall
        case .toolResultRejected: .toolResult
        case .schemaIgnored: .schema
        case .serversDiffer: nil
        }
    }
}
