import BackendsSettings
import Base
import CommandLine
import Configuration
import Findings
import Glibc
import NodeFolder
import OperatingSystem
import Scaling

/// Tries the jobs of a model that is being added, as `doctor` does for all.
struct JobTrial {
    /// The node's configuration, with no other model.
    private var configuration: NodeConfiguration
    private let path: String
    private let checks: any NodeChecks

    init(of model: String, in change: NodeFileChange) throws(CommandFailure) {
        configuration = try change.result()
        configuration.models.removeAll { $0.id != model }
        path = change.path
        checks = change.checks
    }

    /// Asks whether the scheduler would take a job, without running one.
    ///
    /// - Returns: a warning if it gives no answer.
    /// - Throws: if it would not.
    func askScheduler(_ invocation: Invocation) throws(CommandFailure) -> String? {
        guard !invocation.flag(JobOptions.force), let jobs = configuration.submittedJobs.first,
            let launcher = checks.launcher(of: jobs)
        else { return nil }
        do throws(LaunchError) { _ = try launcher.list(following: []) } catch {
            return "warning: the scheduler cannot be asked here: \(error.message)"
        }
        let submission = Submission(name: "meshnode-check", model: jobs.name, contact: "", recipe: jobs.backend.recipe)
        do throws(LaunchError) { _ = try launcher.dryRun(submission) } catch {
            let options = jobs.backend.recipe.options.map { Quoting.cut(shellWord($0)) }.joined(separator: " ")
            throw CommandFailure(
                exitCode: 1,
                message: "the scheduler would reject a job with \(options): \(error.message)\n"
                    + "correct --account, --queue, --gpus, --gpu-type, --gpu-memory, --mem, --walltime or --job-options, or give --force; \(path) is unchanged"
            )
        }
        return nil
    }

    var note: String {
        let command = configuration.submittedJobs.first?.backend.endpoint == nil ? "doctor --submit" : "globus check"
        return
            "a short test job tries all but the load of the model:\n    \(Invocation.program) \(command) --config \(shellWord(path))"
    }

    /// Does nothing outside a terminal, because a job costs hours.
    func offerTestJob() {
        guard isatty(0) == 1, isatty(1) == 1 else { return }
        Output.write("run the test job now? [y/N] ")
        guard readLine()?.lowercased().hasPrefix("y") == true else { return }
        checks.runTestJobs(of: configuration)
    }
}
