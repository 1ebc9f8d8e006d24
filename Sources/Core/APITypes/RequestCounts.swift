/// How the requests for one model ended, at one site or in all.
public struct RequestCounts: Codable, Sendable, Equatable {
    public struct Key: Hashable, Sendable {
        package var model: String
        package var site: String?

        package init(model: String, site: String?) {
            self.model = model
            self.site = site
        }
    }

    public var model: String
    /// nil: all requests for the model, including those that reached no site.
    public var site: String?
    public var answered = 0
    /// Requests whose user got an error or a broken response through no fault of their own.
    public var failures = 0
    /// Attempts that the site failed, even if another site then answered.
    public var failedAttempts = 0
    /// Users who saw a failure. A user counts once for each entry node.
    public var users = 0
    /// The message of the latest failure.
    public var reason: String?
    /// Seconds since 1970 of the first failure after a quarter of an hour without any.
    public var since: UInt64?

    package static let reasonScalars = 200

    public init(model: String, site: String? = nil) {
        self.model = model
        self.site = site
    }

    public var key: Key { Key(model: model, site: site) }

    /// Adds the counts of another node, which are untrusted.
    public mutating func add(_ other: RequestCounts) {
        for count in [\Self.answered, \.failures, \.failedAttempts, \.users] {
            self[keyPath: count] += min(max(other[keyPath: count], 0), 1 << 40)
        }
        reason = reason ?? other.reason.map { String($0.unicodeScalars.prefix(Self.reasonScalars)) }
        since = [since, other.since].compactMap(\.self).filter { $0 <= UInt32.max }.min()
    }
}
