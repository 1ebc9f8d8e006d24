import Base
import CJobFiles
import Configuration
import Globus
import NodeCore
import Planning

/// Jobs of Slurm or PBS, reached through short tasks at a Globus Compute endpoint on a login node.
///
/// A task may run twice or late, and its result may be lost. So a submission has a name that works once and a time after which it is void, and
/// every other task can be repeated.
package final class GlobusLauncher: Launcher {
    private let endpoint: JobEndpoint
    private let client: any JobEndpointClient
    /// What the latest listing showed: how far the endpoint's clock is ahead of `JobClock` at least, and which scheduler it has.
    private let known = Locked<(clockOffset: Double, isSlurm: Bool)?>(nil)

    /// The time limit of a task, in seconds. An endpoint that has to start its worker takes a quarter of it.
    private static let taskSeconds = 60.0
    /// A submission is void before the planner concludes that it never reached the scheduler.
    private static let validSeconds = Planner.settlingSeconds - 5

    package init(_ endpoint: JobEndpoint, client: any JobEndpointClient) {
        (self.endpoint, self.client) = (endpoint, client)
    }

    /// The function that the tasks run. It holds every command, so that an endpoint which allows only this function runs nothing else.
    package static let functionSource: String = {
        let texts = JSONWriter.object {
            $0.field(
                "script", JobScript.text(name: "@NAME@", setup: "@SETUP@", contact: "@CONTACT@", command: ["@COMMAND@"]))
            $0.field("slurm list", SlurmLauncher.listCommands)
            $0.field("slurm cancel", SlurmLauncher.cancelCommands(id: "@ID@"))
            $0.field("slurm rehearse", SlurmLauncher.rehearsalCommands(arguments: "@ARGUMENTS@"))
            $0.field("pbs list", PBSLauncher.listCommands)
            $0.field("pbs cancel", PBSLauncher.cancelCommands(id: "@ID@"))
        }
        let declaration = "TEXTS: dict[str, str] = "
        return String(cString: job_globus_function).replacing(declaration + "{}", with: declaration + texts)
    }()

    package func submit(_ submission: Submission) throws(LaunchError) -> String {
        if known.withLock({ $0 == nil }) { _ = try list() }
        let (offset, isSlurm) = known.withLock { $0 } ?? (0, true)
        let output = try output(of: "submit") {
            $0.field("model", EndpointTemplates.label(of: submission.model))
            $0.field("name", submission.name)
            $0.key("contact")
            $0.value(json: submission.contact)
            $0.field("notAfter", Int(JobClock.now + offset + Self.validSeconds))
        }
        return isSlurm ? try SlurmLauncher.id(in: output) : try PBSLauncher.id(in: output)
    }

    package func rehearse(_ submission: Submission) throws(LaunchError) -> String? {
        let output = try output(of: "rehearse") { $0.field("model", EndpointTemplates.label(of: submission.model)) }
        return output.split(separator: "\n").last.map { printable($0.utf8) }
    }

    package func list() throws(LaunchError) -> JobListing {
        let result = try run("list") { _ in }
        guard let output = result["output"]?.text, let time = result["time"]?.number, (0..<1e10).contains(time) else {
            throw LaunchError("its endpoint returned no listing")
        }
        let isSlurm = result["scheduler"]?.text == "slurm"
        known.withLock { $0 = (time - JobClock.now, isSlurm) }
        var listing = JobListing(isSlurm ? try SlurmLauncher.reports(output) : try PBSLauncher.reports(output))
        listing.recipeDigest = { result["recipes"]?[EndpointTemplates.label(of: $0)]?.text }
        return listing
    }

    package func cancel(id: String) throws(LaunchError) { _ = try run("cancel") { $0.field("id", id) } }

    package func log(ofJobNamed name: String) throws(LaunchError) -> String {
        try output(of: "log") { $0.field("name", name) }
    }

    private func output(of action: String, _ fields: (inout JSONWriter) -> Void) throws(LaunchError) -> String {
        try run(action, fields)["output"]?.text ?? ""
    }

    private func run(_ action: String, _ fields: (inout JSONWriter) -> Void) throws(LaunchError) -> WireValue {
        let order = JSONWriter.object {
            $0.field("version", 1)
            $0.field("action", action)
            fields(&$0)
        }
        let result = try client.result(of: order, source: Self.functionSource, at: endpoint, seconds: Self.taskSeconds)
        if let error = result["error"]?.text { throw LaunchError(printable(error.utf8, limit: 400)) }
        return result
    }
}
