import Gossip
import Selection
import ServerProfiles

extension Variant {
    /// Adds what a poll has shown of the weights to what is declared.
    ///
    /// - Parameters:
    ///   - earlier: the variant until now.
    ///   - keepsEarlier: whether the server is down, so that what it reported earlier still holds.
    mutating func addWeights(of observed: Observation, earlier: Variant, keepsEarlier: Bool) {
        if revision.value == nil { revision = Fact(observed.revision, .observed) }
        evidence = observed.evidence.bounded
        // The variant's ID is made of the vector, and is not to change with its rounding.
        if let known = earlier.evidence?.vector, evidence?.vector?.isClose(to: known) == true { evidence?.vector = known }
        guard keepsEarlier else { return }
        if revision.value == nil, earlier.revision.provenance == .observed { revision = earlier.revision }
        var kept = earlier.evidence ?? observed.evidence
        kept.differingServers = observed.evidence.differingServers
        evidence = kept.bounded
    }
}
