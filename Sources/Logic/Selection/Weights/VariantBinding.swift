import Base
import Gossip

/// Keeps a request with certain weights, wherever it runs.
public final class VariantBinding: Sendable, Equatable {
    public enum Strength: String, Sendable {
        /// The weights must be known to be these, as for embeddings.
        case same
        /// The weights must not be known to be others, as for the lines of a batch.
        case notDifferent
    }

    public let weights: Weights
    public let strength: Strength
    /// The form in which the serving node gets it: `NAME=VALUE` with percent-encoded values, separated by spaces.
    public let text: String

    public init(_ weights: Weights, _ strength: Strength) {
        self.weights = weights
        self.strength = strength
        let fields: KeyValuePairs<String, String?> = [
            "strength": strength.rawValue, "site": weights.site, "model": weights.model, "repository": weights.repository,
            "revision": weights.revision, "dtype": weights.dtype, "digest": weights.digest, "shape": weights.shape,
            "vector": weights.vector?.description,
        ]
        text = fields.compactMap { name, value in value.map { "\(name)=\(percentEncoded($0))" } }.joined(separator: " ")
    }

    /// Reads a peer's `text`, and skips the fields that this version does not know.
    public convenience init?(text: String) {
        var fields: [Substring: String] = [:]
        for field in text.split(separator: " ") {
            let pair = field.split(separator: "=", maxSplits: 1)
            if pair.count == 2 { fields[pair[0]] = decodePercent(pair[1].utf8) }
        }
        guard let strength = fields["strength"].flatMap(Strength.init) else { return nil }
        var weights = Weights(site: fields["site"] ?? "", model: fields["model"] ?? "")
        weights.repository = fields["repository"]
        weights.revision = fields["revision"]
        weights.dtype = fields["dtype"]
        weights.digest = fields["digest"]
        weights.shape = fields["shape"]
        weights.vector = fields["vector"].flatMap { VectorSketch($0) }
        self.init(weights, strength)
    }

    public func admits(_ other: Weights) -> Bool {
        switch weights.compared(to: other) {
        case .same: true
        case .unknown: strength == .notDifferent
        case .different: false
        }
    }

    public static func == (one: VariantBinding, other: VariantBinding) -> Bool { one === other || one.text == other.text }
}
