import Base

/// Tracks and limits the models that a node is concurrently starting for other sites' users.
public final class RemoteStartLimiter: Sendable {
    public let limit: Int
    private let models = Locked<Set<String>>([])

    public init(limit: Int) { self.limit = limit }

    enum Admission { case begun, inProgress, tooMany }

    func begin(_ model: String) -> Admission {
        models.withLock { models in
            guard !models.contains(model) else { return .inProgress }
            guard models.count < limit else { return .tooMany }
            models.insert(model)
            return .begun
        }
    }

    public func end(_ model: String) { models.withLock { _ = $0.remove(model) } }
}
