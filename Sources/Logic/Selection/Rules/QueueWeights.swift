/// The shares of sites, and of projects within a site, while requests queue. Any other has a weight of one.
public struct QueueWeights: Sendable, Equatable {
    public var sites: [String: Double] = [:]
    /// The projects that are not listed have a weight of one together.
    public var projects: [String: Double] = [:]

    public init() {}
}
