/// Hands jobs to a scheduler. It decides nothing. Each call blocks until the scheduler has answered.
package protocol Launcher: Sendable {
    /// - Returns: the scheduler's id of the job.
    /// - Throws: also if it is unknown whether the job exists.
    func submit(_ submission: Submission) throws(LaunchError) -> String
    /// The jobs of this account, and no others. One that has ended may be missing.
    func list() throws(LaunchError) -> [JobReport]
    func cancel(id: String) throws(LaunchError)
    /// The end of a job's log.
    func log(ofJobNamed name: String) throws(LaunchError) -> String
}

package struct Submission: Sendable {
    package var name: String
    package var script: String
    /// Arguments of the scheduler's own command.
    package var options: [String]
    package var walltimeSeconds: Int

    package init(name: String, script: String, options: [String], walltimeSeconds: Int) {
        (self.name, self.script, self.options, self.walltimeSeconds) = (name, script, options, walltimeSeconds)
    }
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
