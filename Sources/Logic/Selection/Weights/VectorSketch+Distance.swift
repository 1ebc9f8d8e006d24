import Gossip

/// Nodes compare sketches and users keep their signs as IDs, so the projections must never change.
extension VectorSketch {
    /// The greatest distance between the directions that the same weights give a text; it is a cosine of 0.998.
    static let maxDistance = 0.06
    /// Vectors that are not normalized are of no use in an index of normalized ones.
    private static let maxLengthRatio: Float = 1.05
    /// Rounding may change the sign of a projection of at most so many steps.
    private static let uncertainSteps = 3
    /// Rounding may change a vector's length by this factor.
    private static let uncertainLengthRatio: Float = 1.02

    /// Nil for a vector without a direction.
    public init?(of vector: [Double]) {
        let length = vector.reduce(0) { $0 + $1 * $1 }.squareRoot()
        guard Self.plausibleDimensions.contains(vector.count), length.isFinite, length > 0 else { return nil }
        let projections = (0..<Self.projectionCount).map { row in
            var sum = 0.0
            for (column, value) in vector.enumerated() { sum += value * Self.coefficient(row: row, column: column) }
            return Int8(clamping: Int((sum / length * Self.stepsPerUnit).rounded()))
        }
        self.init(dimensions: vector.count, length: Float(length), projections: projections)
    }

    /// Uniform, with a mean of 0 and a variance of 1.
    private static func coefficient(row: Int, column: Int) -> Double {
        let bits = AffinityKey.mix(UInt64(column * projectionCount + row + 1) &* 0x9e37_79b9_7f4a_7c15)
        return (Double(bits >> 11) * 0x1p-52 - 1) * 3.0.squareRoot()
    }

    /// An estimate of the Euclidean distance between the two vectors, once they are normalized.
    func distance(to other: VectorSketch) -> Double {
        var sum = 0
        for (one, another) in zip(projections, other.projections) {
            let difference = Int(one) - Int(another)
            sum += difference * difference
        }
        return (Double(sum) / Double(Self.projectionCount)).squareRoot() / Self.stepsPerUnit
    }

    public func isClose(to other: VectorSketch) -> Bool {
        dimensions == other.dimensions && max(length, other.length) <= min(length, other.length) * Self.maxLengthRatio
            && distance(to: other) <= Self.maxDistance
    }

    /// One bit for each projection's sign. Vectors of another size, or of a clearly different length, have unrelated bits.
    var signs: UInt64 { signs(atLength: length) }

    private func signs(atLength length: Float) -> UInt64 {
        let isNormalized = max(length, 1 / length) <= Self.maxLengthRatio
        let nearestPowerOfTwo = UInt8(truncatingIfNeeded: (length * Float(2).squareRoot()).exponent)
        let kind = UInt64(nearestPowerOfTwo) << 32 | UInt64(2 * dimensions + (isNormalized ? 1 : 0))
        return bits { $0 < 0 } ^ AffinityKey.mix(kind) >> (UInt64.bitWidth - Self.projectionCount)
    }

    /// Whether the same vector, rounded differently, could have these `signs`.
    func mayHave(signs other: UInt64) -> Bool {
        let certainBits = ~bits { abs(Int($0)) <= Self.uncertainSteps }
        return [length / Self.uncertainLengthRatio, length * Self.uncertainLengthRatio].contains {
            (signs(atLength: $0) ^ other) & certainBits == 0
        }
    }

    private func bits(where isSet: (Int8) -> Bool) -> UInt64 { projections.reduce(0) { $0 << 1 | (isSet($1) ? 1 : 0) } }
}
