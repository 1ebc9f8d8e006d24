import Gossip
import Selection

/// What a caller asks vectors of: a name as it is written, with the revision and the data type of `Mesh-Require`.
struct VectorName: Codable, Hashable, Sendable {
    var name: String
    var revision: String?
    var dtype: String?

    var id: String {
        let required = [revision.map { "revision=\($0)" }, dtype.map { "dtype=\($0)" }].compactMap(\.self)
        return ([name] + required).joined(separator: "; ")
    }
}

extension VectorName {
    init(_ name: String, _ needs: RequestNeeds) { self.init(name: name, revision: needs.revision, dtype: needs.dtype) }
}

/// The weights that a site's vectors under one name stay with.
struct VariantChoice: Codable, Sendable {
    static let recordKind = "variant"

    let name: VectorName
    var weights: Weights
    /// Whether the weights are this site's. They remain so if it is renamed.
    let isOwn: Bool
    /// Whether the name allows only some of the model's offers, as `NAME@SITE` does.
    let isNarrowed: Bool
}

/// Orders the records of one name, so that replicas agree on the greatest.
///
/// Of two first choices the earlier wins, since more vectors have been made with it. An operator's move wins over both, and over the moves
/// that its replica has seen. The lowest bits count how often evidence was added, which never changes the order of two choices.
enum ChoiceVersion {
    private static let stepsPerChoice: Int64 = 64

    static func first(atMilliseconds now: Int64) -> Int64 { -now * stepsPerChoice }

    static func move(after known: Int64?, atMilliseconds now: Int64) -> Int64 {
        let latest = Int64.max / stepsPerChoice - 1
        return min(max((known ?? 0) / stepsPerChoice + 1, now), latest) * stepsPerChoice
    }

    /// Nil if evidence has been added too often.
    static func withMoreEvidence(than known: Int64) -> Int64? {
        known & (stepsPerChoice - 1) == stepsPerChoice - 1 ? nil : known + 1
    }
}

extension [Candidate] {
    /// The offer whose weights become a name's first choice. It does not depend on who asks first.
    ///
    /// The site's own wins in any state. Then come the offers that all users here may use, those that run, and the site's name.
    func preferredForVectors(ownSite: String) -> Candidate? {
        func rank(_ candidate: Candidate) -> (Int, Int, Int, Int, String) {
            let variant = candidate.variant
            let isOwn = candidate.node.siteName == ownSite
            let isClosed = !isOwn && (variant.highAssurance || variant.policy == "local")
            let readiness = candidate.state == .running ? 0 : candidate.isComing ? 1 : 2
            return (isOwn ? 0 : 1, isClosed ? 1 : 0, variant.isRestricted ? 1 : 0, readiness, "\(candidate.node)")
        }
        return self.min { rank($0) < rank($1) }
    }
}
