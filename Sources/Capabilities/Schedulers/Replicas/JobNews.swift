import Base
import Scaling

/// What a replica tells another of its jobs, twice a second. Times are the sender's `JobClock`.
struct JobNews: Codable, Sendable {
    /// The jobs that have one owner: those of a model, or a shared job with the servers of its models.
    struct Group: Codable, Sendable {
        let custody: Custody
        /// The jobs that have called the sender lately.
        let heard: Set<String>
        /// By model. Nil unless the receiver has an older version.
        var records: [String: SharedJobRecord]?
    }

    struct Model: Codable, Sendable {
        let route: JobRoute?
        /// The sender's load. Each arrival is in only one report.
        var load: RequestLoad
        /// The jobs that have requests of the sender, or may still be given one.
        let busy: Set<String>
        /// Set while the sender has jobs that the owner's record lacks.
        let handover: SharedJobRecord?
    }

    let sentAt: Double
    /// As in `NodeContact`.
    let uri: String
    let issuer: String
    var groups: [String: Group] = [:]
    var models: [String: Model] = [:]
}

/// The part of a `JobRecord` that is the same at all replicas. Each has its own way to the scheduler.
struct SharedJobRecord: Codable, Sendable {
    var memory: Planner.Memory
    var attachments: [String: Attachment]
    let formerAccess: [String: SchedulerAccess]

    /// - Parameter offset: how far the receiver's clock is ahead of the sender's.
    func shifted(by offset: Double) -> SharedJobRecord {
        var record = self
        record.memory = memory.shifted(by: offset)
        for name in attachments.keys { record.attachments[name]?.manual?.seenAt += offset }
        return record
    }
}

/// What an operator has asked of one replica, and all must know.
struct JobOrder: Codable, Sendable {
    enum Action: Codable, Sendable {
        case cancel(reason: String)
        case attachByHand(tokenDigest: String, actor: String)
    }

    let model: String
    let job: String
    let action: Action
}
