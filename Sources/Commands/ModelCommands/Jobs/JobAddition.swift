import BackendsSettings
import Base
import CommandLine
import Configuration
import NodeFolder
import OperatingSystem
import Scaling

/// `meshnode add` of a model by its name or folder: vLLM or llama.cpp serves it in a job.
struct JobAddition {
    private let invocation: Invocation
    private let weights: Weights
    private let id: String
    private let audience: Audience
    private let place: JobPlace
    private let model: SizedModel
    private let server: ServerCommand

    /// The first request waits for the queue, the download and the load.
    private static let firstRequestSeconds = 3600

    static func add(_ weights: Weights, to change: inout NodeFileChange) throws(CommandFailure) -> AddCommand.Addition {
        let job = try JobAddition(weights, change)
        let recipe = job.place.endpoint.map { _ in EndpointRecipe(of: job.place.sharedJob ?? job.id, change) }
        let portNote = job.place.isLocal ? nil : try MeshPortOpening.open(in: &change)
        try job.write(to: &change, recipe: recipe)
        let trial = try JobTrial(of: job.id, in: change)
        let schedulerNote = change.isDryRun || !change.hasChanges ? nil : try trial.askScheduler(change.invocation)

        let capability = job.model.facts == nil ? .chat : job.model.facts?.capability
        var addition = AddCommand.Addition(model: capability == nil ? nil : job.id, capability: capability?.rawValue ?? "")
        addition.notes = job.notes + [portNote, schedulerNote, recipe?.installationNote, trial.note].compactMap(\.self)
        addition.waitSeconds = firstRequestSeconds
        if recipe == nil { addition.onReloaded = trial.offerTestJob }
        return addition
    }

    /// Checks the options before it asks the hub.
    private init(_ weights: Weights, _ change: NodeFileChange) throws(CommandFailure) {
        invocation = change.invocation
        self.weights = weights
        id = invocation.text(AddOptions.name) ?? weights.defaultName
        // The name is also an argument of the server, in which a job replaces words in braces.
        guard !id.isEmpty, Names.isModel(id), !id.hasPrefix("-"), !id.contains("{") else {
            throw CommandFailure(
                exitCode: 2,
                message: "add: \(Quoting.excerpt(id)) is no name for a model: give one like qwen3-8b with --name")
        }
        try change.refuseHiding(id)
        _ = try ServerCommand.options(invocation)
        audience = try Audience(change, default: .federation)
        if audience.scope != .federation { try invocation.refuse([JobOptions.startFor], "needs --offer federation") }
        place = try JobPlace(change)
        model = try SizedModel(weights, in: place, invocation)
        server = try ServerCommand(weights, id: id, model, in: place, invocation)
    }

    // MARK: The entry

    private func write(to change: inout NodeFileChange, recipe: EndpointRecipe?) throws(CommandFailure) {
        let gpus = place.gpus ?? Int(model.size.gpus.rounded(.up))
        let resources = resources(gpus: gpus, in: change)?.settings(gpus: gpus)
        let scheduler = place.request.map { [Setting("scheduler", .text($0.resources.scheduler.rawValue))] } ?? []
        let command = server.words
        let attachment = invocation.text(JobOptions.nodeAddress).map { [Setting("nodeAddress", .text($0))] } ?? []
        let commandSetting = [Setting("command", .texts(command))]
        let kind = [Setting("kind", "job")]
        guard let name = place.sharedJob else {
            let job = (resources ?? []) + commandSetting
            try change.add(entry(backend: (place.endpoint.map(JobEntry.backend) ?? kind + scheduler + job) + attachment))
            try recipe?.write(job, of: id, in: &change)
            return
        }
        if let resources {
            let endpoint = place.endpoint.map { [Setting("scheduler", "globusCompute"), Setting("endpoint", .text($0))] }
            let heading = [Setting("name", .text(name)), Setting("gpus", .integer(gpus))]
            try write(sharedJob: heading + (endpoint ?? scheduler + resources) + attachment, named: name, to: &change)
        }
        let tenancy = kind + [Setting("sharedJob", .text(name)), Setting("gpus", .number(model.size.gpus))]
        try change.add(entry(backend: recipe == nil ? tenancy + commandSetting : tenancy))
        try recipe?.add(command, of: id, job: resources, isNew: place.index == nil, in: &change)
    }

    private func resources(gpus: Int, in change: NodeFileChange) -> JobResources? {
        var resources = place.request?.resources(gpus: gpus, weightBytes: place.sharedJob == nil ? model.weightBytes : nil)
        // A command that repeats the options of a shared job from release 0.4.0, which asked for no memory, still joins it.
        if let index = place.index, !invocation.has(JobOptions.memory), !invocation.flag(AddOptions.replace),
            change["sharedJobs"]?.children[index]["options"]?.json.contains("mem=") == false
        {
            resources?.megabytes = nil
        }
        return resources
    }

    /// A job that has all these settings stays, with whatever else it has.
    private func write(sharedJob settings: [Setting], named name: String, to change: inout NodeFileChange)
        throws(CommandFailure)
    {
        if let index = place.index, let written = change["sharedJobs"]?.children[index] {
            guard let other = settings.first(where: { written[$0.key]?.json != $0.value.inline }) else { return }
            guard invocation.flag(AddOptions.replace) else {
                throw CommandFailure(
                    exitCode: 1,
                    message:
                        "the shared job \(name) exists, and differs in \(other.key): leave the job's options out, or give --replace"
                )
            }
        }
        try change.put(settings, at: place.index, inList: "sharedJobs")
    }

    private func entry(backend: [Setting]) -> ModelEntry {
        var entry = ModelEntry(name: .id(id), backend: backend, comment: model.estimateNote)
        if case .hub(let repository, _, _) = weights { entry.more.append(Setting("repository", .text(repository))) }
        if let revision = server.revision { entry.more.append(Setting("revision", .text(revision))) }
        if let tokens = model.size.contextTokens { entry.more.append(Setting("contextTokens", .integer(tokens))) }
        if let capabilities { entry.more.append(Setting("capabilities", .texts(capabilities.map(\.rawValue)))) }
        var start = invocation.list(JobOptions.startFor).map { [Setting("sites", .texts($0.uniqued))] } ?? []
        if let idle = invocation.seconds(JobOptions.idle) { start.append(Setting("idleSeconds", .integer(idle))) }
        if passesToken { start.append(Setting("commandEnvironment", .texts([ModelHub.tokenVariable]))) }
        if !start.isEmpty { entry.more.append(Setting("start", .object(start))) }
        entry.more += audience.settings
        return entry
    }

    /// No request of an optional route starts a model unless that is declared. What a chat model can do is left to its server.
    private var capabilities: [ModelCapability]? {
        switch model.facts?.capability {
        case .chat, .completions, nil: nil
        case .rerank: [.rerank, .score]
        case let other?: [other]
        }
    }

    private var passesToken: Bool { model.files?.needsToken == true && place.sharedJob == nil && place.endpoint == nil }

    // MARK: What the user should know

    private var notes: [String] {
        let estimate = model.estimateNote.map { "\($0), which --gpu-memory and --gpus change" }
        let others = [tokenNote, weightsNote, audience.summary, startNote].compactMap(\.self)
        return [estimate].compactMap(\.self) + (place.request?.notes ?? []) + model.notes + server.notes + others
    }

    private var tokenNote: String? {
        guard model.files?.needsToken == true else { return nil }
        let alternative = passesToken ? ", or start the node with \(ModelHub.tokenVariable) set" : ""
        return "its download needs your token: run hf auth login as the jobs' user\(alternative)"
    }

    private var weightsNote: String? {
        guard case .hub(let repository, _, _) = weights else {
            return place.isLocal ? nil : "compute nodes must have \(weights.argument) too"
        }
        guard model.gguf == nil else {
            return "llama.cpp downloads it at its first start; without internet there, download the file, and add its path"
        }
        let cache = server.cacheText
        guard !place.isLocal else { return "its first start downloads the weights to \(cache)" }
        if place.request?.resources.setup?.contains("HF_HUB_OFFLINE") == true { return "the weights must be in \(cache)" }
        return
            "if compute nodes have no internet, the weights must be in \(cache): give --setup 'export HF_HUB_OFFLINE=1', and run\n"
            + "    hf download \(repository)\(server.revision.map { " --revision \(shellWord($0))" } ?? "")"
    }

    private var startNote: String? {
        let others = invocation.has(JobOptions.startFor) ? " or of those in --start-for" : ""
        let idleSeconds = invocation.seconds(JobOptions.idle) ?? Int(Planner.Settings().idleSeconds)
        return
            "a request of this site\(others) starts it, and it keeps its GPUs for \(idleSeconds) s after the last (--idle)"
    }
}
