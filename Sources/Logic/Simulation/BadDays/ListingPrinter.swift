import Scaling

/// Prints jobs as Slurm 22.05 and OpenPBS do.
struct ListingPrinter {
    let now: Double
    let nodes: Int

    static let gpusPerNode = 4
    /// A host of PBS reports a job's walltime at this interval.
    private static let pollSeconds = 60.0

    private func time(_ seconds: Double) -> Int { Int(DayScript.epoch + seconds) }

    // MARK: Slurm

    func slurm(_ jobs: [SimulatedJob], hasError: Bool) -> String {
        var text = "\(time(now))\n"
        for job in jobs {
            let hasRun = job.runs > 0 && job.state != .queued
            let times = hasRun ? "\(time(job.startedAt))|\(time(now + job.walltime - job.runSeconds))" : "N/A|N/A"
            let used = SchedulerText.clock(hasRun ? Int(job.runSeconds) : 0)
            let reason = job.state == .queued ? Self.slurmReason(job.cause) : "None"
            let nodesLeft = job.isEnding ? 1 : nodes
            text += "\(job.id)|\(job.name)|\(Self.slurmState(job.state))|\(times)|\(used)|\(nodesLeft)|"
            text += "\(hasRun ? job.host : "")|\(reason)|node=\(nodes)|N/A|gres:gpu:\(Self.gpusPerNode)|\n"
        }
        return hasError ? text + "! squeue: error: Invalid user: 31004\n" : text
    }

    private static func slurmState(_ state: SimulatedJob.State) -> String {
        switch state {
        case .queued: "PENDING"
        case .running: "RUNNING"
        case .suspended: "SUSPENDED"
        case .ending: "COMPLETING"
        case .ended(.walltime, _): "TIMEOUT"
        case .ended(.cancelled, _): "CANCELLED"
        case .ended: "FAILED"
        }
    }

    private static func slurmReason(_ cause: JobReport.WaitCause) -> String {
        switch cause {
        case .ordinary: "Priority"
        case .deferred: "ReqNodeNotAvail, Reserved for maintenance"
        case .limit: "QOSMaxJobsPerUserLimit"
        case .held: "JobHeldAdmin"
        case .launchFailed: "launch failed requeued held"
        case .unrunnable: "PartitionTimeLimit"
        }
    }

    // MARK: PBS

    func pbs(_ jobs: [SimulatedJob], hasError: Bool) -> String {
        var text = "\(time(now))\n"
        if hasError { text += "! qselect: cannot connect to server  (errno=0)\n" }
        for job in jobs {
            text += "Job Id: \(job.id)\n    Job_Name = \(job.name)\n"
            text += "    Resource_List.ngpus = \(nodes * Self.gpusPerNode)\n    Resource_List.nodect = \(nodes)\n"
            text += "    Resource_List.walltime = \(SchedulerText.clock(Int(job.walltime)))\n"
            text += Self.pbsState(job)
            guard job.runs > 0, job.state != .queued else { continue }
            let polled = (job.runSeconds / Self.pollSeconds).rounded(.down) * Self.pollSeconds
            let used = job.state == .running ? polled : job.runSeconds
            text += "    resources_used.walltime = \(SchedulerText.clock(Int(used)))\n    run_count = \(job.runs)\n"
            text +=
                "    exec_host = \(job.host)/0\(nodes > 1 ? "+\(job.host)b/0" : "")\n    stime = \(ctime(job.startedAt))\n"
        }
        return text
    }

    private static func pbsState(_ job: SimulatedJob) -> String {
        func lines(_ state: String, _ substate: Int, _ comment: String, exit: Int? = nil) -> String {
            let status = exit.map { "    Exit_status = \($0)\n" } ?? ""
            return "    job_state = \(state)\n    substate = \(substate)\n    comment = \(comment)\n\(status)"
        }
        switch (job.state, job.cause) {
        case (.queued, .ordinary): return lines("Q", 10, "Not Running: Insufficient amount of resource: ngpus ")
        case (.queued, .deferred): return lines("Q", 10, "Not Running: Queue not started.")
        case (.queued, .limit): return lines("Q", 10, "Not Running: User has reached queue one running job limit.")
        case (.queued, .unrunnable): return lines("Q", 10, "Can Never Run: Insufficient amount of resource: ngpus")
        case (.queued, .held): return lines("H", 20, "Not Running: Insufficient amount of resource: ngpus ")
        case (.queued, .launchFailed): return lines("H", 20, "job held, too many failed attempts to run")
        case (.running, _): return lines("R", 42, "Job run")
        case (.suspended, _): return lines("S", 45, "Job run")
        case (.ending, _): return lines("E", 53, "Job run and terminated by root@login")
        case (.ended(.walltime, _), _): return lines("F", 93, "Job run and exceeded resource walltime", exit: -29)
        case (.ended(.cancelled, _), _): return lines("F", 91, "Job run and terminated by root@login", exit: 271)
        case (.ended, _): return lines("F", 93, "Job run and failed", exit: 1)
        }
    }

    /// A day's times all fall on two dates of October 2024.
    private func ctime(_ seconds: Double) -> String {
        let day = time(seconds) / 86_400 - Int(DayScript.epoch) / 86_400
        return "\(["Fri", "Sat", "Sun"][day]) Oct  \(4 + day) \(SchedulerText.clock(time(seconds) % 86_400)) 2024"
    }
}
