import BackendsSettings
import Configuration
import Scaling
import ServerProfiles

/// What a change of a node's file needs from the node's own code. The program passes it in, so that commands compile without that code.
package protocol NodeChecks {
    /// The problems that would make `serve` fail, or disable a model.
    func problems(of configuration: NodeConfiguration) -> [String]

    /// Asks the servers of the `discover` entries for their models. Those that do not answer are left out.
    func askForLists(_ configuration: NodeConfiguration) -> [String: [ListedModel]]

    /// What submits these jobs; nil if they go through Globus Compute.
    func launcher(of jobs: SubmittedJobs) -> (any Launcher)?

    /// Runs a short job for each model that has jobs, and prints the results.
    func runTestJobs(of configuration: NodeConfiguration)
}
