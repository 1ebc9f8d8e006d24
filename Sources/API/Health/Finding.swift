/// Something that is wrong in the mesh, or that `meshnode doctor` looked at.
public struct Finding: Codable, Equatable, Sendable {
    public enum Level: String, Codable, CaseIterable, Sendable {
        case ok, warn, fail
    }

    /// The findings that have an alert. One cause has one of them.
    public enum Alert: String, CaseIterable, Sendable {
        case nodeLost, modelLost, siteFails, requestsFail
    }

    public var level: Level
    /// What was looked at, in one word: `clock`, `certificate`, `port`.
    public var name: String
    /// What was found.
    public var what: String
    /// What to do about it.
    public var advice: String?
    public var site: String?
    public var node: String?
    public var model: String?
    /// RFC 3339.
    public var since: String?
    /// Requests that failed for it in the last quarter of an hour, and their users.
    public var requests: Int?
    public var users: Int?
    /// An `Alert`, or one that a later version has added.
    public var alert: String?

    public init(level: Level, name: String, what: String, advice: String? = nil) {
        self.level = level
        self.name = name
        self.what = what
        self.advice = advice
    }

    public static func ok(_ name: String, _ what: String) -> Finding { Finding(level: .ok, name: name, what: what) }
    public static func warn(_ name: String, _ what: String, _ advice: String? = nil) -> Finding {
        Finding(level: .warn, name: name, what: what, advice: advice)
    }
    public static func fail(_ name: String, _ what: String, _ advice: String? = nil) -> Finding {
        Finding(level: .fail, name: name, what: what, advice: advice)
    }

    /// The same finding with its subject.
    public func about(
        site: String? = nil, node: String? = nil, model: String? = nil, since: String? = nil, alert: Alert? = nil
    ) -> Finding {
        var copy = self
        (copy.site, copy.node, copy.model, copy.since, copy.alert) = (site, node, model, since, alert?.rawValue)
        return copy
    }
}
