import CommandLine
import Configuration
import OperatingSystem
import Scaling

/// What the options of `add` ask of a scheduler, held against each other and against the hosts that the scheduler has.
struct JobRequest {
    private(set) var resources: JobResources
    /// The GPUs that `--job-options` ask for, on all hosts together.
    private(set) var fixedGPUs: Int?
    /// The memory of one GPU, by its type.
    private(set) var gpuGigabytes: Double?
    private(set) var notes: [String] = []
    /// The kinds of hosts that the job may get; empty if unknown.
    private var hosts: [ClusterSurvey.HostKind] = []
    private var estimatesMemory = true

    /// Options of vLLM with which the user spreads the server over the job's GPUs.
    private static let ownSplit = [
        "--pipeline-parallel-size", "-pp", "--data-parallel-size", "-dp", "--distributed-executor-backend", "--nnodes",
    ]
    /// What a server takes of its host's memory besides the weights, for itself and again for each GPU.
    private static let processGigabytes = 8.0
    /// Weights are read in parts, so more than this for each GPU only keeps a job waiting.
    private static let maxGigabytesPerGPU = 48.0
    /// A host with less does not tell its scheduler the truth.
    private static let minHostMegabytes = 1024

    /// The most GPUs that a host has; nil if unknown.
    var gpusOfHost: Int? { hosts.map(\.gpus).filter { $0 > 0 }.max() }

    /// - Parameter canAsk: whether the scheduler is this machine's.
    init(_ scheduler: JobBackend.Scheduler, environment: String?, canAsk: Bool, _ invocation: Invocation)
        throws(CommandFailure)
    {
        let options = try invocation.words(JobOptions.jobOptions)
        let given = SchedulerOptions(options, of: scheduler)
        resources = JobResources(
            scheduler: scheduler, environment: environment, setup: invocation.text(JobOptions.setup), options: options)
        resources.account = try Self.agreed(invocation, [JobOptions.account], given.account)
        resources.queue = try Self.agreed(invocation, [JobOptions.queue, JobOptions.partition], given.queue)
        resources.qos = try Self.agreed(invocation, [JobOptions.qos], given.qos)
        resources.walltimeSeconds = try Self.walltimeSeconds(invocation)
        if scheduler == .pbs { try invocation.refuse([JobOptions.qos], "is Slurm's: PBS has --queue") }
        try readSpread(given, invocation)
        try readMemory(given, invocation)
        guard scheduler != .local else { return }

        let survey = canAsk ? ClusterSurvey(scheduler: scheduler, queue: resources.queue) : nil
        hosts = survey?.hosts ?? []
        try chooseHosts(given, invocation)
        if let survey, !invocation.flag(JobOptions.force) { try checkQOS(survey) }
    }

    /// What the job asks for, with enough memory and no more than its share of a host.
    ///
    /// - Parameters:
    ///   - gpus: on each host.
    ///   - weightBytes: nil if unknown, as for a shared job.
    func resources(gpus: Int, weightBytes: Double?) -> JobResources {
        var resources = resources
        let fitting = hosts.filter { $0.gpus >= gpus }
        let coresPerGPU = fitting.compactMap { host in host.cores.map { $0 / max(host.gpus, 1) } }.min()
        resources.coresPerGPU = max(min(resources.coresPerGPU, coresPerGPU ?? .max), 1)
        guard estimatesMemory else { return resources }

        let limit = gpus > 0 ? Self.maxGigabytesPerGPU * Double(gpus) : .infinity
        let weights = weightBytes.map { $0 / GPUEstimate.bytesPerGigabyte / Double(resources.nodes) }
        let needed = min((weights ?? .infinity) + Self.processGigabytes * Double(gpus + 1), limit)
        let shares = fitting.compactMap { host in host.megabytes.map { gpus > 0 ? $0 * gpus / host.gpus : $0 } }
        guard needed.isFinite, fitting.allSatisfy({ $0.megabytes ?? .max >= Self.minHostMegabytes }) else {
            return resources
        }
        resources.megabytes = min(Int(needed.rounded(.up)) * 1024, shares.min() ?? .max)
        return resources
    }

    // MARK: Options

    private static func contradiction(_ first: String, _ second: String) -> CommandFailure {
        CommandFailure(exitCode: 2, message: "add: \(first) contradicts \(second): leave one out")
    }

    /// The value that some options of `add` and one of `--job-options` have in common.
    private static func agreed(_ invocation: Invocation, _ options: [OptionSpecification], _ given: String?)
        throws(CommandFailure) -> String?
    {
        var claims = options.compactMap { option in
            invocation.text(option).map { (value: $0, words: "\(option.name) \(Quoting.excerpt($0))") }
        }
        if let given { claims.append((given, "\(Quoting.excerpt(given)) in --job-options")) }
        guard let first = claims.first else { return nil }
        if let other = claims.first(where: { $0.value != first.value }) { throw contradiction(first.words, other.words) }
        return first.value
    }

    private mutating func readSpread(_ given: SchedulerOptions, _ invocation: Invocation) throws(CommandFailure) {
        let serverOptions = try invocation.words(JobOptions.serverOptions)
        if let option = Self.ownSplit.first(where: { JobEntry.has($0, in: serverOptions) }) {
            guard invocation.has(JobOptions.nodes) else { return }
            throw Self.contradiction("--nodes", "\(option) in --server-options")
        }
        let nodes = try Self.agreed(invocation, [JobOptions.nodes], given.nodes.map { "\($0)" })
        resources.nodes = max(nodes.flatMap { Int($0) } ?? 1, 1)
        fixedGPUs = given.gpus(onNodes: resources.nodes)
    }

    private mutating func readMemory(_ given: SchedulerOptions, _ invocation: Invocation) throws(CommandFailure) {
        estimatesMemory = !given.hasMemory && !resources.options.contains("--exclusive")
        guard let text = invocation.text(JobOptions.memory) else { return }
        estimatesMemory = false
        guard text != "none" else { return }
        guard !given.hasMemory else { throw Self.contradiction("--mem", "the memory or selection in --job-options") }
        // Without a unit, Slurm takes megabytes. Whoever means gigabytes writes a small number.
        let plain = Int(text).flatMap { $0 == 0 || $0 >= Self.minHostMegabytes ? $0 : nil }
        guard let megabytes = plain ?? MemorySize.megabytes(text) else {
            throw CommandFailure(
                exitCode: 2, message: "add: --mem: found \(Quoting.excerpt(text)); allowed: a size such as 64G, or none")
        }
        resources.megabytes = megabytes
    }

    private static func walltimeSeconds(_ invocation: Invocation) throws(CommandFailure) -> Int? {
        var found: Int?
        for option in [JobOptions.walltime, JobOptions.time] {
            guard let text = invocation.text(option) else { continue }
            guard let seconds = invocation.seconds(option) ?? clockSeconds(text, hasMinutes: option == JobOptions.time)
            else {
                throw CommandFailure(
                    exitCode: 2,
                    message:
                        "add: \(option.name): found \(Quoting.excerpt(text)); allowed: a time such as 12h, 12:00:00 or 2-00:00:00"
                )
            }
            guard found ?? seconds == seconds else { throw contradiction("--walltime", "--time") }
            found = seconds
        }
        return found
    }

    /// Reads `HOURS:MM:SS` and `DAYS-HOURS[:MM[:SS]]`.
    ///
    /// - Parameter hasMinutes: whether to read Slurm's `MINUTES[:SS]` too, which PBS would take for seconds.
    private static func clockSeconds(_ text: String, hasMinutes: Bool) -> Int? {
        let missingParts = max(2 - text.count { $0 == ":" }, 0)
        let complete: String
        if missingParts == 0 || text.contains("-") {
            complete = text + String(repeating: ":00", count: missingParts)
        } else {
            guard hasMinutes else { return nil }
            complete = text.contains(":") ? text : "\(text):00"
        }
        return SchedulerText.seconds(complete[...]).map(Int.init)
    }

    // MARK: Hosts

    private mutating func chooseHosts(_ given: SchedulerOptions, _ invocation: Invocation) throws(CommandFailure) {
        let name = try Self.agreed(invocation, [JobOptions.gpuType], given.gpuType)
        if invocation.number(JobOptions.gpus) != 0, gpusOfHost != nil { hosts.removeAll { $0.gpus == 0 } }
        guard let name else { return noteMixedHosts(given) }
        func isWanted(_ type: JobResources.GPUType) -> Bool { type.name.lowercased() == name.lowercased() }
        let matching = hosts.filter { $0.types.contains(where: isWanted) }
        if given.gpuType == nil {
            resources.gpuType = matching.first?.types.first(where: isWanted)
            if resources.gpuType == nil { resources.gpuType = try unlistedType(name, invocation) }
            let isTaken = if case .resource = resources.gpuType { given.hasGPUs } else { given.hasConstraint }
            guard !isTaken else { throw Self.contradiction("--gpu-type", "the choice of GPUs in --job-options") }
        }
        hosts = matching
        gpuGigabytes = matching.compactMap(\.gpuGigabytes).min() ?? GPUMemory.gigabytes(ofGPUsNamed: [name])
    }

    private func unlistedType(_ name: String, _ invocation: Invocation) throws(CommandFailure) -> JobResources.GPUType {
        if !typeNames.isEmpty, !invocation.flag(JobOptions.force) {
            throw CommandFailure(
                exitCode: 1,
                message:
                    "add: the queue has no GPUs of the type \(Quoting.excerpt(name)); it has \(typeNames.joined(separator: ", "))"
            )
        }
        guard resources.scheduler == .pbs else { return .resource(name) }
        throw CommandFailure(
            exitCode: 2,
            message: "add: PBS's name for a GPU's type is unknown here: "
                + "give --gpu-memory, and a selection such as --job-options '-l select=1:ngpus=4:gpu_type=NAME'")
    }

    private var typeNames: [String] {
        let names = hosts.compactMap { host in
            host.types.first {
                if case .feature(let name) = $0 { GPUMemory.gigabytes(ofGPUsNamed: [name]) != nil } else { true }
            }
        }
        return names.map { Quoting.cut($0.name) }.uniqued.sorted()
    }

    /// The job may get any kind, so the smallest counts.
    private mutating func noteMixedHosts(_ given: SchedulerOptions) {
        let sizes = hosts.map(\.gpuGigabytes)
        guard !given.hasConstraint || Set(sizes).count == 1 else { return }
        gpuGigabytes = sizes.contains(nil) ? nil : sizes.compactMap(\.self).min()
        guard typeNames.count > 1 else { return }
        notes.append(
            "its queue has the GPUs \(typeNames.joined(separator: ", ")), and a job may get any: --gpu-type chooses")
    }

    /// `sbatch --test-only` passes a job that its quality of service will never let start.
    private mutating func checkQOS(_ survey: ClusterSurvey) throws(CommandFailure) {
        guard resources.scheduler == .slurm else { return }
        if let allowed = survey.allowedQOS, !allowed.contains(resources.qos ?? "") {
            let text = "its partition allows only the QOS \(allowed.map { Quoting.cut($0) }.joined(separator: ", "))"
            guard resources.qos == nil else { throw CommandFailure(exitCode: 1, message: "add: \(text): correct --qos") }
            notes.append("warning: \(text); give --qos unless that is your account's default")
        }
        let seconds = resources.walltimeSeconds ?? JobRecipe().walltimeSeconds
        guard let qos = resources.qos, let limit = survey.maxWalltimeSeconds(ofQOS: qos), seconds > limit else { return }
        throw CommandFailure(
            exitCode: 1,
            message: "add: the QOS \(Quoting.excerpt(qos)) allows jobs of \(SchedulerText.clock(limit)), "
                + "and not of \(SchedulerText.clock(seconds)): give a shorter --time")
    }
}
