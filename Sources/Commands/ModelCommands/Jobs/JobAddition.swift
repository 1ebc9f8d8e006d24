import BackendsSettings
import Base
import CommandLine
import Configuration
import NodeFolder
import OperatingSystem
import Scaling

/// `meshnode add` of a model by its name or folder: vLLM serves it in a job.
struct JobAddition {
    private let invocation: Invocation
    private let weights: Weights
    private let id: String
    private let serverOptions: [String]
    private let audience: Audience
    private let place: JobPlace
    private let model: SizedModel

    /// The first request waits for the queue, the download and the load.
    private static let firstRequestSeconds = 3600
    /// Options of vLLM that would contradict the entry, or put a secret into it, and what to do instead.
    private static let reservedOptions: [(names: [String], advice: String)] = [
        (["--tensor-parallel-size", "-tp"], "give --gpus"),
        (["--max-model-len"], "give --context"),
        (["--served-model-name"], "give --name"),
        (["--revision", "--trust-remote-code"], "give it as an option of add"),
        (["--host", "--port", "--uds", "--api-key"], "leave it out, since each server gets a private socket and key"),
        (["--hf-token"], "run hf auth login, which keeps the token out of the file"),
    ]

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
        serverOptions = try invocation.words(JobOptions.serverOptions)
        for (names, advice) in Self.reservedOptions {
            for name in names where JobEntry.has(name, in: serverOptions) {
                throw CommandFailure(exitCode: 2, message: "add: --server-options has \(name): \(advice)")
            }
        }
        audience = try Audience(change, default: .federation)
        if audience.scope != .federation { try invocation.refuse([JobOptions.startFor], "needs --offer federation") }
        place = try JobPlace(change)
        model = try SizedModel(weights, in: place, invocation)
    }

    // MARK: The entry

    private func write(to change: inout NodeFileChange, recipe: EndpointRecipe?) throws(CommandFailure) {
        let gpus = place.gpus ?? Int(model.size.gpus.rounded(.up))
        let resources = place.resources?.settings(gpus: gpus)
        let scheduler = place.resources.map { [Setting("scheduler", .text($0.scheduler.rawValue))] } ?? []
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
        if case .hub(let repository, _) = weights { entry.more.append(Setting("repository", .text(repository))) }
        if let revision { entry.more.append(Setting("revision", .text(revision))) }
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

    /// Trust is for the code as it is now, and not for whatever its owner uploads later.
    private var revision: String? {
        (invocation.flag(JobOptions.trustRemoteCode) ? model.files?.commit : nil) ?? invocation.text(JobOptions.revision)
    }

    private var command: [String] {
        var options = model.size.contextTokens.map { ["--max-model-len", "\($0)"] } ?? []
        if place.sharedJob != nil { options += ["--gpu-memory-utilization", "{gpuShare}"] }
        if let revision { options += ["--revision", revision] }
        if invocation.flag(JobOptions.trustRemoteCode) { options.append("--trust-remote-code") }
        return JobEntry.command(
            weights: weights.argument, model: id, gpus: Int(model.size.gpus), options: options + serverOptions)
    }

    // MARK: What the user should know

    private var notes: [String] {
        let estimate = model.estimateNote.map { "\($0), which --gpu-memory and --gpus change" }
        let others = [environmentNote, toolsNote, codeNote, tokenNote, weightsNote, audience.summary, startNote]
        return ([estimate] + model.notes + others).compactMap(\.self)
    }

    private var environmentNote: String? {
        guard let resources = place.resources, !place.isElsewhere else { return nil }
        guard let folder = resources.environment else {
            return resources.setup != nil || isOnPath("vllm")
                ? nil : "warning: vllm is not in PATH here; --environment names its place"
        }
        guard folder.hasPrefix("/"), !FileText.exists("\(folder)/bin/vllm") else { return nil }
        return "warning: this machine has no \(Quoting.json("\(folder)/bin/vllm")), which its jobs need"
    }

    private var toolsNote: String? {
        guard model.facts == nil || model.facts?.capability == .chat else { return nil }
        return JobEntry.missingToolOptions(in: serverOptions).map {
            "for tools and coding agents, --server-options lacks \($0); the model's card names its parser"
        }
    }

    private var codeNote: String? {
        guard model.facts?.hasCode == true, !invocation.flag(JobOptions.trustRemoteCode) else { return nil }
        return "it comes with Python code, which is not run; if vLLM needs that, read it, and give --trust-remote-code"
    }

    private var tokenNote: String? {
        guard model.files?.needsToken == true else { return nil }
        let alternative = passesToken ? ", or start the node with \(ModelHub.tokenVariable) set" : ""
        return "its download needs your token: run hf auth login as the jobs' user\(alternative)"
    }

    private var weightsNote: String? {
        guard case .hub(let repository, _) = weights else {
            return place.isLocal ? nil : "compute nodes must have \(weights.argument) too"
        }
        let cache = place.isElsewhere ? "the Hugging Face cache of the jobs' user" : HubCache.folder
        guard !place.isLocal else { return "its first start downloads the weights to \(cache)" }
        if place.resources?.setup?.contains("HF_HUB_OFFLINE") == true { return "the weights must be in \(cache)" }
        return
            "if compute nodes have no internet, the weights must be in \(cache): give --setup 'export HF_HUB_OFFLINE=1', and run\n"
            + "    hf download \(repository)\(revision.map { " --revision \(shellWord($0))" } ?? "")"
    }

    private var startNote: String? {
        let others = invocation.has(JobOptions.startFor) ? " or of those in --start-for" : ""
        let idleSeconds = invocation.seconds(JobOptions.idle) ?? Int(Planner.Settings().idleSeconds)
        return
            "a request of this site\(others) starts it, and it keeps its GPUs for \(idleSeconds) s after the last (--idle)"
    }
}
