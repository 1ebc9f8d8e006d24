import Scaling

/// Jobs in which the servers of several models come and go.
package struct SharedJobSettings: Equatable, Sendable {
    private enum Scheduler: String, CaseIterable {
        case slurm, pbs, globusCompute, local
    }

    package static let maxGPUs = 64
    static let smallestShare = 0.01
    /// Each job names its models in every report.
    package static let maxModels = 256
    private static let maxSharedJobs = 64

    package var name = ""
    /// The GPUs of each job, and the most jobs at once.
    package var gpus = 1
    package var max = 1
    /// How long a job may take from its start until it can start servers.
    package var setupSeconds: Double?
    /// How its jobs are submitted, and how they attach. It has no command.
    package var backend = JobBackend()
    /// Variables that its jobs get although they hold secrets.
    package var commandEnvironment: [String] = []

    package static func visit(_ jobs: inout [SharedJobSettings], _ table: SettingsTable) {
        let names = UniqueNames()
        table.comment("Jobs that several models share.")
            .objects("sharedJobs", &jobs, initial: Self(), atMost: maxSharedJobs) { $0.visit($1, names) }
    }

    private mutating func visit(_ table: SettingsTable, _ names: UniqueNames) {
        table.text("name", &name) { cursor in
            let name = cursor.label()
            names.claim(name, by: cursor)
            return name
        }
        var scheduler = backend.endpoint == nil ? Scheduler(rawValue: backend.scheduler.rawValue) : .globusCompute
        table.custom("scheduler", write: scheduler.map { .text($0.rawValue) }) { cursor in
            scheduler = Scheduler.allCases.first { cursor.holds($0.rawValue) } ?? cursor.enumeration(Scheduler.self)
        }
        table.custom("gpus", write: .integer(gpus)) { gpus = $0.integer(in: 1...Self.maxGPUs) }
        table.integer("max", &max, in: 1...ServerCount.limit)
        table.seconds("setupSeconds", &setupSeconds, in: 10...604_800)
        backend.scheduler = scheduler.flatMap { JobBackend.Scheduler(rawValue: $0.rawValue) } ?? .slurm
        switch scheduler {
        case .slurm, .pbs: backend.visitSubmission(table)
        case .globusCompute: backend.visitEndpoint(table)
        case .local: backend.visitSetup(table)
        // Without a scheduler the valid keys are unknown.
        case nil: table.reading?.ignoreUnknown()
        }
        if scheduler != .globusCompute {
            table.list("commandEnvironment", &commandEnvironment, atMost: 64) { $0.environmentVariable() }
            table.number("gpuMemoryFraction", &backend.recipe.gpuMemoryFraction, in: 0.1...1)
            table.text("gpuCheck", &backend.recipe.gpuCheck) { $0.script(length: 1...65_536, allowed: "shell commands") }
        }
        backend.visitAttachment(table)
        if scheduler == .local, max > 1 {
            table.reading?["max"].fail("found \(max), but a second local job would have the same GPUs; allowed: 1")
        }
    }
}
