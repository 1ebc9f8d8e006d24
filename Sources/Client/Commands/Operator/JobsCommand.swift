import Base
import Configuration
import Host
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

        struct Problem: Decodable {
            var what: String
            var advice: String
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
            var gpuHours: Double?

            var isOver: Bool { state == "ended" || state == "failed" }
            var time: String {
                if let startsInSeconds {
                    return startsInSeconds > 0 ? "starts in \(duration(startsInSeconds))" : "starts now"
                }
                return secondsLeft.map { "\(duration($0)) left" } ?? "-"
            }
        }

        var models: [Model]
    }

    /// How many of a model's jobs that are over the table shows.
    private static let maxEndedRows = 3

    private static func duration(_ seconds: Int) -> String { Lifetime.text(seconds: Int64(seconds)) }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let body = try NodeClient(invocation).get("/mesh/jobs")
        if invocation.flag(.json) { return Output.writeLine(body) }
        let models = try decode(Listing.self, body).models
        guard !models.isEmpty else { return Output.write("no model of this node runs as jobs: see docs/jobs.md\n") }
        var table = Table(["MODEL", "JOB", "STATE", "HOSTS", "REQUESTS", "TIME", "NODE-HOURS", "GPU-HOURS", "WHY"])
        for model in models {
            Output.write(terminalSafe(model.summary) + "\n")
            for problem in model.problems ?? [] { Output.write(terminalSafe("  \(problem.what): \(problem.advice)") + "\n") }
            for job in model.jobs.filter(\.isOver).suffix(maxEndedRows) + model.jobs.filter({ !$0.isOver }) {
                table.add([
                    model.id, job.id ?? job.name, job.state, job.hosts ?? "-",
                    job.running.map { "\($0) of \(short(job.slots))" } ?? "-", job.time, short(job.nodeHours),
                    job.gpus == nil ? "-" : short(job.gpuHours ?? 0),
                    job.detail ?? (job.state == "serving" ? job.purpose : nil) ?? job.reason,
                ])
            }
        }
        if !table.isEmpty { Output.write("\n" + table.text(.output)) }
        if let failed = models.flatMap(\.jobs).last(where: { $0.state == "failed" })?.id {
            Output.write("\nthe log of the last job that failed: meshnode jobs log \(terminalSafe(failed))\n")
        }
    }

    package static func log(_ invocation: Invocation) throws(CommandFailure) {
        let job = invocation.positional(CommandSpecification.job) ?? ""
        let body = try NodeClient(invocation).get("/mesh/jobs/log?job=\(percentEncoded(job))")
        if invocation.flag(.json) { return Output.writeLine(body) }
        let lines = (try decode([String: String].self, body)["log"] ?? "").split(whereSeparator: \.isNewline)
        Output.write(lines.isEmpty ? "the job has written nothing yet\n" : lines.map { terminalSafe($0) + "\n" }.joined())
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
