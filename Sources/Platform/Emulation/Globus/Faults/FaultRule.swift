import Base

/// A fault to inject, and the requests that it applies to.
struct FaultRule {
    enum Disconnect { case before, after }

    var route: String?
    var client: String?
    var endpoint: String?
    /// Remaining number of requests or tasks to affect; nil means until the faults are cleared.
    var timesLeft: Int?

    var status: Int?
    var body: WireValue?
    var retryAfterSeconds: Int?
    /// Delay before the request is handled or the worker is killed.
    var delaySeconds = 0.0
    /// Closes the connection instead of responding, before or after the request is handled.
    var disconnect: Disconnect?
    /// The task is accepted and never runs.
    var losesTask = false
    /// The process that runs the task is killed.
    var losesWorker = false

    var appliesToTasks: Bool { losesTask || losesWorker }

    init(_ cursor: inout SettingsCursor) throws(JSONError) {
        if let match = cursor.value("match") {
            var inner = try SettingsCursor(match, path: "\(cursor.path).match")
            route = try inner.choice("route", GlobusRoute.allCases.map(\.rawValue))
            client = try inner.text("client")
            endpoint = try inner.text("endpoint")
            try inner.finish()
        }
        timesLeft = try cursor.integer("times", 1...1_000_000) ?? (cursor.isNull("times") ? nil : 1)
        status = try cursor.integer("status", 200...599)
        body = cursor.value("body")
        retryAfterSeconds = try cursor.integer("retryAfter", 0...86_400)
        delaySeconds = try cursor.number("delaySeconds", 0...3600) ?? 0
        switch cursor.value("close") {
        case .bool(true), .string("before"): disconnect = .before
        case .string("after"): disconnect = .after
        case nil, .bool(false): break
        default: throw cursor.failure("close", "allowed: true, \"before\", \"after\"")
        }
        if try cursor.truth("closeBefore") == true { disconnect = .before }
        if try cursor.truth("closeAfter") == true { disconnect = .after }
        losesTask = try cursor.truth("lostTask") ?? false
        losesWorker = try cursor.truth("workerLost") ?? false
    }

    func matches(_ route: GlobusRoute, client: String?, endpoint: String?) -> Bool {
        !appliesToTasks && (self.route == nil || self.route == route.rawValue)
            && (self.client == nil || self.client == client) && (self.endpoint == nil || self.endpoint == endpoint)
    }
}

/// The active injected faults. Confined to one worker.
final class FaultRules {
    static let maxRules = 1000

    private(set) var rules: [FaultRule] = []
    /// Services that do not answer: `auth`, `groups`, `compute`.
    var down: Set<String> = []

    /// - Returns: false if the rule limit is reached.
    func add(_ rule: FaultRule) -> Bool {
        guard rules.count < Self.maxRules else { return false }
        rules.append(rule)
        return true
    }

    func clear() {
        rules = []
        down = []
    }

    /// Returns the first rule that matches a request and consumes one of its uses.
    func take(_ route: GlobusRoute, client: String?, endpoint: String?) -> FaultRule? {
        guard let index = rules.firstIndex(where: { $0.matches(route, client: client, endpoint: endpoint) }) else {
            return nil
        }
        return use(index)
    }

    /// Returns the fault to inject into a newly submitted task.
    func taskFault(endpoint: String, owner: String) -> (isLost: Bool, workerDiesAfter: Double?) {
        let index = rules.firstIndex {
            $0.appliesToTasks && ($0.endpoint ?? endpoint) == endpoint && ($0.client ?? owner) == owner
        }
        guard let index else { return (false, nil) }
        let rule = use(index)
        return (rule.losesTask, rule.losesWorker ? rule.delaySeconds : nil)
    }

    private func use(_ index: Int) -> FaultRule {
        let rule = rules[index]
        if let times = rule.timesLeft {
            if times > 1 { rules[index].timesLeft = times - 1 } else { rules.remove(at: index) }
        }
        return rule
    }
}
