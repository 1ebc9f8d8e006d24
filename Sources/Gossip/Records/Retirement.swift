/// When a site stops offering a model, and which model answers in its place.
public struct Retirement: Codable, Sendable, Hashable {
    /// Seconds since 1970.
    public var at: UInt64
    public var successor: String?

    /// The last second of the year 9999.
    static let latest: UInt64 = 253_402_300_799

    public init(at: UInt64, successor: String? = nil) {
        self.at = at
        self.successor = successor
    }

    /// Whether it can be written into a header. Peers may send anything.
    var isValid: Bool {
        let name = (successor ?? "").utf8
        return at <= Self.latest && name.count <= 256 && name.allSatisfy { $0 >= 32 && $0 != 127 }
    }
}

extension Variant {
    /// - Parameter nowSeconds: since 1970; not read for a model without a date.
    @inlinable
    public func isRetired(nowSeconds: @autoclosure () -> UInt64) -> Bool {
        guard let at = retirement?.at else { return false }
        return at <= nowSeconds()
    }
}
