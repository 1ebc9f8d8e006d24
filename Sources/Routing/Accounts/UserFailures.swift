import Base
import Gossip

/// The latest failed requests of each user of this node, in memory. A request that succeeds never gets here.
public final class UserFailures: Sendable {
    public struct Failure: Sendable, Equatable {
        public var requestID: String
        /// Milliseconds since 1970.
        public var at: UInt64
        /// Nil if the request was rejected before it was routed.
        public var model: String?
        /// ID of the request's API key, or nil for another kind of token.
        public var key: String?
        public var status: Int
        public var code: String?
        public var reason: String

        public init(requestID: String, at: UInt64, model: String?, key: String?, status: Int, code: String?, reason: String)
        {
            (self.requestID, self.at, self.model, self.key) = (requestID, at, model, key)
            (self.status, self.code) = (status, code)
            self.reason = String(decoding: reason.utf8.prefix(UserFailures.maxReasonBytes), as: UTF8.self)
        }
    }

    private struct History {
        var username: String
        /// Oldest first.
        var failures: [Failure] = []
    }

    public static let maxPerUser = 20
    /// Maximum number of users. Then the half whose last failure is oldest is evicted.
    static let maxUsers = 1024
    static let maxReasonBytes = 500

    /// By subject, because two providers may give the same username.
    private let histories = Locked<[String: History]>([:])

    public func add(_ failure: Failure, of user: UserIdentity) {
        histories.withLock { histories in
            if histories.count >= Self.maxUsers, histories[user.subject] == nil {
                let oldest = histories.map { (at: $1.failures.last?.at ?? 0, subject: $0) }.sorted { $0.at < $1.at }
                for entry in oldest.prefix(Self.maxUsers / 2) { histories[entry.subject] = nil }
            }
            var history = histories.removeValue(forKey: user.subject) ?? History(username: user.username)
            if history.failures.count == Self.maxPerUser { history.failures.removeFirst() }
            history.failures.append(failure)
            histories[user.subject] = history
        }
    }

    /// A user's failures, newest first.
    public func list(of user: UserIdentity) -> [Failure] {
        histories.withLock { $0[user.subject]?.failures ?? [] }.reversed()
    }

    /// The failures of all users, newest first, each with the user's name.
    public func all(where isIncluded: (_ user: String, Failure) -> Bool) -> [(user: String, failure: Failure)] {
        let known = histories.withLock { $0 }.values
        let found = known.flatMap { history in
            history.failures.filter { isIncluded(history.username, $0) }.map { (user: history.username, failure: $0) }
        }
        return found.sorted { $0.failure.at > $1.failure.at }
    }

    /// Deletes the failures of a user, by name or subject, and returns their number.
    public func remove(user: String) -> Int {
        histories.withLock { histories in
            let subjects = histories.filter { $0.key == user || $0.value.username.lowercased() == user.lowercased() }.keys
            return subjects.reduce(0) { $0 + (histories.removeValue(forKey: $1)?.failures.count ?? 0) }
        }
    }
}
