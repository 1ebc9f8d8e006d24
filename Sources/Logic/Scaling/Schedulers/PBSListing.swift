import Base

/// Asks OpenPBS or PBS Professional for its jobs, and reads the answer.
package enum PBSListing {
    private typealias Attributes = [Substring: Substring]

    /// Commands of `sh`. They also ask how the jobs in the variable `followed` have ended, which PBS knows if it keeps a history.
    ///
    /// Without `-E`, `qstat` uses one of the login node's 512 reserved ports for each job. It exits with 35 or 153 if a job has just finished. Its
    /// JSON is invalid with some values in a job's environment.
    package static let commands = """
        set -f
        date +%s
        select_jobs() {
        \(ListingText.commands(markingErrorsOf: #"qselect -u "$(id -un)""#))
        }
        selected=$(select_jobs) || exit
        printf '%s\\n' "$selected" | grep '^! '
        ids=$(printf '%s\\n' "$selected" | grep '^[0-9]' | tr '\\n' ' ')
        export TZ=UTC LC_ALL=C
        listed=
        [ -z "$ids" ] || listed=$(qstat -E -f -w $ids) || { status=$?; [ $status = 35 ] || [ $status = 153 ] || exit $status; }
        printf '%s\\n' "$listed"
        ids=$(printf '%s\\n' "$listed" | sed -n 's/^Job Id: //p' | tr '\\n' ' ')
        gone=
        for id in $followed; do
            case " $ids" in *" $id "*) ;; *) gone="$gone $id" ;; esac
        done
        [ -z "$gone" ] || qstat -x -E -f -w $gone 2>/dev/null || :
        """

    /// Such as `123.server.example.org`.
    package static func isID(_ text: Substring) -> Bool {
        UInt64(text.prefix { $0 != "." }) != nil && !text.contains(" ")
    }

    /// - Throws: if `qselect` has not reached the server. It exits with 0 when it cannot read its configuration.
    package static func reports(_ output: String) throws(LaunchError) -> [JobReport] {
        let text = try ListingText(output)
        if text.errors.contains(where: { $0.hasPrefix("qselect:") }) {
            throw LaunchError(SchedulerText.reason(inErrorOutput: text.errors.joined(separator: "\n").utf8) ?? "")
        }
        var jobs: [(id: Substring, attributes: Attributes)] = []
        for line in text.lines {
            if line.utf8.starts(with: "Job Id: ".utf8) {
                jobs.append((line.dropFirst("Job Id: ".count), [:]))
            } else if line.utf8.starts(with: "    ".utf8), let equals = line.utf8.firstIndex(of: UInt8(ascii: "=")),
                !jobs.isEmpty
            {
                let value = Substring(line.utf8[equals...].dropFirst())
                jobs[jobs.count - 1].attributes[line[..<equals].trimmed] = value.trimmed
            }
        }
        return jobs.compactMap { report($0.id, $0.attributes, now: text.now) }
    }

    private static func report(_ id: Substring, _ attributes: Attributes, now: Double) -> JobReport? {
        func count(_ name: Substring) -> Int? { attributes[name].flatMap { UInt16($0) }.map(Int.init) }
        guard isID(id), let name = attributes["Job_Name"] else { return nil }
        let hosts = Set((attributes["exec_host"] ?? "").split(separator: "+").map { $0.prefix { $0 != "/" } })
        var report = JobReport(id: String(id), name: String(name), state: state(attributes, now: now))
        report.run = run(attributes, now: now)
        report.nodes = hosts.isEmpty ? count("Resource_List.nodect") ?? 1 : hosts.count
        report.gpus = count("Resource_List.ngpus")
        report.mayAvoidHosts = false
        report.hosts = printable(hosts.sorted().joined(separator: ",").utf8)
        if case .queued = report.state { report.reason = reason(attributes).map { printable($0.utf8, limit: 120) } }
        return report
    }

    /// A person's hold leaves the comment as it was.
    private static func reason(_ attributes: Attributes) -> Substring? {
        let comment = attributes["comment"]
        guard attributes["job_state"] == "H", comment?.contains("held") != true else { return comment }
        return attributes["Hold_Types"].map { "Hold_Types = \($0)" }
    }

    private static func run(_ attributes: Attributes, now: Double) -> JobReport.Run? {
        guard let startedAt = attributes["stime"].flatMap(time) else { return nil }
        // PBS counts only once the host has reported.
        let sinceStart = attributes["job_state"] == "R" ? max(now - startedAt, 0) : 0
        let used = attributes["resources_used.walltime"].flatMap(SchedulerText.seconds) ?? sinceStart
        let walltime = attributes["Resource_List.walltime"].flatMap(SchedulerText.seconds)
        return JobReport.Run(
            number: attributes["run_count"].flatMap { UInt64($0) } ?? 1, usedSeconds: used,
            secondsLeft: walltime.map { max($0 - used, 0) }, maxLagSeconds: Thresholds.maxCounterLagSeconds)
    }

    private static let runningSubstate: Substring = "42"
    /// The job's hosts are being prepared.
    private static let startingSubstates: [Substring] = ["41", "71", "72"]
    private static let dependencySubstate: Substring = "22"
    private static let walltimeExitStatus: Substring = "-29"

    private static func state(_ attributes: Attributes, now: Double) -> JobReport.State {
        let comment = attributes["comment"] ?? ""
        let substate = attributes["substate"] ?? runningSubstate
        switch attributes["job_state"] {
        case "R" where startingSubstates.contains(substate) || attributes["stime"] == nil:
            return .queued(.ordinary, startsInSeconds: 0)
        // During `kill_delay`, only the comment shows that the job is deleted.
        case "R": return substate == runningSubstate && !comment.contains("terminated") ? .running : .ending
        case "S", "U": return .suspended
        case "E": return .ending
        case "F", "X": return .ended(ending(attributes["Exit_status"], comment: comment))
        case "H" where substate == dependencySubstate: return .queued(.deferred)
        case "H": return .queued(comment.containsAny(of: ["failed attempts", "bad password"]) ? .launchFailed : .held)
        case "W": return .queued(.deferred, startsInSeconds: seconds(until: attributes["Execution_Time"], now: now))
        default:
            return .queued(waitCause(comment), startsInSeconds: seconds(until: attributes["estimated.start_time"], now: now))
        }
    }

    private static func waitCause(_ comment: Substring) -> JobReport.WaitCause {
        if comment.hasPrefix("Can Never Run") { return .unrunnable }
        if comment.contains("limit") { return .limit }
        return comment.containsAny(of: ["not started", "edicated time", "reservation", "prime"]) ? .deferred : .ordinary
    }

    private static func ending(_ exitStatus: Substring?, comment: Substring) -> JobReport.Ending {
        if exitStatus == walltimeExitStatus { return .walltime }
        if comment.contains("terminated by Scheduler@") { return .preempted }
        if comment.contains("terminated") { return .cancelled }
        if exitStatus == "\(JobReport.Ending.unreachedExitCode)" { return .unreached }
        return exitStatus.map { .exited("exit status \(printable($0.utf8, limit: 10))") } ?? .unknown
    }

    private static func seconds(until text: Substring?, now: Double) -> Double? {
        text.flatMap(time).map { max($0 - now, 0) }
    }

    private static func time(_ text: Substring) -> Double? { Timestamp.seconds(ctime: String(text)).map { Double($0) } }
}
