import Gossip
import Scaling

/// The faults inside a site's shared jobs, each with the time at which it ends.
struct SharedFaults {
    var gpus: [(host: String, gpu: Int, until: Double)] = []
    /// By the model's id.
    var hangsUntil: [String: Double] = [:]
    /// By the model's index.
    var removedUntil: [Int: Double] = [:]

    func faultyGPUs(on host: String, now: Double) -> [Int] { gpus.filter { now < $0.until && $0.host == host }.map(\.gpu) }
}

extension SimulatedSite {
    mutating func breakGPU(on host: String, until: Double) {
        let gpu = Int.random(in: 0..<DayScript.sharedGPUs, using: &script.random)
        sharedFaults.gpus.append((host, gpu, until))
        noteEvent("GPU \(gpu) of \(host) is faulty")
    }

    /// The fault strikes one server.
    mutating func freeze(_ server: String) {
        scheduler.faultEnds[.frozenDrain] = nil
        for index in scheduler.jobs.indices {
            guard let position = scheduler.jobs[index].servers.servers.firstIndex(where: { $0.order.name == server }) else {
                continue
            }
            scheduler.jobs[index].servers.freeze(position)
        }
    }

    // MARK: Changes of the configuration

    func isRemoved(model: Int) -> Bool { sharedFaults.removedUntil[model] != nil }

    mutating func changeCommand(of model: Int) {
        let command = "command of \(now)"
        script.tenants[model].recipe = command
        script.tenants[model].tenancy = Planner.Tenancy(
            sharedJob: SimulatedTenants.sharedJob, need: GPUNeed(gpus: DayScript.sizes[model]), command: command)
        reload()
    }

    mutating func remove(model: Int, until: Double) {
        sharedFaults.removedUntil[model] = until
        reload()
    }

    /// A job that was submitted meanwhile lacks their commands, as it does for new models.
    mutating func restoreModels() {
        guard sharedFaults.removedUntil.values.contains(where: { $0 <= now }) else { return }
        sharedFaults.removedUntil = sharedFaults.removedUntil.filter { [now] in now < $0.value }
        noteEvent("a model is added")
        reload()
    }

    mutating func reloadTenants() {
        var models: [String: JobContents.Model] = [:]
        version.commands = [:]
        for (model, settings) in script.tenants.enumerated() where !isRemoved(model: model) {
            let name = SimulatedTenants.name(of: model)
            models[name] = JobContents.Model(settings)
            version.commands[name] = settings.recipe
            script.settings.recipe += " \(name) \(settings.recipe)"
            for index in nodes.indices { nodes[index].tenants?.planners[model].onSettings(settings) }
        }
        script.settings.contents = JobContents(base: "\(version.base)", models: models)
    }

    /// The models that have a minimum.
    var pinnedModels: [Int] { script.tenants.indices.filter { script.tenants[$0].servers.min > 0 && !isRemoved(model: $0) } }
}
