import Base
import Gossip
import OperatingSystem
import Scaling

/// The jobs that have one owner among the site's replicas: those of a model, or a shared job with the servers of its models.
struct JobGroup {
    /// The model or shared job that it is named for.
    let leader: JobModel
    /// With the leader.
    let members: [JobModel]

    static func all(among models: [JobModel]) -> [JobGroup] {
        let byGroup = Dictionary(grouping: models, by: \.groupID)
        return models.filter { $0.groupID == $0.id }.map { JobGroup(leader: $0, members: byGroup[$0.id] ?? []) }
    }

    var id: String { leader.id }
    var isConfigured: Bool { leader.state.withLock { $0.backend != nil } }
    var outline: [String] { members.flatMap { $0.state.withLock { $0.outline } } }

    var records: [String: SharedJobRecord] {
        Dictionary(members.map { ($0.id, $0.state.withLock { $0.sharedRecord }) }) { first, _ in first }
    }

    /// The version of the record that the node has started with.
    func storedVersion(at node: String) -> Custody.Version {
        leader.state.withLock { state in
            let hasJobs = state.planner.memory.jobs.contains { !$0.hasEnded } || !state.attachments.isEmpty
            return state.replicas.version ?? (hasJobs ? Custody.Version(ofOwnJobsAt: node) : Custody.Version())
        }
    }

    func heardJobs(since moment: Double) -> Set<String> {
        leader.state.withLock { state in
            state.replicas.heardAt = state.replicas.heardAt.filter { $0.value >= moment }
            return Set(state.replicas.heardAt.keys)
        }
    }

    /// - Parameter offset: how far this node's clock is ahead of the sender's.
    func follow(_ records: [String: SharedJobRecord], offset: Double) {
        for model in members {
            guard let record = records[model.id]?.shifted(by: offset) else { continue }
            model.state.withLock { $0.follow(record) }
        }
    }

    func apply(_ custody: Custody, hasOtherOwner: Bool, now: Double) {
        for model in members {
            model.state.withLock { state in
                state.setRole(isFollower: !custody.isOwner, now: now)
                state.replicas.hasOtherOwner = hasOtherOwner
            }
        }
        leader.state.withLock { $0.replicas.version = custody.version }
    }

    /// Leaves the jobs to another replica for good.
    func forget() {
        for model in members {
            model.state.withLock { state in
                state.planner.forgetJobs()
                state.attachments = state.attachments.filter { $0.value.manual == nil }
                state.replicas.version = nil
                state.hasChanged = true
            }
        }
    }
}
