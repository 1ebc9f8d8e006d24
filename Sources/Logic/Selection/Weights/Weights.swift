import Gossip

/// The evidence of which weights answer for a model's entry. Use `compared(to:)`, and not `==`, to find out whether two are the same.
public struct Weights: Codable, Hashable, Sendable {
    public enum Likeness: Sendable { case same, different, unknown }

    /// What users see, and may ask for, in place of a revision or a data type that is not known.
    public static let unknown = "unknown"

    /// The site of the entry. Its replicas count as one.
    public var site: String
    public var model: String
    /// Only if it is declared: servers report the path that they were started with, which differs between sites.
    public internal(set) var repository: String?
    public internal(set) var revision: String?
    public internal(set) var dtype: String?
    var digest: String?
    var shape: String?
    var vector: VectorSketch?

    init(site: String, model: String) {
        self.site = site
        self.model = model
    }

    public init(of variant: Variant, at site: String) {
        self.init(variant.evidence, revision: variant.revision.value, dtype: variant.dtype.value)
        self.site = site
        model = variant.id
        if variant.repository.provenance == .declared { repository = variant.repository.value }
    }

    /// The weights at one server of an entry, to compare with those at another.
    public init(_ evidence: WeightsEvidence?, revision: String?, dtype: String?) {
        self.init(site: "", model: "")
        self.revision = revision
        self.dtype = dtype
        digest = evidence?.digest
        shape = evidence?.shape
        vector = evidence?.vector
    }

    // MARK: Comparison

    /// The strongest evidence that both have decides. Without any, an entry is the same as itself, and unknown beside any other.
    public func compared(to other: Weights) -> Likeness {
        if let vector, let otherVector = other.vector { return vector.isClose(to: otherVector) ? .same : .different }
        let digests = Self.compare(digest, other.digest, by: Self.compareDigests)
        if digests == .different { return .different }
        // A server may convert the weights of a commit when it loads them.
        if digests == .same, digest?.hasPrefix(Self.commitKind) == false { return .same }
        if let shape, let otherShape = other.shape, shape != otherShape { return .different }
        if Self.compare(dtype, other.dtype, by: Self.compareDtypes) == .different { return .different }
        if digests == .same { return .same }
        if let repository, let otherRepository = other.repository, repository != otherRepository,
            repository.lowercased() != otherRepository.lowercased()
        {
            return .different
        }
        let revisions = Self.compare(revision, other.revision, by: Self.compareRevisions)
        if revisions != .unknown { return revisions }
        return site == other.site && model == other.model ? .same : .unknown
    }

    /// Adds what is known only of the other, if they are the same weights.
    public func completed(by other: Weights) -> Weights {
        guard compared(to: other) == .same else { return self }
        var completed = self
        completed.repository = repository ?? other.repository
        completed.revision = revision ?? other.revision
        completed.dtype = dtype ?? other.dtype
        completed.digest = digest ?? other.digest
        completed.shape = shape ?? other.shape
        completed.vector = vector ?? other.vector
        return completed
    }

    /// Begins the digest of a commit of a repository.
    public static let commitKind = "commit:"
    /// Git abbreviates a commit to no fewer digits.
    private static let minCommitDigits = 7
    /// Names that stand for other weights at other times.
    private static let movingRevisions: Set<String> = ["main", "master", "latest", unknown]

    private static func compare(_ one: String?, _ other: String?, by comparison: (String, String) -> Likeness) -> Likeness {
        guard let one, let other else { return .unknown }
        return comparison(one, other)
    }

    private static func compareDigests(_ one: String, _ other: String) -> Likeness {
        if one == other { return .same }
        return one.prefix { $0 != ":" } == other.prefix { $0 != ":" } ? .different : .unknown
    }

    private static func compareRevisions(_ one: String, _ other: String) -> Likeness {
        if movingRevisions.contains(one) || movingRevisions.contains(other) { return .unknown }
        return isOneRevision(one, other) ? .same : .different
    }

    private static func isOneRevision(_ one: String, _ other: String) -> Bool {
        if one == other { return true }
        let areCommits = [one, other].allSatisfy { $0.utf8.count >= minCommitDigits && $0.allSatisfy(\.isHexDigit) }
        return areCommits && (one.hasPrefix(other) || other.hasPrefix(one))
    }

    private static func compareDtypes(_ one: String, _ other: String) -> Likeness {
        if one == other { return .same }
        if one == "auto" || other == "auto" { return .unknown }
        return plainDtype(one) == plainDtype(other) ? .same : .different
    }

    private static let dtypeSynonyms = [
        "fp32": "f32", "float32": "f32", "float": "f32", "fp16": "f16", "float16": "f16", "half": "f16", "bfloat16": "bf16",
        "float8": "fp8", "f8": "fp8",
    ]

    private static func plainDtype(_ name: String) -> String {
        let plain = name.lowercased().filter { $0.isLetter || $0.isNumber }
        return dtypeSynonyms[plain] ?? plain
    }

    // MARK: What users see and ask for

    private static let idDigits = VectorSketch.projectionCount / 4

    /// A short name, made from the strongest evidence. Rounding may change a digit of an embedder's, which `isNamed` allows for.
    public var id: String {
        let digits = String(vector?.signs ?? hashOfFacts, radix: 16)
        return String(repeating: "0", count: Self.idDigits - digits.count) + digits
    }

    private var hashOfFacts: UInt64 {
        let precision = dtype.map(Self.plainDtype)
        let facts: [String?] =
            if let digest {
                digest.hasPrefix(Self.commitKind) ? [digest, precision] : [digest]
            } else if let revision, !Self.movingRevisions.contains(revision) {
                [repository?.lowercased(), revision, precision, shape]
            } else {
                [site, model, repository?.lowercased(), precision, shape]
            }
        let hash = AffinityKey.hash(facts.map { $0 ?? "" }.joined(separator: "\n"), 0)
        return hash >> (UInt64.bitWidth - VectorSketch.projectionCount)
    }

    public static func isID(_ text: String) -> Bool { text.utf8.count == idDigits && text.allSatisfy(\.isHexDigit) }

    /// Whether this is their `id`, or was before their vector was measured or with other rounding.
    public func isNamed(_ id: String) -> Bool {
        guard let bits = UInt64(id, radix: 16) else { return false }
        return vector?.mayHave(signs: bits) == true || bits == hashOfFacts
    }

    func has(revision wanted: String) -> Bool { Self.isOneRevision(revision ?? Self.unknown, wanted) }

    func has(dtype wanted: String) -> Bool { Self.compareDtypes(dtype ?? Self.unknown, wanted) == .same }

    /// The value of `X-Mesh-Variant`, which `Mesh-Require` takes as it is.
    public var text: String { "revision=\(revision ?? Self.unknown); dtype=\(dtype ?? Self.unknown); variant=\(id)" }
}

extension [Candidate] {
    /// The weights that a user means by an ID.
    public func weights(named id: String) -> Weights? {
        (first { $0.variantID == id } ?? first { $0.weights.isNamed(id) })?.weights
    }

    /// The candidates in groups that are known to have the same weights.
    public var variants: [[Candidate]] { grouped(byWeights: \.weights) }
}

extension Sequence {
    /// Groups in which each element is known to have the weights of the first, and none is known to differ from another.
    public func grouped(byWeights weights: (Element) -> Weights) -> [[Element]] {
        var groups: [(weights: Weights, members: [Element])] = []
        for element in self {
            let own = weights(element)
            guard let index = groups.firstIndex(where: { $0.weights.compared(to: own) == .same }) else {
                groups.append((own, [element]))
                continue
            }
            groups[index].weights = groups[index].weights.completed(by: own)
            groups[index].members.append(element)
        }
        return groups.map(\.members)
    }
}
