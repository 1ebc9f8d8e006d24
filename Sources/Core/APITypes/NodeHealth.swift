import Base
import Scaling
import Selection

/// The health report that a node sends to other nodes.
package struct NodeHealth: Codable, Sendable, Equatable {
    /// The node's clock, as Unix time in milliseconds.
    package var at: UInt64
    /// Free space on the disk of its state directory.
    package var stateFreeBytes: UInt64
    /// Entries buffered in memory for its databases.
    package var heldEntries: Int
    /// How long a new Globus task would wait to be submitted to Globus Compute, at the slowest endpoint; nil without endpoints.
    package var globusQueueSeconds: Double?
    /// Whether it serves only its own users with its own models.
    package var isIsolated: Bool?
    /// Interactive requests that entered at the node in the last 15 minutes. `failures` counts those that the mesh failed, and `lastFailure` is
    /// the latest error.
    package var requests: Int?
    package var failures: Int?
    package var lastFailure: String?
    /// The same requests by model and site.
    package var outcomes: [RequestCounts]?
    /// The models for which its users have waited too long. It comes with `outcomes`.
    package var overdueWaits: [OverdueWait]?
    /// Absent from 0.5, whose reasons of failures and waits may be a server's words.
    package var hasOwnReasons: Bool? = true
    /// Whether peers have tried to connect to it and none has succeeded.
    package var isUnreachable: Bool?
    /// Whether a second machine runs under its name.
    package var hasTwin: Bool?
    /// When and why it was revoked. Only the asking node can say so: no other gets an answer from it.
    package var revocation: String?
    /// Nodes with excessive clock skew, and how many seconds each is ahead.
    package var wrongClocks: [String: Double]?
    /// Connections that it has closed at `limits.connections` since it started, if it did so in the last 15 minutes.
    package var refusedConnections: Int?
    /// The number of its models that do not fit into its gossip record.
    package var modelsBeyondRecord: Int?
    /// The number of models that it has but cannot offer, and the first of them with the reason.
    package var unofferedModels: Int?
    package var firstUnofferedModel: String?
    /// The number of models whose scheduler does not answer, and the first of them with the reason.
    package var modelsWithoutScheduler: Int?
    package var firstSchedulerError: String?
    /// The first of the problems of its jobs that need a person.
    package var jobProblems: [JobProblem]?

    /// What to do about a node that others cannot reach.
    package static let adviceIfUnreachable =
        "give the network team the output of meshnode doctor --firewall, or name carriers (see \(ManualPage.network))"

    package struct JobProblem: Codable, Sendable, Equatable {
        package static let maxCount = 8

        package let model: String
        package let what: String
        package let advice: String
        /// For a shared job: the first of its models that wait for a server.
        package let waiting: [String]?

        /// Cuts the texts, because a report has a size limit, and a peer's may hold anything.
        package init(model: String, what: String, advice: String, waiting: [String]? = nil) {
            self.model = String(model.unicodeScalars.prefix(256))
            self.what = String(what.unicodeScalars.prefix(400))
            self.advice = String(advice.unicodeScalars.prefix(200))
            self.waiting = waiting?.prefix(Self.maxCount).map { String($0.unicodeScalars.prefix(256)) }
        }
    }

    package init(at: UInt64, stateFreeBytes: UInt64, heldEntries: Int, globusQueueSeconds: Double? = nil) {
        self.at = at
        self.stateFreeBytes = stateFreeBytes
        self.heldEntries = heldEntries
        self.globusQueueSeconds = globusQueueSeconds
    }

    /// Replaces the reasons that could quote a user's request.
    package mutating func removeServerWords() {
        guard hasOwnReasons != true else { return }
        let notice = "the reason is not shown, since a node of 0.5 may quote a request"
        if lastFailure != nil { lastFailure = notice }
        for index in (outcomes ?? []).indices where outcomes?[index].reason != nil { outcomes?[index].reason = notice }
        for index in (overdueWaits ?? []).indices { overdueWaits?[index].reason = notice }
    }

    package mutating func addModelWithoutScheduler(_ id: String, because reason: String) {
        modelsWithoutScheduler = (modelsWithoutScheduler ?? 0) + 1
        firstSchedulerError = firstSchedulerError ?? "\(id.prefix(100)): \(reason.prefix(200))"
    }

    package mutating func add(_ problem: JobProblem) {
        jobProblems = Array(((jobProblems ?? []) + [problem]).prefix(JobProblem.maxCount))
    }

    package mutating func addUnofferedModels(_ ids: [String], because reason: String) {
        guard let first = ids.first else { return }
        unofferedModels = (unofferedModels ?? 0) + ids.count
        firstUnofferedModel = firstUnofferedModel ?? "\(first.prefix(100)): \(reason)"
    }
}

extension Decision.Place {
    package var name: String { "\(federation.map { "\($0):" } ?? "")\(site)/\(node)" }
}

/// The reasons for a model's state that lie with Globus, and not with its server.
package enum GlobusFault {
    package static let outage = "Globus Compute is not available"
    package static let oldFunction = "a release before 0.5 has registered"
    package static let refusal = "Globus Compute does not report on its endpoint"
}
