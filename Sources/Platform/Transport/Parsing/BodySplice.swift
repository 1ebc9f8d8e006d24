import Base

/// An edit to a body in transit: a range is replaced with other bytes. An empty range inserts.
public struct BodySplice: Equatable, Sendable {
    /// Relative to the body's start.
    public let range: Range<Int>
    public let bytes: [UInt8]

    public init(_ range: Range<Int>, _ bytes: [UInt8]) {
        self.range = range
        self.bytes = bytes
    }

    public init(at offset: Int, _ text: String) { self.init(offset..<offset, Array(text.utf8)) }

    /// How many bytes the edit adds to the body.
    public var growth: Int { bytes.count - range.count }
}

extension [BodySplice] {
    /// These splices plus one more, sorted by position. They must not overlap.
    public func with(_ splice: BodySplice) -> [BodySplice] { (self + [splice]).inOrder }

    /// An insertion comes before an edit that begins at the same place.
    public var inOrder: [BodySplice] {
        sorted { ($0.range.lowerBound, $0.range.upperBound) < ($1.range.lowerBound, $1.range.upperBound) }
    }

    /// The size of a body after these splices.
    public func size(of body: UnsafeRawBufferPointer) -> Int { reduce(body.count) { $0 + $1.growth } }

    /// The body with all splices applied.
    public func applied(in body: UnsafeRawBufferPointer) -> [UInt8] {
        var result: [UInt8] = []
        result.reserveCapacity(size(of: body))
        forEachPiece(of: body) { result.append(contentsOf: $0) }
        return result
    }

    /// Passes on the edited body in pieces, which are valid during the call only.
    public func forEachPiece(of body: UnsafeRawBufferPointer, _ write: (UnsafeRawBufferPointer) -> Void) {
        var at = 0
        for splice in self {
            write(UnsafeRawBufferPointer(rebasing: body[at..<splice.range.lowerBound]))
            splice.bytes.withUnsafeBytes(write)
            at = splice.range.upperBound
        }
        write(UnsafeRawBufferPointer(rebasing: body[at...]))
    }
}
