import Scaling
import Testing

@testable import Schedulers

struct LauncherTests {
    private func submission(options: [String] = []) -> Submission {
        var recipe = JobRecipe()
        recipe.options = options
        var submission = Submission(name: "a", model: "m", contact: "", recipe: recipe)
        submission.constraints.walltimeSeconds = 600...1800
        submission.constraints.avoidedHosts = ["gpu[01-02]", "/etc/passwd", "big7"]
        return submission
    }

    @Test func aJobsConstraintsBecomeOptions() {
        #expect(
            SlurmLauncher.options(submission()).suffix(3) == [
                "--time=00:30:00", "--time-min=00:10:00", "--exclude=gpu[01-02],big7",
            ])
        #expect(SlurmLauncher.options(submission(options: ["--exclude=old1"])).last == "--time-min=00:10:00")
        #expect(PBSLauncher.options(submission()).last == "min_walltime=00:10:00,max_walltime=00:30:00")
    }

    @Test func aDryRunFindsAWalltimeAboveThePartitions() throws {
        let output = "MaxTime=1:00:00\nsbatch: Job 8 to start at 2026-12-28T03:00:00 in partition gpu\n"
        #expect(throws: LaunchError.self) { try SlurmLauncher.answer(inDryRun: output, walltimeSeconds: 3601) }
        #expect(try SlurmLauncher.answer(inDryRun: output, walltimeSeconds: 3600)?.hasPrefix("sbatch: Job 8") == true)
    }

    @Test func aPrefixThatRunsNothingIsNoEmptyListing() {
        #expect(throws: LaunchError.self) { try LoginShell(prefix: ["true"], environment: []).run("echo") }
    }
}
