/// One replica's part of a limit that several replicas of a site must keep together.
public struct ReplicaShare: Sendable, Equatable {
    public static let whole = ReplicaShare(position: 0, count: 1)

    private let position: Int
    public let count: Int
    /// What the requests at drained replicas still hold of the limit.
    private let held: Int

    /// - Parameter position: among the `count` replicas, by their names.
    public init(position: Int, count: Int, held: Int = 0) {
        self.position = position
        self.count = count
        self.held = held
    }

    public var isWhole: Bool { count == 1 && held == 0 }

    /// Three replicas get 2, 1 and 1 of 4. None gets less than 1.
    public func part(of limit: Int) -> Int {
        let (each, rest) = max(limit - held, 0).quotientAndRemainder(dividingBy: count)
        return max(each + (position < rest ? 1 : 0), 1)
    }
}
