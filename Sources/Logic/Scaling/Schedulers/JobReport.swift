/// What a scheduler says of one job. Times are relative to the listing, because the scheduler's clock may differ.
package struct JobReport: Sendable, Equatable {
    package enum State: Sendable, Equatable {
        case queued(WaitCause, startsInSeconds: Double? = nil)
        case running
        /// Its processes are stopped, and keep their memory.
        case suspended
        /// Its processes are being ended. It may be requeued afterwards.
        case ending
        case ended(Ending)
    }

    /// Why a job does not run.
    package enum WaitCause: String, Codable, Sendable {
        /// It waits for its turn, or for free hosts. Only such a wait says something about the next job's.
        case ordinary
        /// It waits for a reservation, a stopped queue or a time of day.
        case deferred
        /// Its account has as many running jobs as it may.
        case limit
        /// A person has held it, and only a person releases it.
        case held
        /// The scheduler has given up starting it. Another job may well start.
        case launchFailed
        /// It asks for more than the scheduler would ever grant.
        case unrunnable
    }

    package enum Ending: Sendable, Equatable {
        case walltime, cancelled, preempted, nodeFailure
        /// It was a server in a shared job, which has ended.
        case withJob
        /// The job ended by itself, or was killed for what it did.
        case exited(String)
        /// The job has given up, because it never got a connection to its node.
        case unreached
        case unknown

        /// `UNREACHED_EXIT_CODE` in `attach.py`.
        static let unreachedExitCode = 69

        package var text: String {
            switch self {
            case .walltime: "reached its walltime"
            case .cancelled: "was cancelled"
            case .preempted: "was preempted"
            case .nodeFailure: "lost its node"
            case .withJob: "ended with its job"
            case .exited(let how): "ended (\(how))"
            case .unreached: "could not reach its node"
            case .unknown: "ended"
            }
        }
    }

    /// A job's latest time on hosts. One that is requeued has another.
    package struct Run: Sendable, Equatable {
        /// A later run has a higher number.
        package var number: UInt64
        /// The walltime that it has used, as the scheduler last counted it. Suspensions do not count.
        package var usedSeconds: Double
        /// The rest of its walltime.
        package var secondsLeft: Double?
        /// How old the count of `usedSeconds` may be.
        package var maxLagSeconds: Double

        package init(number: UInt64, usedSeconds: Double, secondsLeft: Double?, maxLagSeconds: Double = 0) {
            self.number = number
            self.usedSeconds = usedSeconds
            self.secondsLeft = secondsLeft
            self.maxLagSeconds = maxLagSeconds
        }
    }

    package var id: String
    package var name: String
    package var state: State
    package var run: Run?
    package var nodes = 1
    /// Nil if the scheduler names none.
    package var gpus: Int?
    package var hosts = ""
    /// Whether its scheduler can keep a job off some hosts.
    var mayAvoidHosts = true
    /// Why it waits, in the scheduler's words.
    package var reason: String?
    /// For a server in a shared job: its GPUs, and its part of the job's hours.
    var assignment: GPUAssignment?
    var costShare: Double?

    package init(id: String, name: String, state: State, run: Run? = nil) {
        self.id = id
        self.name = name
        self.state = state
        self.run = run
    }

    package var hasEnded: Bool { if case .ended = state { true } else { false } }
}
