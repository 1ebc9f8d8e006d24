import Base
import CommandLine
import Configuration
import OperatingSystem
import Trust

/// `meshnode jobs`: the scheduler jobs of a node's models.
package enum JobsCommand {
    private struct Listing: Decodable {
        struct Model: Decodable {
            var id: String
            var scheduler: String
            var schedulerError: String?
            var state: String?
            var stateReason: String?
            var sharedJob: String?
            var wanted: Int
            var max: Int
            var pausedSeconds: Int
            var jobs: [Job]
            /// Nil from release 0.2.0.
            var problems: [Problem]?

            var summary: String {
                var text = "\(id): \(state ?? "removed")" + (stateReason.map { " (\($0))" } ?? "")
                if scheduler != "none" { text += "; wants \(wanted) of at most \(max) servers" }
                if pausedSeconds > 0 { text += "; no new job for \(duration(pausedSeconds))" }
                return text + (schedulerError.map { "; \(scheduler) does not answer: \($0)" } ?? "")
            }
        }

        struct SharedJob: Decodable {
            struct Turn: Decodable {
                var model: String
                var job: String
                var gpus: [Int]
                var share: Double
                var state: String
                var to: String?

                var text: String { "\(model)\(share < 1 ? " \(share)" : "") (\(state))" }
            }

            struct Waiter: Decodable {
                var model: String
                var waitedSeconds: Int
                var reason: String?

                var text: String {
                    let time = waitedSeconds > 0 ? duration(waitedSeconds) : "less than 1 s"
                    return "\(model) has waited \(time)" + (reason.map { ": \($0)" } ?? "")
                }
            }

            var name: String
            var scheduler: String
            var schedulerError: String?
            var wanted: Int
            var max: Int
            var gpus: Int
            var pausedSeconds: Int
            var jobs: [Job]
            var problems: [Problem]
            var turns: [Turn]
            var waiting: [Waiter]

            var summary: String {
                var text = "@\(name): wants \(wanted) of at most \(max) shared jobs"
                if pausedSeconds > 0 { text += "; no new job for \(duration(pausedSeconds))" }
                return text + (schedulerError.map { "; \(scheduler) does not answer: \($0)" } ?? "")
            }

            /// What is on each GPU, and who waits.
            var lines: [String] {
                let held = jobs.filter { !$0.isOver && $0.hosts != nil }.flatMap { job in
                    (0..<job.usableGPUs(declared: gpus)).map { gpu in
                        var models = turns.filter { $0.job == job.name && $0.to == nil && $0.gpus.contains(gpu) }.map(\.text)
                        if job.faultyGpus?.contains(gpu) == true { models.append("faulty") }
                        return
                            "job \(job.id ?? job.name) GPU \(gpu): \(models.isEmpty ? "free" : models.joined(separator: ", "))"
                    }
                }
                return held + waiting.map(\.text)
            }
        }

        struct Problem: Decodable {
            var what: String
            var advice: String

            var text: String { "\(what): \(advice)" }
        }

        struct AvoidedHost: Decodable {
            var hosts: String
            var reason: String?
            var secondsLeft: Int

            var text: String { "avoids \(hosts) for another \(duration(secondsLeft))" + (reason.map { ": \($0)" } ?? "") }
        }

        struct Job: Decodable {
            var id: String?
            var name: String
            var state: String
            var reason: String
            var purpose: String?
            var detail: String?
            var hosts: String?
            var startsInSeconds: Int?
            var secondsLeft: Int?
            var running: Int?
            var slots: Int?
            var nodeHours: Double
            var gpus: Int?
            var foundGpus: Int?
            var faultyGpus: [Int]?
            var gpuHours: Double?
            var avoidedHosts: [AvoidedHost]?

            var avoidances: [String] { (avoidedHosts ?? []).map { "job \(id ?? name) \($0.text)" } }

            func usableGPUs(declared: Int) -> Int { max(min(declared, gpus ?? declared, foundGpus ?? declared), 0) }

            var isOver: Bool { state == "ended" || state == "failed" }
            var time: String {
                if let startsInSeconds {
                    return startsInSeconds > 0 ? "starts in \(duration(startsInSeconds))" : "starts now"
                }
                return secondsLeft.map { "\(duration($0)) left" } ?? "-"
            }
        }

        var models: [Model]
        /// Nil from release 0.2.0.
        var sharedJobs: [SharedJob]?
    }

    /// How many of a model's jobs that are over the table shows.
    private static let maxEndedRows = 3

    private static func duration(_ seconds: Int) -> String { Lifetime.text(seconds: Int64(seconds)) }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let body = try NodeClient(invocation).get("/mesh/jobs")
        if invocation.flag(.json) { return Output.writeLine(body) }
        let listing = try decode(Listing.self, body)
        let (models, sharedJobs) = (listing.models, listing.sharedJobs ?? [])
        guard !models.isEmpty || !sharedJobs.isEmpty else {
            return Output.write("no model of this node runs as jobs: see \(ManualPage.jobs)\n")
        }
        var table = Table(["MODEL", "JOB", "STATE", "HOSTS", "REQUESTS", "TIME", "NODE-HOURS", "GPU-HOURS", "WHY"])
        for shared in sharedJobs {
            write(shared.summary, shared.problems.map(\.text) + shared.jobs.flatMap(\.avoidances) + shared.lines)
            add(shared.jobs, of: "@\(shared.name)", to: &table)
        }
        for model in models {
            write(model.summary, (model.problems ?? []).map(\.text) + model.jobs.flatMap(\.avoidances))
            add(model.jobs, of: model.id, to: &table)
        }
        if !table.isEmpty { Output.write("\n" + table.text(.output)) }
        let jobs = models.flatMap(\.jobs) + sharedJobs.flatMap(\.jobs)
        if let failed = jobs.last(where: { $0.state == "failed" })?.id {
            Output.write("\nthe log of the last job that failed: meshnode jobs log \(terminalSafe(failed))\n")
        }
    }

    private static func write(_ summary: String, _ details: [String]) {
        for line in [summary] + details.map({ "  \($0)" }) { Output.write(terminalSafe(line) + "\n") }
    }

    private static func add(_ jobs: [Listing.Job], of owner: String, to table: inout Table) {
        for job in jobs.filter(\.isOver).suffix(maxEndedRows) + jobs.filter({ !$0.isOver }) {
            table.add([
                owner, job.id ?? job.name, job.state, job.hosts ?? "-",
                job.running.map { "\($0) of \(short(job.slots))" } ?? "-", job.time, short(job.nodeHours),
                job.gpus == nil ? "-" : short(job.gpuHours ?? 0),
                job.detail ?? (job.state == "serving" ? job.purpose : nil) ?? job.reason,
            ])
        }
    }

    /// The jobs that the scheduler has for a node, such as `job 4711 of llama-8b`.
    package static func current(at client: NodeClient) throws(CommandFailure) -> [String] {
        let listing = try decode(Listing.self, try client.get("/mesh/jobs"))
        let own = listing.models.filter { $0.sharedJob == nil }.map { ($0.id, $0.jobs) }
        let shared = (listing.sharedJobs ?? []).map { ("@\($0.name)", $0.jobs) }
        return (own + shared).flatMap { owner, jobs in
            jobs.filter { !$0.isOver }.map { terminalSafe("job \($0.id ?? $0.name) of \(owner)") }
        }
    }

    package static func log(_ invocation: Invocation) throws(CommandFailure) {
        let job = invocation.positional(CommandSpecification.job) ?? ""
        let body = try NodeClient(invocation).get("/mesh/jobs/log?job=\(percentEncoded(job))")
        if invocation.flag(.json) { return Output.writeLine(body) }
        let answer = try decode([String: String].self, body)
        let lines = (answer["log"] ?? "").split(whereSeparator: \.isNewline)
        Output.write(lines.isEmpty ? "the job has written nothing yet\n" : lines.map { terminalSafe($0) + "\n" }.joined())
        if let file = answer["file"] { Output.note("the whole log is where the job has run, in \(terminalSafe(file))") }
    }

    package static func cancel(_ invocation: Invocation) throws(CommandFailure) {
        let job = invocation.positional(CommandSpecification.job) ?? ""
        let body = try NodeClient(invocation).post("/mesh/jobs/cancel", ["job": job])
        if invocation.flag(.json) { return Output.writeLine(body) }
        Output.write("\(terminalSafe(job)) takes no more requests, and ends after the last\n")
    }

    package static func attach(_ invocation: Invocation) throws(CommandFailure) {
        let model = invocation.positional(CommandSpecification.model) ?? ""
        let body = try NodeClient(invocation).post("/mesh/jobs/attach", ["model": model])
        let (answer, path) = (try decode([String: String].self, body), invocation.text(.attachScript) ?? "")
        try orFail { try SecretFile.write(path, Array((answer["script"] ?? "").utf8)) }
        let name = answer["job"] ?? ""
        if invocation.flag(.json) { return Output.write(try encode(["job": name, "file": path])) }
        Output.write(
            """
            wrote \(path), which holds a secret. Within an hour, run one of these on the server's machine:
              bash \(path)                 starts the model's configured server
              bash \(path) COMMAND...      starts this one instead, with {socket} or {port}
              bash \(path) --port N        attaches a server that already runs there
            it then shows in meshnode jobs as \(terminalSafe(name))

            """)
    }

    /// A server's output must not control the terminal.
    private static func terminalSafe(_ text: some StringProtocol) -> String {
        String(
            String.UnicodeScalarView(text.unicodeScalars.filter { $0 == "\t" || $0.properties.generalCategory != .control }))
    }
}
