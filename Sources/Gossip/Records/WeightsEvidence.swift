/// What a node has found out about the weights at a model's servers, beside what the model's entry declares.
public struct WeightsEvidence: Codable, Sendable, Hashable {
    /// The longest digest or shape, in bytes.
    public static let maxTextBytes = 100

    /// `KIND:VALUE`, such as `commit:c9745ed…`. Only digests of one kind can be compared.
    public var digest: String?
    /// Numbers from the metadata of the weights' file. Fine-tuned weights have those of their base model.
    public var shape: String?
    /// The embedding of a fixed text.
    public var vector: VectorSketch?
    /// The number of servers of the model's pool that get no requests because they have other weights; nil if there are none.
    public var differingServers: Int?

    private enum CodingKeys: CodingKey { case digest, shape, vector, differingServers }

    public init() {}

    /// The same without texts that are too long or not plain; nil if nothing is left.
    public var bounded: WeightsEvidence? {
        func isPlain(_ text: String) -> Bool {
            text.utf8.count <= Self.maxTextBytes && text.utf8.allSatisfy { $0 > 32 && $0 < 127 }
        }
        var bounded = self
        bounded.digest = digest.flatMap { isPlain($0) ? $0 : nil }
        bounded.shape = shape.flatMap { isPlain($0) ? $0 : nil }
        bounded.differingServers = differingServers.flatMap { $0 > 0 ? Bounds.count($0) : nil }
        return bounded == WeightsEvidence() ? nil : bounded
    }

    /// Leaves out what is unknown, also for an encoder that writes nil.
    public func encode(to encoder: any Encoder) throws {
        var container = encoder.container(keyedBy: CodingKeys.self)
        if let digest { try container.encode(digest, forKey: .digest) }
        if let shape { try container.encode(shape, forKey: .shape) }
        if let vector { try container.encode(vector, forKey: .vector) }
        if let differingServers { try container.encode(differingServers, forKey: .differingServers) }
    }
}

/// A vector's length, and its direction as random projections, which keep distances (Johnson and Lindenstrauss).
///
/// Its text is `DIMENSIONS:LENGTH:PROJECTIONS`, with two hexadecimal digits for each projection.
public struct VectorSketch: Codable, Sendable, Hashable, LosslessStringConvertible {
    public static let projectionCount = 48
    /// The projections of a unit vector have a variance of 1, and are stored in steps of 1/32.
    public static let stepsPerUnit = 32.0
    public static let plausibleDimensions = 1...65_536

    public let dimensions: Int
    public let length: Float
    public let projections: [Int8]

    /// Nil unless there are `projectionCount` projections and the other values are plausible.
    public init?(dimensions: Int, length: Float, projections: [Int8]) {
        guard Self.plausibleDimensions.contains(dimensions), length.isFinite, length > 0,
            projections.count == Self.projectionCount
        else { return nil }
        self.dimensions = dimensions
        self.length = length
        self.projections = projections
    }

    public init?(_ text: String) {
        let parts = text.split(separator: ":")
        guard parts.count == 3, let dimensions = Int(parts[0]), let length = Float(parts[1]),
            parts[2].utf8.count == 2 * Self.projectionCount
        else { return nil }
        let digits = parts[2].compactMap(\.hexDigitValue)
        let projections = stride(from: 1, to: digits.count, by: 2).map {
            Int8(truncatingIfNeeded: digits[$0 - 1] << 4 | digits[$0])
        }
        self.init(dimensions: dimensions, length: length, projections: projections)
    }

    public var description: String {
        let digits = projections.map { String(0x100 | Int(UInt8(bitPattern: $0)), radix: 16).dropFirst() }
        return "\(dimensions):\(length):\(digits.joined())"
    }

    public init(from decoder: any Decoder) throws {
        let container = try decoder.singleValueContainer()
        guard let sketch = VectorSketch(try container.decode(String.self)) else {
            throw DecodingError.dataCorruptedError(in: container, debugDescription: "invalid sketch of a vector")
        }
        self = sketch
    }

    public func encode(to encoder: any Encoder) throws {
        var container = encoder.singleValueContainer()
        try container.encode(description)
    }
}
