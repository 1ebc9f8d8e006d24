import Base
import LocalModels
import NodeCore
import Scaling

/// What a model's jobs have beside their planner, if the site's replicas share them.
struct JobReplicaState {
    /// Whether another replica decides about the jobs, or none does yet. The planner then only holds that one's memory.
    var isFollower = false
    /// Whether another replica has said that it owns them.
    var hasOtherOwner = false
    /// The version of the replicas' record of the jobs; nil if there was none yet. Only the model that leads a group has it.
    var version: Custody.Version?
    /// The latest load here, with the arrivals that the others have yet to hear of.
    var ownLoad = RequestLoad()
    /// The same of all others together, and the jobs that are busy for them.
    var othersLoad = RequestLoad()
    var busyElsewhere: Set<String> = []
    /// When each job last presented its token here.
    var heardAt: [String: Double] = [:]
    /// The jobs that the owner's record lacks.
    var handover: Set<String> = []
    /// The node-hours of each job that other replicas have accounted for.
    var othersHours: [String: Double] = [:]
    /// The `replicas` of a job's script, and of the answer to its report.
    var contactsJSON = "[]"
}

extension JobModel.State {
    var sharedRecord: SharedJobRecord {
        SharedJobRecord(memory: planner.memory, attachments: attachments, formerAccess: formerAccess)
    }

    /// Changes whenever the followers must hear of the record at once.
    var outline: [String] {
        let jobs = planner.memory.jobs.map {
            "\($0.name) \($0.id ?? "") \($0.state) \($0.acceptsRequests) \($0.run?.mark ?? "")"
        }
        let tokens = attachments.map { "\($0.key) \($0.value.keyDigest ?? "") \($0.value.manual?.isReleased == true)" }
        return jobs + tokens.sorted()
    }

    /// Takes the owner's record in place of its own.
    mutating func follow(_ record: SharedJobRecord) {
        let hoursBefore = Dictionary(planner.memory.jobs.map { ($0.name, $0.hours.nodes) }, uniquingKeysWith: max)
        replicas.handover = planner.follow(record.memory)
        for job in planner.memory.jobs {
            replicas.othersHours[job.name, default: 0] += job.hours.nodes - hoursBefore[job.name, default: 0]
        }
        replicas.othersHours = replicas.othersHours.filter { job($0.key) != nil }
        for (name, own) in attachments {
            if let owners = record.attachments[name], owners.keyDigest != own.keyDigest { JobModel.detach(name, &self) }
            // The tokens of jobs go with their jobs.
            guard record.attachments[name] == nil, own.manual != nil else { continue }
            attachments[name] = nil
            JobModel.detach(name, &self)
        }
        attachments.merge(record.attachments) { _, owners in owners }
        formerAccess.merge(record.formerAccess) { own, _ in own }
        hasChanged = true
    }

    /// Takes in the jobs that a follower has and this owner's record lacks.
    mutating func adoptJobs(of record: SharedJobRecord) {
        for name in planner.adoptJobs(of: record.memory) {
            attachments[name] = record.attachments[name]
            replicas.othersHours[name] = job(name)?.hours.nodes
            hasChanged = true
        }
    }

    mutating func setRole(isFollower: Bool, now: Double) {
        guard isFollower != replicas.isFollower else { return }
        replicas.isFollower = isFollower
        replicas.handover = []
        directives = []
        if let gpus = sharing?.placement.gpus { sharing?.placement = Placement(gpus: gpus) }
        // A new owner begins as after a restart: it trusts the record only as far as the scheduler and the jobs confirm it.
        if !isFollower { planner = Planner(planner.settings, planner.memory, now: now) }
    }

    /// The requests at all replicas, for the owner's planner.
    mutating func takeSiteLoad() -> RequestLoad {
        var load = entry?.pool.takeLoad() ?? RequestLoad()
        let untold = replicas.ownLoad.arrivals
        replicas.ownLoad = load
        if replicas.isFollower { replicas.ownLoad.arrivals.add(untold) }
        load.add(replicas.othersLoad)
        replicas.othersLoad.arrivals = Arrivals()
        return load
    }
}

extension JobModel {
    /// The ID of the model or shared job whose owner also owns this one's jobs. Nil for jobs on the node's own machine.
    var groupID: String? {
        state.withLock { state in
            guard state.access.scheduler != .local else { return nil }
            return state.access.sharedJob.map(Self.id(ofSharedJob:)) ?? id
        }
    }

    func carryOut(_ order: JobOrder) {
        switch order.action {
        case .cancel(let reason): cancel(order.job, reason: reason)
        case .attachByHand(let tokenDigest, let actor):
            state.withLock { state in
                let manual = Attachment.Manual(actor: actor, seenAt: JobClock.now)
                state.attachments[order.job] =
                    state.attachments[order.job] ?? Attachment(tokenDigest: tokenDigest, manual: manual)
                state.hasChanged = true
            }
            wake()
        }
    }
}
