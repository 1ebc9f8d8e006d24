import Gossip

extension ProbeFault {
    /// What does not work because of it.
    package var capability: Capabilities {
        switch self {
        case .noToolParser, .callAsText, .callLost, .toolResultRejected: .tools
        case .schemaIgnored: .structuredOutput
        case .reasoningInText: .reasoning
        case .markersInText: .chat
        case .serversDiffer: []
        }
    }

    /// What a user whose request is refused for it can do.
    var remedy: String {
        let omitted =
            switch capability {
            case .tools: "leave out the tools, "
            case .structuredOutput: "leave out the schema, "
            case .reasoning: "do not ask for reasoning, "
            default: ""
            }
        return omitted + "choose another model, or ask the site's operator to run meshnode probe"
    }
}

extension [ProbeFault] {
    /// The first that breaks one of these capabilities.
    package func first(breaking needed: Capabilities) -> ProbeFault? { first { !$0.capability.isDisjoint(with: needed) } }
}

extension Variant {
    /// The capabilities that have failed its probe, declared or not. It gets no request that needs one.
    package var withdrawnCapabilities: Capabilities {
        guard let probe else { return [] }
        return Capabilities(probe.faults.map(\.capability))
    }
}
