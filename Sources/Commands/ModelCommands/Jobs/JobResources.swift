import Base
import Configuration

/// What a job asks of its scheduler, and how it finds its server's program.
struct JobResources {
    var scheduler: JobBackend.Scheduler
    var account: String?
    var queue: String?
    /// A Python or conda environment.
    var environment: String?
    /// Shell commands that run before that is activated.
    var setup: String?
    /// Further options of `sbatch` or `qsub`. What they ask for in their own way is left out.
    var options: [String] = []
    var walltimeSeconds: Int?
    var qos: String?
    var gpuType: GPUType?
    var nodes = 1
    /// For each host.
    var megabytes: Int?
    var coresPerGPU = JobEntry.coresPerGPU

    /// A type of GPU, and the scheduler's way to ask for it.
    enum GPUType: Equatable {
        /// Slurm's `gpu:TYPE`.
        case resource(String)
        /// A feature of Slurm's hosts.
        case feature(String)
        /// A resource of PBS's hosts, whose name each site chooses.
        case attribute(name: String, value: String)

        var name: String {
            switch self {
            case .resource(let name), .feature(let name), .attribute(_, let name): name
            }
        }
    }

    /// Those of `setup`, `options` and `walltimeSeconds` that it needs.
    ///
    /// - Parameter gpus: on each host.
    func settings(gpus: Int) -> [Setting] {
        var settings: [Setting] = []
        let commands = [setup, environment.map(Self.activation)].compactMap(\.self)
        if !commands.isEmpty { settings.append(Setting("setup", .text(commands.joined(separator: "\n")))) }
        guard scheduler != .local else { return settings }
        settings.append(Setting("options", .texts((scheduler == .pbs ? pbs(gpus: gpus) : slurm(gpus: gpus)) + options)))
        if let walltimeSeconds { settings.append(Setting("walltimeSeconds", .integer(walltimeSeconds))) }
        return settings
    }

    /// Conda's environments have no script of their own. If this machine lacks the folder, the job finds out which kind it is.
    private static func activation(_ folder: String) -> String {
        let word = folder.hasPrefix("~/") ? "~/" + shellWord(String(folder.dropFirst(2))) : shellWord(folder)
        let source = "source \(word)/bin/activate"
        let path = #"export PATH=\#(word)/bin:"$PATH""#
        let scripts = #"for script in \#(word)/etc/conda/activate.d/*.sh; do [ ! -f "$script" ] || source "$script"; done"#
        let conda = "\(path) CONDA_PREFIX=\(word); \(scripts)"
        if FileText.exists("\(folder)/bin/activate") { return source }
        if FileText.exists("\(folder)/conda-meta") { return conda }
        if FileText.exists("\(folder)/bin") { return path }
        return "if [ -d \(word)/conda-meta ]; then \(conda); else \(source); fi"
    }

    private func slurm(gpus: Int) -> [String] {
        let given = SchedulerOptions(options, of: .slurm)
        var words: [String] = []
        if let account, given.account == nil { words.append("--account=\(account)") }
        if let queue, given.queue == nil { words.append("--partition=\(queue)") }
        if let qos, given.qos == nil { words.append("--qos=\(qos)") }
        if given.nodes == nil { words.append("--nodes=\(nodes)") }
        if nodes > 1, !given.hasTasks { words.append("--ntasks-per-node=1") }
        if gpus > 0, !given.hasGPUs {
            let type = if case .resource(let name) = gpuType { "\(name):" } else { "" }
            words.append("--gpus-per-node=\(type)\(gpus)")
        }
        if case .feature(let name) = gpuType, !given.hasConstraint { words.append("--constraint=\(name)") }
        if gpus > 0, !given.hasCores { words.append("--cpus-per-task=\(gpus * coresPerGPU)") }
        if let memory = memoryText(units: ["M", "G"]), !given.hasMemory { words.append("--mem=\(memory)") }
        return words
    }

    private func pbs(gpus: Int) -> [String] {
        let given = SchedulerOptions(options, of: .pbs)
        var words: [String] = []
        if let account, given.account == nil { words += ["-A", account] }
        if let queue, given.queue == nil { words += ["-q", queue] }
        guard given.nodes == nil else { return words }
        var chunk = ["select=\(nodes)"]
        if gpus > 0 { chunk += ["ncpus=\(gpus * coresPerGPU)", "ngpus=\(gpus)"] }
        if let memory = memoryText(units: ["mb", "gb"]), !given.hasMemory { chunk.append("mem=\(memory)") }
        if case .attribute(let name, let value) = gpuType { chunk.append("\(name)=\(value)") }
        words += ["-l", chunk.joined(separator: ":")]
        return words + (nodes > 1 && !options.contains { $0.contains("place=") } ? ["-l", "place=scatter"] : [])
    }

    private func memoryText(units: [String]) -> String? {
        megabytes.map { $0.isMultiple(of: 1024) ? "\($0 / 1024)\(units[1])" : "\($0)\(units[0])" }
    }
}
