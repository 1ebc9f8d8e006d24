import Base
import Glibc
import Scaling
import Transport

/// Servers that run as jobs of a scheduler, and attach themselves to the node.
package struct JobBackend: Equatable, Sendable {
    package enum Scheduler: String, Codable, CaseIterable, Sendable {
        case slurm, pbs
        /// The operator attaches every server by hand.
        case none
        /// The node's own machine. Only a shared job has it, because nothing else divides that machine's GPUs.
        case local

        package static let allCases = [slurm, pbs, Self.none]
    }

    package var scheduler = Scheduler.slurm
    /// A command through which the scheduler's commands run, such as `ssh login1`.
    package var prefix: [String] = []
    package var recipe = JobRecipe()
    /// The Globus Compute endpoint through which the scheduler is reached. It then has the three settings above itself.
    package var endpoint: JobEndpoint?
    /// The folder in which `add` leaves that endpoint's recipes by default. It is no setting.
    package var recipeCopies: String?
    /// A job that cannot reach its node for this long ends itself.
    package var orphanSeconds = 600.0
    /// Where compute nodes reach the mesh port, if not at its advertised address.
    package var nodeAddress: HostAndPort?
    /// The HTTP proxy through which they do.
    package var proxy: String?
    /// The model's name at the server, if it differs from `id`.
    package var upstreamModel: String?
    /// Maximum concurrent requests of one server; nil to find that out.
    package var slots: Int?
    /// The name of the shared job in which its servers run. Of the settings above, it then has only its command and the last two.
    package var sharedJob: String?
    /// What each server takes of that job.
    package var gpus = 1.0
}

/// A Globus Compute endpoint on a login node, whose tasks submit and follow jobs.
package struct JobEndpoint: Codable, Hashable, Sendable {
    package var id: String
    /// The UUID of the registered function; nil if this node registers it.
    package var function: String?
    /// JSON objects for a templated endpoint.
    package var endpointConfig: String?
    package var userRuntime: String?

    package init(id: String) { self.id = id }
}

extension JobBackend: ConfigurationSection {
    package static var initial: Self { Self() }

    /// The `style` of the backend `globusCompute` that stands for jobs.
    package static let globusStyle = "job"

    /// The folder beside the configuration with the node's copies of its endpoints' recipes.
    package static let recipeFolder = "globus"

    /// Reads the backend `globusCompute` with that style.
    package static func decode(atEndpoint fields: ConfigurationFields) -> Self {
        var backend = Self()
        backend.endpoint = JobEndpoint(id: "")
        return SettingsTable.read(backend, from: fields) { $0.visit($1) }
    }

    package mutating func visit(_ table: SettingsTable) {
        let isShared = table.reading?.holds("sharedJob") ?? (sharedJob != nil)
        if endpoint != nil {
            table.custom("style", write: .text(Self.globusStyle)) { _ in }
            visitEndpoint(table)
        } else if isShared {
            visitCommand(table, isRequired: false)
        } else {
            table.custom("scheduler", write: .text(scheduler.rawValue)) {
                scheduler = $0.enumeration(Scheduler.self) ?? .slurm
            }
            visitSubmission(table)
            visitCommand(table, isRequired: scheduler != .none)
        }
        if endpoint == nil { visitTenancy(table, isShared: isShared) }
        if !isShared { visitAttachment(table) }
        table.text("upstreamModel", &upstreamModel) { $0.string(length: 1...512, allowed: "a model's name") }
        table.integer("slots", &slots, in: 1...100_000)
    }

    mutating func visitEndpoint(_ table: SettingsTable) {
        var found = endpoint ?? JobEndpoint(id: "")
        table.text("endpoint", &found.id) { $0.uuid() }
        table.text("function", &found.function) { $0.uuid() }
        table.json("endpointConfig", &found.endpointConfig)
        table.json("userRuntime", &found.userRuntime)
        endpoint = found
        guard let fields = table.reading else { return }
        recipeCopies = "\(fields.cursor.decoding.directory)/\(Self.recipeFolder)"
        for key in Self.recipeKeys where fields.holds(key) {
            fields[key].fail(
                "belongs in the recipe at the endpoint, in ~/.meshnode/models; meshnode add --endpoint writes one")
        }
    }

    /// What an endpoint fixes itself, so that no task can choose it.
    private static let recipeKeys = [
        "setup", "command", "commands", "options", "walltimeSeconds", "gpuCheck", "gpuMemoryFraction",
    ]

    mutating func visitAttachment(_ table: SettingsTable) {
        table.seconds("orphanSeconds", &orphanSeconds, in: 10...86_400)
        table.text("nodeAddress", &nodeAddress) { $0.hostAndPort() }
        table.text("proxy", &proxy) { $0.webAddress(schemes: ["http"], allowsPath: false) }
    }

    mutating func visitSetup(_ table: SettingsTable) {
        table.text("setup", &recipe.setup) { $0.script(length: 1...65_536, allowed: "shell commands") }
    }

    mutating func visitSubmission(_ table: SettingsTable) {
        table.list("prefix", &prefix, atMost: 64) {
            $0.string(length: 1...4096, allowed: "a program or one of its arguments")
        }
        visitSetup(table)
        table.list("options", &recipe.options, atMost: 128) { [scheduler] cursor in
            let option = cursor.string(length: 1...4096, allowed: "one argument of sbatch or qsub")
            if let advice = Self.advice(on: option, scheduler) { cursor.fail("found \(cursor.found): \(advice)") }
            return option
        }
        table.integer("walltimeSeconds", &recipe.walltimeSeconds, in: 60...31_536_000)
        if scheduler == .pbs, Self.namesOtherServer(recipe.options) {
            table.reading?["options"].fail(
                #"names a queue with @, whose jobs the node could not list; write prefix: ["env", "PBS_SERVER=NAME"] instead"#
            )
        }
    }

    private mutating func visitCommand(_ table: SettingsTable, isRequired: Bool) {
        table.list("command", &recipe.command, atMost: 512) {
            $0.script(length: 0...65_536, allowed: "the server's program or one of its arguments")
        }
        guard let fields = table.reading else { return }
        let command = recipe.command
        if command.isEmpty {
            if isRequired { fields["command"].fail("is missing; allowed: the server's program and its arguments") }
        } else if !command.contains(where: { $0.contains("{socket}") || $0.contains("{port}") }) {
            fields["command"].fail("has neither {socket} nor {port}; allowed: a command that makes the server listen on one")
        } else if command.count == 1, command[0].contains(" ") {
            fields["command"].fail("is one string with spaces; allowed: each argument as a string of its own")
        } else if !fields.holds("sharedJob"), command.contains(where: { $0.contains("{gpuShare}") }) {
            fields["command"].fail("has {gpuShare}, but no sharedJob is set; allowed: together with it")
        }
    }

    private mutating func visitTenancy(_ table: SettingsTable, isShared: Bool) {
        table.text("sharedJob", &sharedJob) { $0.label() }
        table.written(if: isShared).number(
            "gpus", &gpus, in: SharedJobSettings.smallestShare...Double(SharedJobSettings.maxGPUs))
        guard let fields = table.reading, fields.holds("gpus") else { return }
        if !isShared {
            fields["gpus"].fail(
                "is set without sharedJob; allowed: together with it, or the scheduler's own option in options")
        } else if gpus > 1, gpus != gpus.rounded() {
            fields["gpus"].fail("found \(fields["gpus"].found); allowed: a whole number, or a share of one GPU such as 0.25")
        }
    }

    private static func namesOtherServer(_ options: [String]) -> Bool {
        zip([""] + options, options).contains { before, option in
            option.contains("@") && (before == "-q" || option.hasPrefix("-q"))
        }
    }

    /// Options that would take a job out of the node's hands, and what to write instead.
    private static let reserved: [Scheduler: [(names: [String], advice: String)]] = [
        .slurm: [
            (["--job-name", "-J"], "the node names its jobs, to find them again"),
            (["--time", "-t"], "write walltimeSeconds instead"),
            (["--clusters", "--cluster", "-M"], #"write prefix: ["env", "SLURM_CLUSTERS=NAME"] instead"#),
            (["--array", "-a"], "write servers: { max: N } instead"),
            (["--quiet", "-Q"], "the node needs the id that sbatch prints"),
            (["--wrap", "--wait", "-W", "--test-only"], "the node submits a script of its own, and follows the job"),
        ],
        .pbs: [
            (["-N"], "the node names its jobs, to find them again"),
            (["-J"], "write servers: { max: N } instead"),
            (["-I", "-z", "--"], "the node submits a script of its own, and follows the job"),
        ],
    ]

    private static func advice(on option: String, _ scheduler: Scheduler) -> String? {
        if scheduler == .pbs, option.contains("walltime=") { return "write walltimeSeconds instead" }
        let name = option.hasPrefix("--") ? String(option.prefix { $0 != "=" }) : String(option.prefix(2))
        if name.contains(" ") || option.hasPrefix("-") && option.dropFirst(2).first == " " {
            return "no shell splits it, so write the option and its value as two strings"
        }
        if scheduler == .slurm, name != "--comment", option.contains(" --") {
            return "no shell splits it, so write each option as a string of its own"
        }
        return reserved[scheduler]?.first { $0.names.contains(name) }?.advice
    }
}

/// A model's `servers` section.
extension ServerCount: ConfigurationSection {
    package static let limit = 256
    package static var initial: Self { Self() }

    package mutating func visit(_ table: SettingsTable) {
        table.integer("min", &min, in: 0...Self.limit)
        var given: Int? = table.reading == nil ? max : nil
        table.integer("max", &given, in: 1...Self.limit)
        table.objects("schedule", &schedule, initial: Period(), atMost: 64) { period, table in
            table.list("days", &period.days, atLeast: table.reading?.holds("days") == true ? 1 : 0, atMost: 7, unique: true)
            {
                $0.enumeration(Weekday.self) ?? .mon
            }
            Self.visit("from", &period.from, table)
            Self.visit("to", &period.to, table)
            table.integer("min", &period.min, in: 0...Self.limit)
        }
        table.text("timeZone", &timeZone) {
            $0.string(
                length: 1...128, allowed: "a time zone that this machine knows, such as America/Chicago", where: Self.isZone)
        }
        guard let fields = table.reading else { return }
        let highest = schedule.map(\.min).reduce(min, Swift.max)
        max = given ?? Swift.max(highest, 1)
        if max < highest { fields["max"].fail("found \(max), less than a min of \(highest); allowed: at least that") }
        if !schedule.isEmpty, timeZone == nil {
            fields["timeZone"].fail("is required with schedule; allowed: a time zone such as America/Chicago")
        }
    }

    private static func visit(_ key: String, _ minutes: inout Int, _ table: SettingsTable) {
        var text: String? = [minutes / 60, minutes % 60].map { $0 < 10 ? "0\($0)" : "\($0)" }.joined(separator: ":")
        table.text(key, &text) { $0.string(length: 4...5, allowed: "a time such as 08:30") { Self.minutes($0) != nil } }
        minutes = text.flatMap(Self.minutes) ?? minutes
    }

    private static func minutes(_ text: String) -> Int? {
        let parts = text.split(separator: ":")
        guard parts.count == 2, parts[1].count == 2, let hour = UInt8(parts[0]), let minute = UInt8(parts[1]), minute < 60,
            case let minutes = Int(hour) * 60 + Int(minute), minutes <= 24 * 60
        else { return nil }
        return minutes
    }

    private static func isZone(_ name: String) -> Bool {
        var status = stat()
        let folder = getenv("TZDIR").map { String(cString: $0) } ?? "/usr/share/zoneinfo"
        return name == "UTC"
            || !name.contains(".") && stat("\(folder)/\(name)", &status) == 0 && status.st_mode & S_IFMT == S_IFREG
    }
}

extension ServerCount.Weekday: SettingText {}
