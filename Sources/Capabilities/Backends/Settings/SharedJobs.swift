import Configuration
import Scaling

/// Something whose jobs this node submits: a model with jobs of its own, or a shared job.
package struct SubmittedJobs {
    /// The model's id, or the shared job's name.
    package let name: String
    package let backend: JobBackend
    package let commandEnvironment: [String]
    package let expectation: RecipeExpectation
}

extension NodeConfiguration {
    /// The shared jobs that have models, each with the commands of those.
    package var sharedJobs: [SharedJobSettings] {
        capabilities[BackendSettings.self].sharedJobs.compactMap { settings in
            let tenants = models.filter { $0.job?.sharedJob == settings.name }
            guard !tenants.isEmpty else { return nil }
            var complete = settings
            let commands = tenants.map { ($0.id, $0.job?.recipe.command ?? []) }
            complete.backend.recipe.commands = Dictionary(commands) { first, _ in first }
            complete.backend.recipe.gpus = settings.gpus
            return complete
        }
    }

    package var submittedJobs: [SubmittedJobs] {
        let own = models.compactMap { model -> SubmittedJobs? in
            guard let backend = model.job, backend.sharedJob == nil else { return nil }
            return SubmittedJobs(
                name: model.id, backend: backend, commandEnvironment: model.start?.commandEnvironment ?? [],
                expectation: .own(upstreamModel: backend.upstreamModel ?? model.id))
        }
        let shared = sharedJobs.map { job in
            let names = models.filter { $0.job?.sharedJob == job.name }.map { ($0.id, $0.job?.upstreamModel ?? $0.id) }
            return SubmittedJobs(
                name: job.name, backend: job.backend, commandEnvironment: job.commandEnvironment,
                expectation: .shared(upstreamModels: Dictionary(names) { first, _ in first }))
        }
        return own + shared
    }
}

extension BackendSettings {
    var sharedJobWarnings: [String] {
        models.enumerated().flatMap { index, model -> [String] in
            guard let backend = model.job, let job = sharedJobs.first(where: { $0.name == backend.sharedJob }) else {
                return []
            }
            return ServerCommand(backend.recipe.command).warnings(hasAllGPUs: backend.gpus >= Double(job.gpus))
                .map { "models[\(index)].backend.command (model \(model.id)) \($0)" }
        }
    }

    /// Checks the models against their shared jobs.
    func checkSharedJobs(_ fields: ConfigurationFields) {
        for model in models {
            guard let backend = model.job, let name = backend.sharedJob else { continue }
            guard let problem = problem(of: model, backend, in: name) else { continue }
            fields["models"].fail("the model \(Quoting.excerpt(model.id)) \(problem)")
        }
        for job in sharedJobs {
            guard let problem = problem(of: job) else { continue }
            fields["sharedJobs"].fail("the shared job \(Quoting.excerpt(job.name)) \(problem)")
        }
    }

    private func problem(of model: ModelConfiguration, _ backend: JobBackend, in name: String) -> String? {
        guard let job = sharedJobs.first(where: { $0.name == name }) else {
            let allowed = sharedJobs.isEmpty ? "" : "; allowed: \(Quoting.list(sharedJobs.map(\.name)))"
            return "names the shared job \(Quoting.excerpt(name)), which sharedJobs does not define\(allowed)"
        }
        if backend.gpus > Double(job.gpus) {
            return
                "needs \(Int(backend.gpus)) GPUs, and a job of \(name) has \(job.gpus); allowed: at most that, or jobs of its own"
        }
        if job.backend.endpoint == nil, backend.recipe.command.isEmpty {
            return "has no backend.command; allowed: the server's program and its arguments"
        }
        if job.backend.endpoint != nil, !backend.recipe.command.isEmpty {
            return "has backend.command, but the endpoint of \(name) fixes the commands; write it into \(name).json there"
        }
        guard model.start?.commandEnvironment.isEmpty == false else { return nil }
        return
            "has start.commandEnvironment, but the servers of a job have one environment; set it in the shared job \(name)"
    }

    private func problem(of job: SharedJobSettings) -> String? {
        if job.backend.endpoint != nil, globusCompute == nil {
            return "needs globusCompute, which is missing; allowed: globusCompute: { clientId: …, secretFile: … }"
        }
        let tenants = models.filter { $0.job?.sharedJob == job.name }
        if tenants.count > SharedJobSettings.maxModels {
            return "has \(tenants.count) models; allowed: at most \(SharedJobSettings.maxModels)"
        }
        for moment in ServerCount.changes(of: tenants.map(\.servers)) {
            let pinned = tenants.map { ($0, max($0.minimum(at: moment, in: tenants), $0.start?.isKept == true ? 1 : 0)) }
                .filter { $0.1 > 0 }
            let needs = pinned.flatMap { repeatElement(GPUNeed(gpus: $0.0.job?.gpus ?? 1), count: $0.1) }
            let jobs = GPUNeed.jobs(for: needs, gpusPerJob: job.gpus)
            guard jobs > job.max else { continue }
            return
                "has a max of \(job.max) with \(job.gpus) GPUs each, and the minimums of \(Quoting.list(pinned.map(\.0.id))) "
                + "take \(jobs) such jobs; raise max or gpus, or lower a min"
        }
        return nil
    }
}

extension ModelConfiguration {
    /// Schedules of different time zones have no clock in common, so only what holds at all hours counts for those.
    fileprivate func minimum(at localSeconds: Double, in tenants: [ModelConfiguration]) -> Int {
        guard Set(tenants.compactMap(\.servers.timeZone)).count > 1 else { return servers.minimum(at: localSeconds) }
        return servers.schedule.map(\.min).reduce(servers.min, min)
    }
}
