import BackendsSettings
import Base
import CommandLine
import Configuration
import NodeFolder
import OperatingSystem
import Storage

/// Where `add` runs a model: in jobs of its own or in a shared job, which the node or an endpoint submits.
struct JobPlace {
    /// The name of the shared job, if it is one.
    let sharedJob: String?
    /// The shared job's index in `sharedJobs`; nil for a new one.
    let index: Int?
    /// The GPUs of that job, if they are settled.
    let gpus: Int?
    let endpoint: String?
    /// Whether it is the node's own machine.
    let isLocal: Bool
    /// Whether jobs may have folders that this machine lacks.
    let isElsewhere: Bool
    /// Nil if the model only joins a shared job.
    let request: JobRequest?
    /// The Python or conda environment that this command names.
    let environment: String?

    private static let localName = "local"

    init(_ change: NodeFileChange) throws(CommandFailure) {
        let invocation = change.invocation
        let scheduler = invocation.text(JobOptions.scheduler).flatMap { JobBackend.Scheduler(rawValue: $0) }
        sharedJob = scheduler == .local ? try Self.localJob(change) : invocation.text(JobOptions.sharedJob)
        index = sharedJob.flatMap(change.index(ofSharedJob:))
        let existing = index.flatMap { change["sharedJobs"]?.children[$0] }
        endpoint = invocation.text(JobOptions.endpoint)?.lowercased() ?? existing?["endpoint"]?.text
        isLocal = (scheduler?.rawValue ?? existing?["scheduler"]?.text) == Self.localName
        isElsewhere = endpoint != nil || existing?["prefix"] != nil
        environment = Self.environment(isElsewhere: isElsewhere, invocation)

        let given = JobOptions.ofJob.filter(invocation.has)
        let repeatsScheduler = given == [JobOptions.scheduler] && scheduler?.rawValue == existing?["scheduler"]?.text
        if existing != nil, given.isEmpty || repeatsScheduler {
            request = nil
        } else if let scheduler {
            request = try JobRequest(scheduler, environment: environment, canAsk: !isElsewhere, invocation)
        } else {
            throw Self.missingScheduler(sharedJob: sharedJob, exists: existing != nil)
        }
        let ofSharedJob = invocation.integer(JobOptions.jobGPUs) ?? (sharedJob == nil ? nil : request?.fixedGPUs)
        gpus = ofSharedJob ?? existing?["gpus"]?.number.map(Int.init) ?? (isLocal ? Self.ownGPUs : nil)
        try check(change)
        try checkSpread(invocation)
    }

    var nodes: Int { request?.resources.nodes ?? 1 }

    /// The model's GPUs on all its hosts, unless they are left to the estimate.
    func gpusOfModel(_ invocation: Invocation) -> Double? {
        invocation.number(JobOptions.gpus) ?? (sharedJob == nil ? request?.fixedGPUs.map(Double.init) : nil)
    }

    private func checkSpread(_ invocation: Invocation) throws(CommandFailure) {
        let option = sharedJob == nil ? JobOptions.gpus : JobOptions.jobGPUs
        let named = sharedJob == nil ? invocation.number(option).map(Int.init) : invocation.integer(option)
        if let named, let fixed = request?.fixedGPUs, named != fixed {
            try invocation.refuse(
                [option], "\(named) contradicts the \(counted(fixed, "GPU")) of --job-options: leave one out")
        }
        if sharedJob != nil {
            try invocation.refuse(nodes > 1 ? [JobOptions.nodes] : [], "is not for a shared job, which has one host")
        }
        guard sharedJob == nil, let gpus = gpusOfModel(invocation).map(Int.init) else { return }
        guard gpus.isMultiple(of: nodes) else {
            throw CommandFailure(
                exitCode: 2,
                message: "add: \(nodes) hosts cannot divide \(counted(gpus, "GPU")): --gpus counts those of all hosts")
        }
        guard let most = request?.gpusOfHost, gpus / nodes > most, !invocation.flag(JobOptions.force) else { return }
        throw CommandFailure(
            exitCode: 1,
            message:
                "add: the queue's hosts have at most \(counted(most, "GPU")): for \(gpus), give --nodes \((gpus + most - 1) / most)"
        )
    }

    /// Two local jobs would have the same GPUs.
    private static func localJob(_ change: NodeFileChange) throws(CommandFailure) -> String {
        let given = change.invocation.text(JobOptions.sharedJob)
        let existing = change["sharedJobs"]?.children.first { $0["scheduler"]?.text == localName }?["name"]?.text
        guard let given, let existing, change.index(ofSharedJob: given) == nil else { return given ?? existing ?? localName }
        throw CommandFailure(
            exitCode: 2, message: "add: the shared job \(existing) has this machine's GPUs already: leave --shared-job out")
    }

    /// Nil if the machine has none of NVIDIA's.
    private static var ownGPUs: Int? {
        let devices = DirectoryNames.all(in: "/dev").count {
            $0.hasPrefix("nvidia") && UInt($0.trimmingPrefix("nvidia")) != nil
        }
        let count = Environment.value("CUDA_VISIBLE_DEVICES")?.split(separator: ",").count ?? devices
        return count > 0 ? min(count, SharedJobSettings.maxGPUs) : nil
    }

    private static func missingScheduler(sharedJob: String?, exists: Bool) -> CommandFailure {
        let choices = "--scheduler slurm, pbs, or local for this machine's GPUs"
        guard let sharedJob else { return CommandFailure(exitCode: 2, message: "add: say where the model runs: \(choices)") }
        let problem = exists ? "exists: leave the job's options out, or give them all" : "is new: describe it"
        return CommandFailure(exitCode: 2, message: "add: the shared job \(sharedJob) \(problem), with \(choices)")
    }

    private static func environment(isElsewhere: Bool, _ invocation: Invocation) -> String? {
        invocation.text(JobOptions.environment).map { given in
            let folder = (given.hasSuffix("/bin/activate") ? String(given.dropLast("/bin/activate".count)) : given)
                .withoutTrailingSlashes
            return isElsewhere || folder.hasPrefix("~/") ? folder : ConfigurationFile.absolute(folder)
        }
    }

    private func check(_ change: NodeFileChange) throws(CommandFailure) {
        let invocation = change.invocation
        if isLocal {
            let unused = [
                JobOptions.account, JobOptions.queue, JobOptions.walltime, JobOptions.jobOptions, JobOptions.endpoint,
                JobOptions.partition, JobOptions.qos, JobOptions.gpuType, JobOptions.memory, JobOptions.nodes,
                JobOptions.time,
            ]
            try invocation.refuse(unused, "needs --scheduler slurm or pbs")
        }
        if sharedJob == nil {
            try invocation.refuse([JobOptions.jobGPUs], "needs --shared-job; a model's own job has --gpus")
        }
        if environment != nil { try invocation.refuse([JobOptions.image], "contradicts --environment: leave one out") }
        if endpoint == nil { try invocation.refuse([JobOptions.recipeDirectory], "needs --endpoint") }
        if change.configuration.globusCompute == nil {
            try invocation.refuse([JobOptions.endpoint], "needs the site's client: run meshnode globus setup --config first")
        }
        guard let gpus = invocation.number(JobOptions.gpus) else { return }
        let isWhole = gpus == gpus.rounded()
        guard sharedJob == nil ? !isWhole : gpus == 0 || gpus > 1 && !isWhole else { return }
        let allowed =
            sharedJob == nil ? "a whole number, or a share with --shared-job" : "1 or more, or a share such as 0.25"
        try invocation.refuse([JobOptions.gpus], "is \(SettingValue.number(gpus).inline); allowed: \(allowed)")
    }
}

extension NodeFileChange {
    func index(ofSharedJob name: String) -> Int? { self["sharedJobs"]?.children.firstIndex { $0["name"]?.text == name } }
}

extension Invocation {
    func seconds(_ option: OptionSpecification) -> Int? { text(option).flatMap { Lifetime.seconds($0) }.map(Int.init) }

    /// The value of an option that holds the options of another program.
    func words(_ option: OptionSpecification) throws(CommandFailure) -> [String] {
        let line = text(option) ?? ""
        if let words = EndpointFiles.words(of: line) { return words }
        throw CommandFailure(
            exitCode: 2,
            message:
                "\(command.rawValue): invalid \(option.name) \(Quoting.excerpt(line)): write them as for a shell, and close each quotation"
        )
    }
}
