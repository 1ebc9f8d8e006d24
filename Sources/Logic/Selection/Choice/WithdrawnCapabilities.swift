import Gossip

extension ProbeFault {
    /// What does not work because of it.
    package var capability: Capabilities {
        switch self {
        case .noToolParser, .callAsText, .callLost, .toolResultRejected: .tools
        case .schemaIgnored: .structuredOutput
        case .reasoningInText: .reasoning
        case .markersInText, .serversDiffer: []
        }
    }
}

extension Variant {
    /// The capabilities that have failed its probe. One that its site declares is never withdrawn.
    package var withdrawnCapabilities: Capabilities {
        guard let probe, capabilities.provenance != .declared else { return [] }
        let failed = Capabilities(probe.faults.map(\.capability))
        return reasoning == nil ? failed : failed.subtracting(.reasoning)
    }

    /// The withdrawn capabilities that it still serves if nobody else can. A server without a tool parser simply lacks tools.
    package var unreliableCapabilities: Capabilities {
        withdrawnCapabilities.subtracting(probe?.faults.contains(.noToolParser) == true ? .tools : [])
    }
}
