import Base

/// The latest measurements of one part of a start, in seconds.
struct Samples: Codable, Sendable, Equatable {
    /// Oldest first.
    private(set) var values: [Double] = []

    mutating func add(_ seconds: Double) { values = (values + [seconds]).suffix(Thresholds.maxSamples) }

    /// The median. Of two, it is the smaller one, so a single unusual sample never outweighs another.
    var typical: Double? { values.isEmpty ? nil : values.sorted()[(values.count - 1) / 2] }
    var longest: Double? { values.max() }
}

/// The pause after jobs that have failed.
package struct JobFailures: Codable, Sendable, Equatable {
    struct Failure: Codable, Sendable, Equatable {
        enum Stage: String, Codable, Sendable {
            case submission, start, service
        }

        var stage: Stage
        /// What the job did, such as `ended (exit code 1)`.
        var cause: String
        var at: Double
        /// True if a listing has shown a job whose submission seemed to fail, as after a timeout.
        var hasReachedScheduler: Bool?

        /// Whether a limit on the number of jobs may be the cause, which the end of another job would lift.
        var mayBeLimit: Bool { stage == .submission && hasReachedScheduler != true }
    }

    /// The number of failures in a row. Jobs that were submitted together fail together, and count once.
    var count = 0
    /// The last of them, until a new server answers.
    var failure: Failure?
    package internal(set) var until = 0.0

    /// The last failure, in the words that users see.
    var reason: String? { failure.map { "its last job \($0.cause)" } }

    func isInShortPause(now: Double) -> Bool {
        guard let failure, now < until else { return false }
        return until - failure.at <= Thresholds.shortPauseSeconds
    }

    mutating func record(_ failure: Failure) {
        self.failure = failure
        guard failure.at >= until else { return }
        let isRejection = failure.stage == .submission
        let limit = isRejection ? Thresholds.maxRejectionBackoffSeconds : Thresholds.backoffSeconds.upperBound
        count += 1
        until = failure.at + Backoff(first: Thresholds.backoffSeconds.lowerBound, limit: limit).pause(afterFailures: count)
    }
}

/// The hosts that have had a fault lately.
struct AvoidedHosts: Codable, Sendable, Equatable {
    struct Entry: Codable, Sendable, Equatable {
        /// A list as the scheduler has written it.
        let hosts: String
        var until: Double
        /// Releases up to 0.4.0 store neither.
        var reason: String?
        /// Whether the fault may as well be the model's.
        var isGuess: Bool?
    }

    var entries: [Entry] = []

    mutating func add(_ hosts: String, because reason: String, isGuess: Bool = false, now: Double) {
        guard !hosts.isEmpty else { return }
        let entry = Entry(hosts: hosts, until: now + Thresholds.hostAvoidanceSeconds, reason: reason, isGuess: isGuess)
        entries = (entries.filter { $0.hosts != hosts } + [entry]).suffix(Thresholds.maxAvoidedHosts)
    }

    func current(now: Double) -> [String] { entries.filter { now < $0.until }.map(\.hosts) }

    /// The entries that still keep a job off some hosts.
    func entries(of job: Job, now: Double) -> [Entry] {
        entries.filter { now < $0.until && job.constraints.avoidedHosts.contains($0.hosts) }
    }
}
