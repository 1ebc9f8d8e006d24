/// One replica's part of a limit that several replicas of a site must keep together.
public struct ReplicaShare: Sendable, Equatable {
    public static let whole = ReplicaShare(position: 0, count: 1)

    private let position: Int
    public let count: Int

    /// - Parameter position: among the `count` replicas, by their names.
    public init(position: Int, count: Int) {
        self.position = position
        self.count = count
    }

    public var isWhole: Bool { count == 1 }

    /// Three replicas get 2, 1 and 1 of 4. None gets less than 1.
    public func part(of limit: Int) -> Int { max(limit / count + (position < limit % count ? 1 : 0), 1) }
}
