import Base

/// A problem in the mesh, or the result of a `meshnode doctor` check.
package struct Finding: Codable, Equatable, Sendable {
    package enum Level: String, Codable, CaseIterable, Sendable {
        case ok, warn, fail
    }

    /// The findings that raise an alert. Each cause maps to one of them.
    package enum Alert: String, CaseIterable, Sendable {
        case nodeLost, modelLost, siteFails, requestsFail, usersWait
    }

    private enum CodingKeys: CodingKey {
        case level, name, what, advice, site, node, model, models, since, requests, users, alert
    }

    package var level: Level
    /// The check's name, in one word: `clock`, `certificate`, `port`.
    package var name: String
    /// What was found.
    package var what: String
    /// What to do about it.
    package var advice: String?
    package var site: String?
    package var node: String?
    package var model: String?
    /// The models of a cause that touches several.
    package var models: [String]?
    /// Those of `models` that no site has left.
    package var lostModels: [String]?
    /// Whether it says only that a model is down to its last site, or to none.
    var lacksSites: Bool?
    /// Whether it says only that a node does not answer.
    var isAbsence: Bool?
    /// When the problem began.
    @Time package var since: String?
    /// Requests that failed because of it in the last 15 minutes, or that have waited. `users` counts the users affected.
    package var requests: Int?
    package var users: Int?
    /// An `Alert`, or one that a later version has added.
    package var alert: String?

    package init(level: Level, name: String, what: String, advice: String? = nil) {
        self.level = level
        self.name = name
        self.what = what
        self.advice = advice
    }

    package static func ok(_ name: String, _ what: String) -> Finding { Finding(level: .ok, name: name, what: what) }
    package static func warn(_ name: String, _ what: String, _ advice: String? = nil) -> Finding {
        Finding(level: .warn, name: name, what: what, advice: advice)
    }
    package static func fail(_ name: String, _ what: String, _ advice: String? = nil) -> Finding {
        Finding(level: .fail, name: name, what: what, advice: advice)
    }

    package var affectedModels: [String] { models ?? model.map { [$0] } ?? [] }

    /// Returns a copy that names the affected site, node and model.
    package func about(
        site: String? = nil, node: String? = nil, model: String? = nil, since: String? = nil, alert: Alert? = nil
    ) -> Finding {
        var copy = self
        (copy.site, copy.node, copy.model, copy.since, copy.alert) = (site, node, model, since, alert?.rawValue)
        return copy
    }
}

/// A state change of a node, or of a model at a node.
package struct StateChange: Codable, Sendable, Equatable {
    /// The time of the change, by this node's clock.
    @Time package var at: String
    package var site: String
    package var node: String
    package var model: String?
    /// A state of nodes or of models, `draining` or `gone`.
    package var state: String
    package var was: String?
    package var reason: String?

    package init(
        at: String, site: String, node: String, model: String? = nil, state: String, was: String? = nil,
        reason: String? = nil
    ) {
        self.at = at
        (self.site, self.node, self.model) = (site, node, model)
        (self.state, self.was, self.reason) = (state, was, reason)
    }

    package var subject: [String?] { [site, node, model] }
}

extension Finding {
    /// Clock skew thresholds for a warning and for a failure. Identity assertions tolerate 30 s of skew.
    package static let (skewWarningSeconds, skewFailureSeconds) = (5.0, 30.0)
    /// Free space thresholds for the state directory, in bytes: for a warning and for a failure.
    package static let (freeSpaceWarningBytes, freeSpaceFailureBytes): (UInt64, UInt64) = (1 << 30, 64 << 20)
}
