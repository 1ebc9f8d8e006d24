import Configuration

/// What a user's own options of `sbatch` or `qsub` ask for.
struct SchedulerOptions {
    private(set) var account: String?
    private(set) var queue: String?
    private(set) var qos: String?
    private(set) var nodes: Int?
    private(set) var gpuType: String?
    private(set) var hasGPUs = false
    private(set) var hasCores = false
    private(set) var hasTasks = false
    private(set) var hasMemory = false
    private(set) var hasConstraint = false
    private var gpusOfHost: Int?
    private var gpusOfJob: Int?

    init(_ words: [String], of scheduler: JobBackend.Scheduler) {
        for (name, value) in Self.pairs(words) {
            scheduler == .pbs ? readPBS(name, value) : readSlurm(name, value)
        }
    }

    /// The GPUs of all hosts together; nil if the options do not settle that.
    func gpus(onNodes nodes: Int) -> Int? { gpusOfJob ?? gpusOfHost.map { $0 * nodes } }

    /// Reads `--name=value`, `--name value`, `-N value` and `-Nvalue`.
    private static func pairs(_ words: [String]) -> [(name: String, value: String)] {
        zip(words, words.dropFirst() + [""]).compactMap { word, next in
            guard word.hasPrefix("-") else { return nil }
            let name = word.hasPrefix("--") ? word.prefix { $0 != "=" } : word.prefix(2)
            let rest = word.dropFirst(name.count).trimmingPrefix("=")
            return (String(name), rest.isEmpty && !next.hasPrefix("-") ? next : String(rest))
        }
    }

    private mutating func readSlurm(_ name: String, _ value: String) {
        switch name {
        case "--account", "-A": account = value
        case "--partition", "-p": queue = value
        case "--qos", "-q": qos = value
        case "--nodes", "-N": nodes = Self.count(value.prefix { $0 != "-" })
        case "--gpus", "-G": gpusOfJob = readGPUs(value.split(separator: ":"))
        case "--gpus-per-node": gpusOfHost = readGPUs(value.split(separator: ":"))
        case "--gpus-per-task":
            let gpus = readGPUs(value.split(separator: ":"))
            if !hasTasks { gpusOfHost = gpusOfHost ?? gpus }
        case "--gpus-per-socket": hasGPUs = true
        case "--gres":
            let resources = value.split(separator: ",").map { $0.split(separator: ":") }
            if let gpu = resources.first(where: { $0.first == "gpu" }) { gpusOfHost = readGPUs(Array(gpu.dropFirst())) }
        case "--cpus-per-task", "--cpus-per-gpu", "-c": hasCores = true
        case "--ntasks", "--ntasks-per-node", "-n": hasTasks = true
        case "--mem", "--mem-per-cpu", "--mem-per-gpu": hasMemory = true
        case "--constraint", "-C": hasConstraint = true
        default: break
        }
    }

    /// Reads `TYPE:COUNT`, of which either part may be missing.
    private mutating func readGPUs(_ parts: [Substring]) -> Int {
        hasGPUs = true
        if let first = parts.first, Self.count(first) == nil || parts.count > 1 { gpuType = String(first) }
        return parts.last.flatMap(Self.count) ?? 1
    }

    private mutating func readPBS(_ name: String, _ value: String) {
        if name == "-A" { account = value }
        if name == "-q" { queue = value }
        guard name == "-l" else { return }
        for resource in value.split(separator: ",") {
            if resource.hasPrefix("mem=") { hasMemory = true }
            if resource.hasPrefix("select=") { readChunk(resource.trimmingPrefix("select=").split(separator: ":")) }
        }
    }

    /// A selection replaces the one that `add` would write, and so settles all that is in one.
    private mutating func readChunk(_ parts: [Substring]) {
        nodes = parts.first.flatMap(Self.count) ?? 1
        hasGPUs = true
        hasMemory = true
        hasConstraint = true
        gpusOfHost = parts.first { $0.hasPrefix("ngpus=") }.flatMap { Self.count($0.trimmingPrefix("ngpus=")) }
    }

    private static func count(_ text: Substring) -> Int? { UInt16(text).map(Int.init) }
}
