import Base
import Configuration
import OperatingSystem
import Scaling

/// Asks this machine's scheduler about a queue. A scheduler that does not answer tells nothing, which is no error.
struct ClusterSurvey {
    /// Hosts that are alike.
    struct HostKind {
        var gpus = 0
        /// The names under which a job can ask for its GPUs' type, the most exact first.
        var types: [JobResources.GPUType] = []
        var megabytes: Int?
        var cores: Int?

        /// Slurm often names the type in one place, and its memory in another.
        var gpuGigabytes: Double? { GPUMemory.gigabytes(ofGPUsNamed: types.map(\.name)) }
    }

    let scheduler: JobBackend.Scheduler
    let queue: String?

    private static let limits = ProgramRun.Limits(seconds: 10, outputBytes: 64 << 20)
    private static let variables = ["SLURM_CONF", "SLURM_CONF_SERVER", "SLURM_CLUSTERS", "PBS_CONF_FILE", "PBS_SERVER"]
    /// The names that sites give to the resource for a GPU's type.
    private static let pbsTypeNames = ["gpu_type", "gputype", "gpu_model", "gpumodel", "gpu_name"]

    var hosts: [HostKind] { scheduler == .pbs ? pbsHosts : slurmHosts }

    /// The qualities of service that Slurm's partition allows; nil if it allows all, or that is unknown.
    var allowedQOS: [String]? {
        guard scheduler == .slurm, let queue else { return nil }
        let words = output(of: ["scontrol", "--oneliner", "show", "partition", queue]).split(whereSeparator: \.isWhitespace)
        guard let list = words.first(where: { $0.hasPrefix("AllowQos=") })?.trimmingPrefix("AllowQos="), list != "ALL"
        else { return nil }
        return list.split(separator: ",").map(String.init)
    }

    func maxWalltimeSeconds(ofQOS name: String) -> Int? {
        let limit = output(of: ["sacctmgr", "--noheader", "--parsable2", "show", "qos", "name=\(name)", "format=MaxWall"])
        return SchedulerText.seconds(limit.prefix { !$0.isWhitespace }).map(Int.init)
    }

    private func output(of command: [String]) -> String {
        guard let output = try? ProgramRun.run(command, passing: Self.variables, limits: Self.limits), output.status == 0
        else { return "" }
        return String(decoding: output.text, as: UTF8.self)
    }

    /// Lines such as `gpu*|gpu:a100:4(S:0-1)|515000|64|a100-80gb,ib`. A star marks the default partition.
    private var slurmHosts: [HostKind] {
        let partition = queue.map { ["--partition=\($0)"] } ?? []
        let lines = output(of: ["sinfo", "--noheader", "--exact", "--format=%P|%G|%m|%c|%f"] + partition)
        return lines.split(separator: "\n").flatMap { line -> [HostKind] in
            let fields = line.split(separator: "|", omittingEmptySubsequences: false)
            guard fields.count == 5, queue != nil || fields[0].hasSuffix("*") else { return [] }
            let features = fields[4].split(separator: ",").filter { $0 != "(null)" }
            let host = HostKind(
                types: features.map { .feature(String($0)) }, megabytes: Self.number(fields[2]),
                cores: Self.number(fields[3]))
            let resources = fields[1].replacing(/\([^)]*\)/, with: "").split(separator: ",").map { $0.split(separator: ":") }
            let kinds = resources.filter { $0.first == "gpu" }.map { parts in
                var kind = host
                kind.gpus = parts.last.flatMap(Self.number) ?? 1
                if parts.count > 2 { kind.types.insert(.resource(String(parts[1])), at: 0) }
                return kind
            }
            return kinds.isEmpty ? [host] : kinds
        }
    }

    /// Blocks of lines such as `resources_available.ngpus = 4`.
    private var pbsHosts: [HostKind] {
        output(of: ["pbsnodes", "-a"]).split(separator: "\n\n").compactMap { block in
            let pairs = block.split(separator: "\n").map { $0.split(separator: " = ", maxSplits: 1) }.filter {
                $0.count == 2
            }
            let values = Dictionary(pairs.map { ($0[0].trimmed, $0[1].trimmed) }) { first, _ in first }
            func resource(_ name: String) -> Substring? { values["resources_available.\(name)"] }
            if let own = values["queue"], let queue, own != queue { return nil }
            return HostKind(
                gpus: resource("ngpus").flatMap(Self.number) ?? 0,
                types: Self.pbsTypeNames.compactMap { name in
                    resource(name).map { .attribute(name: name, value: String($0)) }
                },
                megabytes: resource("mem").flatMap { MemorySize.megabytes(String($0)) },
                cores: resource("ncpus").flatMap(Self.number))
        }
    }

    private static func number(_ text: Substring) -> Int? { UInt32(text.prefix(while: \.isNumber)).map(Int.init) }
}

/// The memory of GPUs, as far as their name tells it.
enum GPUMemory {
    /// Gigabytes by GPU type. A type that is sold in several sizes has its smallest.
    private static let gigabytesByType: [Substring: Double] = [
        "t4": 16, "p100": 16, "v100": 16, "l4": 24, "a10": 24, "a10g": 24, "a30": 24, "a5000": 24, "a100": 40, "a40": 48,
        "a6000": 48, "l40": 48, "l40s": 48, "mi210": 64, "mi250": 64, "mi250x": 64, "h100": 80, "gh200": 96, "h200": 141,
        "b200": 180, "mi300x": 192,
    ]

    /// Reads names such as `h100`, `nvidia_a100-sxm4-80gb` and `1g.10gb`.
    static func gigabytes(ofGPUsNamed names: [String]) -> Double? {
        let words = names.map { $0.lowercased().split { !$0.isLetter && !$0.isNumber } }
        func type(in words: [Substring]) -> Double? { words.compactMap { gigabytesByType[$0] }.first }
        func size(in words: [Substring]) -> Double? {
            words.compactMap { $0.hasSuffix("gb") ? Double($0.dropLast(2)) : nil }.first
        }
        // A feature such as `512gb` is the memory of the host, so a size needs a type or a slice's `1g` beside it.
        let stated = words.filter { type(in: $0) != nil || $0.contains { $0.count == 2 && $0.hasSuffix("g") } }
        return stated.compactMap(size).first ?? words.compactMap(type).first
    }
}

/// Sizes as both schedulers write them: `64G`, `64gb`, `65536M`, `67108864kb`.
enum MemorySize {
    private static let megabytesByUnit: [String: Double] = ["k": 1.0 / 1024, "m": 1, "g": 1024, "t": 1024 * 1024]
    private static let megabytesRange = 1.0...1e9

    /// Nil without a unit.
    static func megabytes(_ text: String) -> Int? {
        guard let match = text.lowercased().wholeMatch(of: /([0-9.]+) ?([kmgt])i?b?/), let number = Double(match.1),
            let unit = megabytesByUnit[String(match.2)], megabytesRange.contains(number * unit)
        else { return nil }
        return Int(number * unit)
    }
}
