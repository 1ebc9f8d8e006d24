import Base

/// Asks Slurm for its jobs, and reads the answer.
package enum SlurmListing {
    private enum Column: Int, CaseIterable {
        case id, name, state, start, end, used, nodes, hosts, reason, allocated, perJob, perNode, exitCode

        var field: String {
            switch self {
            case .id: "JobID"
            case .name: "Name"
            case .state: "State"
            case .start: "StartTime"
            case .end: "EndTime"
            case .used: "TimeUsed"
            case .nodes: "NumNodes"
            case .hosts: "NodeList"
            case .reason: "Reason"
            case .allocated: "tres-alloc"
            case .perJob: "tres-per-job"
            case .perNode: "tres-per-node"
            case .exitCode: "exit_code"
            }
        }
    }

    /// Commands of `sh`. A profile's defaults for `squeue` would hide jobs.
    package static let commands: String = {
        let format = Column.allCases.map { "\($0.field):|" }.joined(separator: ",")
        let squeue = #"SLURM_TIME_FORMAT=%s squeue --noheader --all --states=all --user="$(id -u)" --Format='\#(format)'"#
        return """
            unset SQUEUE_ACCOUNT SQUEUE_LICENSES SQUEUE_NAMES SQUEUE_PARTITION SQUEUE_QOS SQUEUE_FORMAT SQUEUE_FORMAT2
            date +%s
            \(ListingText.commands(markingErrorsOf: squeue))
            """
    }()

    /// Words of the errors about a site's `slurm.conf` that every command prints.
    private static let configurationWarnings = ["Ignoring", "ignoring", "obsolete", "defunct", "deprecated", "removed"]

    /// - Throws: if the listing is empty, and came with an error. `squeue` exits with 0 when it cannot look up the user.
    package static func reports(_ output: String) throws(LaunchError) -> [JobReport] {
        let text = try ListingText(output)
        let reports = text.lines.compactMap { report($0.fields(separatedBy: "|"), now: text.now) }
        let error = text.errors.first { $0.contains("error:") && !$0.containsAny(of: configurationWarnings) }
        if let error, reports.isEmpty { throw LaunchError(printable(error.utf8)) }
        return reports
    }

    private static func report(_ fields: [Substring], now: Double) -> JobReport? {
        func value(_ column: Column) -> Substring { fields[column.rawValue].trimmed }
        func seconds(until column: Column) -> Double? { UInt32(value(column)).map { max(Double($0) - now, 0) } }
        guard fields.count >= Column.allCases.count, UInt64(value(.id)) != nil else { return nil }

        var state = state(value(.state), reason: value(.reason), startsInSeconds: seconds(until: .start))
        if case .ended(.exited) = state, isUnreached(value(.exitCode)) { state = .ended(.unreached) }
        var report = JobReport(id: String(value(.id)), name: String(value(.name)), state: state)
        report.nodes = UInt16(value(.nodes).prefix { $0 != "-" }).map(Int.init) ?? 1
        // While a job ends, that column counts only the nodes that have yet to finish.
        if state == .ending, let allocated = nodes(in: value(.allocated)) { report.nodes = max(report.nodes, allocated) }
        report.hosts = printable(value(.hosts).utf8)
        report.gpus =
            gpus(in: value(.allocated)) ?? gpus(in: value(.perJob)) ?? gpus(in: value(.perNode)).map { $0 * report.nodes }
        if case .queued = state {
            let words = ["PENDING", "COMPLETING"].contains(value(.state)) ? value(.reason) : value(.state)
            report.reason = words == "None" ? nil : printable(words.utf8, limit: 120)
        } else if let start = UInt64(value(.start)), !report.hosts.isEmpty {
            let used = SchedulerText.seconds(value(.used)) ?? 0
            report.run = JobReport.Run(number: start, usedSeconds: used, secondsLeft: seconds(until: .end))
        }
        return report
    }

    /// Some versions print `CODE:SIGNAL`, and others the status of `wait`.
    private static func isUnreached(_ exitCode: Substring) -> Bool {
        let code = JobReport.Ending.unreachedExitCode
        return ["\(code):0", "\(code)", "\(code << 8)"].contains(exitCode)
    }

    private static func state(_ name: Substring, reason: Substring, startsInSeconds: Double?) -> JobReport.State {
        switch name {
        case "RUNNING", "RESIZING", "SIGNALING": .running
        case "PENDING": .queued(waitCause(reason), startsInSeconds: startsInSeconds)
        case "SUSPENDED", "STOPPED": .suspended
        // After `scontrol requeuehold`, the hold shows while the last run still ends.
        case "COMPLETING" where waitCause(reason) == .held: .queued(.held)
        case "COMPLETING", "STAGE_OUT": .ending
        case "TIMEOUT", "DEADLINE": .ended(.walltime)
        case "CANCELLED", "REVOKED": .ended(.cancelled)
        case "PREEMPTED": .ended(.preempted)
        case "NODE_FAIL", "BOOT_FAIL": .ended(.nodeFailure)
        case "COMPLETED", "FAILED", "OUT_OF_MEMORY": .ended(.exited(String(name)))
        case "REQUEUE_HOLD", "RESV_DEL_HOLD", "SPECIAL_EXIT": .queued(.held)
        // The job exists and does not run: its hosts boot, or it is being requeued.
        default: .queued(.ordinary)
        }
    }

    /// The words in a reason that show its kind. The first match counts. Slurm has some two hundred reasons, whose names follow a pattern.
    private static let causes: [(words: [String], cause: JobReport.WaitCause)] = [
        (["failed requeued held", "failed_requeued_held", "JobHoldMaxRequeue"], .launchFailed),
        (["Held", "held", "ReservationDeleted"], .held),
        (["RunMin"], .limit),
        (
            [
                "PartitionTimeLimit", "PartitionNodeLimit", "PartitionConfig", "BadConstraints", "NeverSatisfied", "Invalid",
                "NotAllowed", "not permitted", "PerJob", "PerNode", "QOSMin", "Minutes", "GrpWall",
            ], .unrunnable
        ),
        (["QOS", "Assoc", "Max", "Licenses"], .limit),
        (["Reservation", "ReqNodeNotAvail", "BeginTime", "Dependency", "PartitionDown", "PartitionInactive"], .deferred),
    ]

    private static func waitCause(_ reason: Substring) -> JobReport.WaitCause {
        guard !["Priority", "Resources", "None"].contains(reason) else { return .ordinary }
        return causes.first { reason.containsAny(of: $0.words) }?.cause ?? .ordinary
    }

    /// Reads resources such as `cpu=8,node=2`.
    private static func nodes(in resources: Substring) -> Int? {
        let prefix = "node="
        let resource = resources.fields(separatedBy: ",").first { $0.hasPrefix(prefix) }
        return resource.flatMap { UInt16($0.dropFirst(prefix.count)) }.map(Int.init)
    }

    /// Reads resources such as `cpu=8,gres/gpu=4,gres/gpu:a100=4`, `gres:gpu:a100:4` or `gres:gpu`.
    private static func gpus(in resources: Substring) -> Int? {
        var typed: Int?
        for resource in resources.fields(separatedBy: ",") {
            let words = resource.utf8.split { ":/=".utf8.contains($0) }.map { Substring($0) }.drop { $0 == "gres" }
            guard words.first == "gpu", let last = words.last else { continue }
            let count = UInt16(last).map(Int.init)
            // Without a type, it is the total.
            if words.count == 2, let count { return count }
            typed = (typed ?? 0) + (count ?? 1)
        }
        return typed
    }
}
