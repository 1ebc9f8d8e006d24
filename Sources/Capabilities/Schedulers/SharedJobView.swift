import API
import Base
import LocalModels
import OperatingSystem
import Scaling

/// Who has and has had the GPUs of a shared job, and who waits for them, in `/mesh/jobs`.
struct SharedJobView {
    /// Its models' servers, including the latest that have ended.
    let servers: [(model: String, server: Job)]
    let now: Double

    static let turn: Schema = [
        "model": .text, "server": .text, "job": .text, "gpus": [.integer], "share": .number,
        "state": .enumeration(Job.State.self), "from": .time, "to": .maybe(.time),
    ]
    static let waiter: Schema = [
        "model": .text, "waitedSeconds": .integer, "startsInSeconds": .maybe(.integer), "reason": .maybe(.text),
    ]

    func write(to item: inout JSONWriter) {
        let turns = servers.compactMap { entry in entry.server.assignment.map { (entry.model, entry.server, $0) } }
        item.objects("turns", turns.sorted { $0.2.since < $1.2.since }) { item, turn in
            let (model, server, assignment) = turn
            item.field("model", model)
            item.field("server", server.id ?? server.name)
            item.field("job", assignment.job)
            item.key("gpus")
            item.value(json: "\(assignment.gpus)")
            item.field("share", Double(assignment.share) / Double(GPUNeed.whole))
            item.field("state", server.state.rawValue)
            item.field("from", Self.timestamp(assignment.since))
            item.field("to", server.endedAt.map(Self.timestamp))
        }
        let waiting = servers.filter { $0.server.wait != nil }.sorted { $0.server.submittedAt < $1.server.submittedAt }
        item.objects("waiting", waiting) { item, entry in
            item.field("model", entry.model)
            item.field("waitedSeconds", Int(now - entry.server.submittedAt))
            item.field("startsInSeconds", entry.server.wait?.startsAt.map { Int(max($0 - now, 0)) })
            item.field("reason", entry.server.detail)
        }
    }

    private static func timestamp(_ time: Double) -> String {
        Timestamp.text(seconds: Int(time + JobClock.calendarOffsetSeconds))
    }
}
