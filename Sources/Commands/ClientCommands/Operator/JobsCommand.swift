import APITypes
import Base
import CommandLine
import Configuration
import OperatingSystem
import Trust

/// `meshnode jobs`: the scheduler jobs of a node's models.
package enum JobsCommand {
    /// How many of a model's jobs that are over the table shows.
    private static let maxEndedRows = 3

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let body = try NodeClient(invocation).get("/mesh/jobs")
        if invocation.flag(.json) { return Output.writeLine(body) }
        let listing = try decode(JobsResponse.self, body)
        let (models, sharedJobs) = (listing.models, listing.sharedJobs)
        guard !models.isEmpty || !sharedJobs.isEmpty else {
            return Output.write("no model of this node runs as jobs: see \(ManualPage.jobs)\n")
        }
        var table = Table(["MODEL", "JOB", "STATE", "HOSTS", "REQUESTS", "TIME", "NODE-HOURS", "GPU-HOURS", "WHY"])
        for shared in sharedJobs {
            write(shared.summary, shared.second.details + shared.lines)
            add(shared.jobs, of: "@\(shared.name)", to: &table)
        }
        for model in models {
            write(model.summary, model.second.details)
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

    private static func add(_ jobs: [JobsResponse.Row], of owner: String, to table: inout Table) {
        for job in jobs.filter(\.isOver).suffix(maxEndedRows) + jobs.filter({ !$0.isOver }) {
            table.add([
                owner, job.id ?? job.name, job.state, job.hosts ?? "-",
                job.running.map { "\($0) of \(short(job.slots))" } ?? "-", job.time, short(job.nodeHours),
                job.gpus == nil ? "-" : short(job.gpuHours),
                job.detail ?? (job.state == "serving" ? job.purpose : nil) ?? job.reason,
            ])
        }
    }

    /// The jobs that the scheduler has for a node, such as `job 4711 of llama-8b`.
    package static func current(at client: NodeClient) throws(CommandFailure) -> [String] {
        let listing = try decode(JobsResponse.self, try client.get("/mesh/jobs"))
        let own = listing.models.filter { $0.sharedJob == nil }.map { ($0.id, $0.jobs) }
        let shared = listing.sharedJobs.map { ("@\($0.name)", $0.jobs) }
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

private func duration(_ seconds: Int) -> String { Lifetime.text(seconds: Int64(seconds)) }

extension Merged<JobsResponse.Model, JobsResponse.Plan> {
    fileprivate var summary: String {
        var text = "\(self.id): \(self.state ?? "removed")" + (self.stateReason.map { " (\($0))" } ?? "")
        if self.scheduler != "none" { text += "; wants \(self.wanted) of at most \(self.max) servers" }
        return text + second.obstacles
    }
}

extension Merged<JobsResponse.SharedJob, JobsResponse.Plan> {
    fileprivate var summary: String {
        "@\(self.name): wants \(self.wanted) of at most \(self.max) shared jobs" + second.obstacles
    }

    /// What is on each GPU, and who waits.
    fileprivate var lines: [String] {
        let held = second.jobs.filter { !$0.isOver && $0.hosts != nil }.flatMap { job in
            (0..<job.usableGPUs(declared: first.gpus)).map { gpu in
                var models = first.turns.filter { $0.job == job.name && $0.to == nil && $0.gpus.contains(gpu) }.map(\.text)
                if job.faultyGpus.contains(gpu) { models.append("faulty") }
                return "job \(job.id ?? job.name) GPU \(gpu): \(models.isEmpty ? "free" : models.joined(separator: ", "))"
            }
        }
        return held + first.waiting.map(\.text)
    }
}

extension JobsResponse.Plan {
    fileprivate var obstacles: String {
        let pause = pausedSeconds > 0 ? "; no new job for \(duration(pausedSeconds))" : ""
        return pause + (schedulerError.map { "; \(scheduler) does not answer: \($0)" } ?? "")
    }

    fileprivate var details: [String] { problems.map { "\($0.what): \($0.advice)" } + jobs.flatMap(\.avoidances) }
}

extension JobsResponse.Turn {
    fileprivate var text: String { "\(model)\(share < 1 ? " \(share)" : "") (\(state))" }
}

extension JobsResponse.Waiter {
    fileprivate var text: String {
        let time = waitedSeconds > 0 ? duration(waitedSeconds) : "less than 1 s"
        return "\(model) has waited \(time)" + (reason.map { ": \($0)" } ?? "")
    }
}

extension JobsResponse.Row {
    fileprivate var avoidances: [String] {
        avoidedHosts.map {
            let reason = $0.reason.map { ": \($0)" } ?? ""
            return "job \(id ?? name) avoids \($0.hosts) for another \(duration($0.secondsLeft))\(reason)"
        }
    }

    fileprivate func usableGPUs(declared: Int) -> Int { max(min(declared, gpus ?? declared, foundGpus ?? declared), 0) }

    fileprivate var isOver: Bool { state == "ended" || state == "failed" }

    fileprivate var time: String {
        if let startsInSeconds { return startsInSeconds > 0 ? "starts in \(duration(startsInSeconds))" : "starts now" }
        return secondsLeft.map { "\(duration($0)) left" } ?? "-"
    }
}
