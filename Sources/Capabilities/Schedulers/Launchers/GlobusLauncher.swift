import Base
import CJobFiles
import Configuration
import Globus
import LocalModels
import NodeCore
import Scaling

/// Jobs of Slurm or PBS, reached through short tasks at a Globus Compute endpoint on a login node.
///
/// A task may run twice or late, and its result may be lost. So a submission has a name that works once and a time after which it is void, and
/// every other task can be repeated.
package final class GlobusLauncher: Launcher {
    private let endpoint: JobEndpoint
    private let client: any JobEndpointClient
    private let known = Locked<EndpointFacts?>(nil)

    /// What the latest listings have shown.
    private struct EndpointFacts {
        let isSlurm: Bool
        /// How far the endpoint's clock is ahead of `JobClock` at least, by each listing. A late result gives too small a figure.
        let clockOffsets: [Double]
    }

    private static let maxClockSamples = 4

    /// The time limit of a task, in seconds. An endpoint that has to start its worker takes a quarter of it.
    private static let taskSeconds = 60.0
    /// A submission is void before the planner concludes that it never reached the scheduler.
    private static let validSeconds = Thresholds.submissionSettleSeconds - 5

    package init(_ endpoint: JobEndpoint, client: any JobEndpointClient) {
        (self.endpoint, self.client) = (endpoint, client)
    }

    /// The function that the tasks run. It holds every command, so that an endpoint which allows only this function runs nothing else.
    package static let functionSource: String = {
        let texts = JSONWriter.object {
            $0.field(
                "script",
                JobScript.text(
                    name: "@NAME@", setup: "@SETUP@", contact: "@CONTACT@", command: #"["@COMMAND@"]"#,
                    gpuSettings: "@GPU_SETTINGS@", replicas: "@REPLICAS@"))
            $0.field("slurm setup", "")
            $0.field("slurm list", SlurmListing.commands)
            $0.field("slurm cancel", SlurmLauncher.cancelCommands(id: "@ID@"))
            $0.field("slurm dry run", SlurmLauncher.dryRunCommands(arguments: "@ARGUMENTS@"))
            $0.field("pbs setup", PBSLauncher.setup)
            $0.field("pbs list", PBSListing.commands)
            $0.field("pbs cancel", PBSLauncher.cancelCommands(id: "@ID@"))
            $0.field("pbs dry run", PBSLauncher.dryRunCommands(arguments: "@ARGUMENTS@"))
        }
        let declaration = "TEXTS: dict[str, str] = "
        return String(cString: job_globus_function).replacing(declaration + "{}", with: declaration + texts)
    }()

    private func facts() throws(LaunchError) -> EndpointFacts {
        if known.withLock({ $0 == nil }) { _ = try list(following: []) }
        return known.withLock { $0 } ?? EndpointFacts(isSlurm: true, clockOffsets: [])
    }

    package func submit(_ submission: Submission) throws(LaunchError) -> String {
        let facts = try facts()
        let output = try output(of: "submit") {
            $0.field("model", EndpointTemplates.label(of: submission.model))
            $0.field("name", submission.name)
            $0.key("contact")
            $0.value(json: submission.contact)
            $0.key("replicas")
            $0.value(json: submission.replicas)
            $0.field("notAfter", Int(JobClock.now + (facts.clockOffsets.max() ?? 0) + Self.validSeconds))
            $0.field("minWalltimeSeconds", submission.constraints.walltimeSeconds?.lowerBound)
            $0.field("maxWalltimeSeconds", submission.constraints.walltimeSeconds?.upperBound)
            $0.field("avoid", submission.constraints.avoidedHosts.joined(separator: ","))
        }
        return facts.isSlurm ? try SlurmLauncher.id(in: output) : try PBSLauncher.id(in: output)
    }

    package func dryRun(_ submission: Submission) throws(LaunchError) -> String? {
        let isSlurm = try facts().isSlurm
        let result = try run("rehearse") { $0.field("model", EndpointTemplates.label(of: submission.model)) }
        let output = result["output"]?.text ?? ""
        guard isSlurm else { return PBSLauncher.answer(inDryRun: output) }
        return try SlurmLauncher.answer(inDryRun: output, walltimeSeconds: Self.seconds(result["walltimeSeconds"]))
    }

    package func list(following ids: [String]) throws(LaunchError) -> JobListing {
        let result = try run("list") { $0.field("followed", ids.joined(separator: " ")) }
        guard let output = result["output"]?.text, let time = result["time"]?.number, (0..<1e10).contains(time) else {
            throw LaunchError("its endpoint returned no listing")
        }
        let isSlurm = result["scheduler"]?.text == "slurm"
        known.withLock { known in
            let offsets = (known?.clockOffsets ?? []) + [time - JobClock.now]
            known = EndpointFacts(isSlurm: isSlurm, clockOffsets: offsets.suffix(Self.maxClockSamples))
        }
        var listing = JobListing(isSlurm ? try SlurmListing.reports(output) : try PBSListing.reports(output))
        listing.recipe = { model in
            let label = EndpointTemplates.label(of: model)
            guard let digest = result["recipes"]?[label]?.text else { return nil }
            var summary = RecipeSummary(digest: digest, walltimeSeconds: Self.seconds(result["walltimes"]?[label]))
            let parts = result["parts"]?[label]
            summary.base = parts?["base"]?.text
            for pair in parts?["commands"]?.pairs ?? [] {
                if let id = pair.key.text { summary.commands[id] = pair.value.text }
            }
            return summary
        }
        listing.recipeFault = { ListedRecipe(named: $0, in: result).fault(expecting: $1, copies: $2) }
        return listing
    }

    private static func seconds(_ value: WireValue?) -> Int? { value?.number.flatMap { UInt32(exactly: $0) }.map(Int.init) }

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
        guard let error = result["error"]?.text else { return result }
        let reason = result["errorOutput"]?.text.flatMap { SchedulerText.reason(inErrorOutput: $0.utf8) }
        throw LaunchError(reason ?? printable(error.utf8, limit: 400))
    }
}
