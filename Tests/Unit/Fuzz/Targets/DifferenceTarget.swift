import Base
import Trust

@testable import Gossip
@testable import Routing

/// Reads the input as the parts of a difference from a fixed base, and compares with a reference reader. Then sends the resulting body as a
/// difference again, in both directions.
enum DifferenceTarget {
    /// Random text, and then a run of one letter, whose pieces are all the same.
    private static let base: [UInt8] = {
        var random = SeededGenerator(seed: 1)
        return (0..<4096).map { _ in UInt8.random(in: 97...122, using: &random) } + repeatElement(120, count: 4096)
    }()
    private static let maxBodyBytes = 65_536

    static func run(_ input: [UInt8]) throws {
        let body = reference(input[...])
        let encoded = Digest.sha256(body ?? []) + input
        let isAccepted = encoded.withExactCopy { BodyDifference(parsing: $0, baseSize: base.count) != nil }
        if isAccepted, input.count + base.count <= maxBodyBytes {
            let body = try require(body, "the reference reader accepts the difference")
            try check(rebuild(encoded, on: base), equals: body, "the reference reader builds the same body")
            try check(body.count <= base.count + input.count, "a difference cannot unfold")
        }
        try checkRoundTrip(of: body ?? input, from: base)
        try checkRoundTrip(of: base, from: body ?? input)
    }

    private static func checkRoundTrip(of body: [UInt8], from base: [UInt8]) throws {
        let outline = base.withExactCopy { BodyOutline($0, BodyOutline.pieces(of: $0)) }
        let encoded = try body.withExactCopy { bytes in
            let difference = BodyDifference(BodyOutline.pieces(of: bytes), from: outline)
            let encoded = difference.encoded(bytes, Digest.sha256(bytes)).bytes
            try check(difference.encodedSize, equals: encoded.count, "the computed size is exact")
            return encoded
        }
        try check(rebuild(encoded, on: base) == body, "rebuilding is the reverse of encoding")
    }

    private static func rebuild(_ encoded: [UInt8], on base: [UInt8]) -> [UInt8]? {
        encoded.withExactCopy { BodyDifference(parsing: $0, baseSize: base.count)?.rebuild($0, on: base)?.body }
    }

    /// Returns nil if a part is incomplete or outside the base, or the body is too large.
    private static func reference(_ parts: Bytes) -> [UInt8]? {
        var rest = parts
        func take(_ count: Int) -> Bytes? {
            defer { rest = rest.dropFirst(count) }
            return count <= rest.count ? rest.prefix(count) : nil
        }
        func number() -> Int? { take(4)?.reversed().reduce(0) { $0 << 8 | Int($1) } }
        var body: [UInt8] = []
        while !rest.isEmpty {
            guard let head = number() else { return nil }
            let count = head / 2
            let copy = { number().flatMap { $0 + count <= base.count ? base[$0..<$0 + count] : nil } }
            guard let part = head.isMultiple(of: 2) ? take(count) : copy(), body.count + count <= maxBodyBytes else {
                return nil
            }
            body += part
        }
        return body
    }
}
