import Base
import Configuration
import LocalModels
import NodeCore
import Scaling
import Transport

extension Planner.Settings {
    init(_ entry: JobModelEntry, endpointRecipe: RecipeSummary?) {
        let backend = entry.backend
        self.init(backend, endpointRecipe: endpointRecipe, more: backend.sharedJob == nil ? [] : ["\(backend.gpus)"])
        servers = entry.servers
        isKept = entry.start.isKept
        expectedSeconds = entry.start.expectedSeconds
        idleSeconds = entry.start.idleSeconds ?? idleSeconds
        guestBudget.nodeHours = entry.start.nodeHoursPerDay
        guestBudget.gpuHours = entry.start.gpuHoursPerDay
        if backend.scheduler == .none { servers.max = 0 }
        guard let sharedJob = backend.sharedJob else { return }
        let command = backend.recipe.command.isEmpty ? nil : Self.digest(ofCommand: backend.recipe.command)
        tenancy = Planner.Tenancy(sharedJob: sharedJob, need: GPUNeed(gpus: backend.gpus), command: command)
        walltimeSeconds = nil
    }

    /// - Parameter tenants: its models. A server of another size needs room beside the old one, and so another job.
    init(_ job: SharedJobSettings, tenants: [JobModelEntry], endpointRecipe: RecipeSummary?) {
        let sizes = tenants.sorted { $0.model.id < $1.model.id }.map { "\($0.model.id) \($0.backend.gpus)" }
        self.init(
            job.backend, endpointRecipe: endpointRecipe, more: [job.backend.recipe.commandJSON, "\(job.gpus)"] + sizes)
        contents = Self.contents(of: job, tenants: tenants, endpointRecipe: endpointRecipe)
        servers.max = job.max
        setupSeconds =
            job.setupSeconds ?? Thresholds.setupTimeout(expectedSeconds: tenants.compactMap(\.start.expectedSeconds))
        guard job.backend.scheduler == .local else { return }
        isExclusive = true
        walltimeSeconds = nil
    }

    /// - Parameter more: what else a job must be replaced for.
    private init(_ backend: JobBackend, endpointRecipe: RecipeSummary?, more: [String]) {
        self.init()
        walltimeSeconds = backend.endpoint == nil ? backend.recipe.walltimeSeconds : endpointRecipe?.walltimeSeconds
        silenceSeconds = min(silenceSeconds, backend.orphanSeconds)
        let address = [backend.nodeAddress?.description ?? "", backend.proxy ?? ""]
        let setup = backend.endpoint == nil ? backend.recipe.setup : endpointRecipe?.digest
        var parts = [[setup ?? ""], backend.recipe.command, backend.recipe.options, address + more]
        // Settings that are unset add nothing, so that the jobs of earlier releases keep their digests.
        if let fraction = backend.recipe.gpuMemoryFraction { parts.append(["gpuMemoryFraction", "\(fraction)"]) }
        if let check = backend.recipe.gpuCheck { parts.append(["gpuCheck", check]) }
        recipe = Attachment.digest(parts.map { $0.map(shellQuoted).joined() }.joined(separator: " "))
    }

    private static func contents(of job: SharedJobSettings, tenants: [JobModelEntry], endpointRecipe: RecipeSummary?)
        -> JobContents
    {
        var models: [String: JobContents.Model] = [:]
        for entry in tenants {
            var model = JobContents.Model(Self(entry, endpointRecipe: nil))
            model?.endpointCommand = endpointRecipe?.commands[entry.model.id]
            models[entry.model.id] = model
        }
        let withoutCommands = endpointRecipe.map { RecipeSummary(digest: $0.base ?? $0.digest, walltimeSeconds: nil) }
        return JobContents(
            base: Self(job.backend, endpointRecipe: withoutCommands, more: ["\(job.gpus)"]).recipe, models: models)
    }

    /// As `share.py` computes it.
    private static func digest(ofCommand command: [String]) -> String {
        String(Attachment.digest(command.joined(separator: "\0")).prefix(16))
    }
}
