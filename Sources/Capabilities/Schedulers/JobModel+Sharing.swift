import Base
import Configuration
import LocalModels
import NodeCore
import Scaling

/// What a shared job has beside its planner.
struct Sharing {
    /// Nil once it has been removed from the configuration.
    var settings: SharedJobSettings?
    var tenants: [JobModelEntry] = []
    var placement = Placement(gpus: 0)
    /// The latest report of each job, by its name, with the number of the run that has sent it.
    var inventories: [String: (run: UInt64, inventory: JobInventory)] = [:]
}

extension JobModel.State {
    /// The reports of the shared jobs' current runs, by name.
    var inventories: [String: JobInventory] {
        (sharing?.inventories ?? [:]).filter { job($0.key)?.run?.number == $0.value.run }.mapValues(\.inventory)
    }

    func problems(now: Double) -> [JobProblem] {
        let ofRecipe = backend == nil ? nil : recipeFault.map { JobProblem(recipeFault: $0) }
        return [ofRecipe].compactMap(\.self) + planner.problems(now: now)
            + (sharing?.settings == nil ? [] : sharing?.placement.problems ?? [])
    }
}

/// A shared job and its models. docs/internals/sharing.md has the whole picture.
extension JobModel {
    /// No model's id can begin with this.
    private static let sharedJobMark = "@"

    static func id(ofSharedJob name: String) -> String { sharedJobMark + name }

    static func sharedJob(named id: String) -> String? {
        id.hasPrefix(sharedJobMark) ? String(id.dropFirst(sharedJobMark.count)) : nil
    }

    /// Its name, if these are shared jobs.
    var sharedJob: String? { Self.sharedJob(named: id) }

    /// The name of its recipe at a Globus Compute endpoint.
    var recipeName: String { sharedJob ?? id }

    /// - Parameter settings: nil if the configuration no longer has the shared job.
    func configure(_ settings: SharedJobSettings?, among entries: [JobModelEntry]) {
        state.withLock { state in
            state.sharing?.settings = settings
            guard let settings else { return }
            state.sharing?.tenants = entries.filter { $0.backend.sharedJob == sharedJob }
            state.sharing?.placement.gpus = settings.gpus
            use(SchedulerAccess(settings.backend, environment: settings.commandEnvironment), &state)
            state.applySettings()
        }
        wake()
    }

    /// Gives the shared job's GPUs to the servers of its models.
    func place(_ models: [JobModel], now: Double) {
        guard let name = sharedJob else { return }
        let claims = models.compactMap { model in
            model.state.withLock { $0.planner.claim(of: model.id, on: name, now: now) }.map { (model: model, claim: $0) }
        }
        let grants: [GPUGrant] = state.withLock { state in
            let inventories = state.inventories
            guard var sharing = state.sharing else { return [] }
            sharing.inventories = sharing.inventories.filter { inventories[$0.key] != nil }
            let grants = sharing.placement.plan(claims.map(\.claim), jobs: state.planner, inventories: inventories, now: now)
            state.sharing = sharing
            return grants
        }
        for (entry, grant) in zip(claims, grants) { entry.model.take(grant, from: name, now: now) }
    }

    private func take(_ grant: GPUGrant, from sharedJob: String, now: Double) {
        let hasNews = state.withLock { state in
            let before = state.planner.memory.jobs.map(\.state)
            state.directives += state.planner.onGrant(grant, from: sharedJob, now: now)
            return state.planner.memory.jobs.map(\.state) != before
        }
        if hasNews { wake() }
    }

    /// Whether it is a model that has, or is to have, servers in a shared job.
    func uses(sharedJob name: String) -> Bool {
        state.withLock { state in
            state.access.sharedJob == name || state.planner.memory.jobs.contains { !$0.hasEnded && $0.sharedJob == name }
        }
    }

    // MARK: Reports

    /// - Returns: the servers that the job is to run; nil until that is known.
    func take(_ inventory: JobInventory, from name: String) -> [ServerOrder]? {
        let (orders, hasChanged): ([ServerOrder]?, Bool) = state.withLock { state in
            guard let run = state.job(name)?.run?.number, let sharing = state.sharing else { return (nil, false) }
            state.sharing?.inventories[name] = (run, inventory)
            let orders = sharing.placement.orders[name].flatMap { $0.run == run ? $0.servers : nil }
            return (orders, sharing.inventories[name]?.inventory != inventory)
        }
        if hasChanged { wake() }
        return orders
    }

    /// Whether one of this model's servers may attach from a shared job that has proved who it is.
    func admitServer(_ name: String, from job: String) -> Bool {
        state.withLock { state in
            guard let server = state.job(name), server.assignment?.job == job else { return false }
            guard let run = server.run else { return state.isFinishingRequests(name) }
            // It has no token of its own.
            state.attachments[name] = Attachment(tokenDigest: "", run: run.mark)
            return true
        }
    }
}
