/// Hands jobs to a scheduler. It decides nothing. Each call blocks until the scheduler has answered.
package protocol Launcher: Sendable {
    /// - Returns: the scheduler's id of the job.
    /// - Throws: also if it is unknown whether the job exists.
    func submit(_ submission: Submission) throws(LaunchError) -> String
    /// Asks the scheduler whether it would take a job, without submitting it.
    ///
    /// - Returns: its answer; nil if it has no way to be asked.
    func rehearse(_ submission: Submission) throws(LaunchError) -> String?
    func list() throws(LaunchError) -> JobListing
    func cancel(id: String) throws(LaunchError)
    /// The end of a job's log.
    func log(ofJobNamed name: String) throws(LaunchError) -> String
}

package struct Submission: Sendable {
    package var name: String
    package var model: String
    /// A JSON object that tells the job how to reach its node, and holds its token.
    package var contact: String
    /// A launcher that has the model's recipe itself ignores this one.
    package var recipe: JobRecipe

    package init(name: String, model: String, contact: String, recipe: JobRecipe) {
        (self.name, self.model, self.contact, self.recipe) = (name, model, contact, recipe)
    }
}

/// What a job runs, and what it asks of the scheduler.
package struct JobRecipe: Codable, Equatable, Sendable {
    /// Shell commands that prepare the server's environment.
    package var setup: String?
    /// The server's program and arguments, with `{socket}` or `{port}`.
    package var command: [String] = []
    /// Arguments of `sbatch` or `qsub`.
    package var options: [String] = []
    package var walltimeSeconds = 14_400

    package init() {}
}

package struct JobListing: Sendable {
    /// The jobs of this account, and no others. One that has ended may be missing.
    package var reports: [JobReport]
    /// Returns the digest of a model's recipe, if the launcher has the recipe itself.
    package var recipeDigest: @Sendable (_ model: String) -> String? = { _ in nil }

    package init(_ reports: [JobReport]) { self.reports = reports }
}

package struct LaunchError: Error, Equatable {
    package let message: String

    package init(_ message: String) { self.message = message }
}

/// What a scheduler says of one job. Times are relative to the listing, because the scheduler's clock may differ.
package struct JobReport: Sendable, Equatable {
    package enum State: Sendable, Equatable {
        case queued(startsInSeconds: Double?)
        /// - Parameter run: differs between two runs of a job that is requeued.
        case running(run: String, elapsedSeconds: Double, secondsLeft: Double?)
        /// Its processes are being ended. It may be requeued afterwards.
        case ending
        case ended(Ending)
    }

    package enum Ending: Sendable, Equatable {
        case walltime, cancelled, preempted, nodeFailure
        /// The job ended by itself, or was killed for what it did.
        case exited(String)
        /// The scheduler no longer lists the job.
        case unknown

        var text: String {
            switch self {
            case .walltime: "reached its walltime"
            case .cancelled: "was cancelled"
            case .preempted: "was preempted"
            case .nodeFailure: "lost its node"
            case .exited(let how): "ended (\(how))"
            case .unknown: "ended"
            }
        }
    }

    package var id: String
    package var name: String
    package var state: State
    package var nodes: Int
    package var hosts: String
    /// Why it waits.
    package var reason: String?

    package init(id: String, name: String, state: State, nodes: Int = 1, hosts: String = "", reason: String? = nil) {
        (self.id, self.name, self.state) = (id, name, state)
        (self.nodes, self.hosts, self.reason) = (nodes, hosts, reason)
    }
}
