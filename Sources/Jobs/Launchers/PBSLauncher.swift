import Base
import Planning

/// Jobs of OpenPBS and PBS Professional: `qsub`, `qselect` with `qstat`, and `qdel`.
struct PBSLauncher: ShellLauncher {
    let shell: LoginShell

    func submit(_ submission: Submission) throws(LaunchError) -> String {
        try Self.id(in: shell.run(["qsub"] + Self.options(submission), script: submission.script))
    }

    func rehearse(_ submission: Submission) throws(LaunchError) -> String? { nil }

    func list() throws(LaunchError) -> JobListing { JobListing(try Self.reports(shell.run(Self.listCommands))) }

    func cancel(id: String) throws(LaunchError) { _ = try shell.run(Self.cancelCommands(id: id)) }

    /// The script keeps its own log. Without `-S`, PBS may give it to the user's login shell.
    private static func options(_ submission: Submission) -> [String] {
        let recipe = submission.recipe
        func unlessGiven(_ option: String, _ value: String) -> [String] {
            recipe.options.contains { $0.hasPrefix(option) } ? [] : [option, value]
        }
        return unlessGiven("-o", "/dev/null") + unlessGiven("-j", "oe") + unlessGiven("-S", "/bin/bash") + recipe.options
            + ["-N", submission.name, "-l", "walltime=\(schedulerClock(recipe.walltimeSeconds))"]
    }

    /// `qstat` ends with 35 or 153 if a job has just finished. Its JSON is invalid with some values in a job's environment.
    static let listCommands = """
        set -f
        ids=$(qselect -u "$(id -un)") || exit
        date +%s
        [ -z "$ids" ] || TZ=UTC LC_ALL=C qstat -f -w $ids
        status=$?
        [ $status = 0 ] || [ $status = 35 ] || [ $status = 153 ]
        """

    static func cancelCommands(id: String) -> String { "qdel \(shellQuoted(id))" }

    static func id(in output: String) throws(LaunchError) -> String {
        guard let id = output.split(separator: "\n").last(where: isID) else {
            throw LaunchError("qsub printed no job id: \(printable(output.utf8))")
        }
        return String(id)
    }

    /// Such as `123.server.example.org`.
    private static func isID(_ text: Substring) -> Bool { UInt64(text.prefix { $0 != "." }) != nil && !text.contains(" ") }

    /// - Parameter listing: the login node's time in seconds since 1970, then the full status of each job, with times in UTC.
    static func reports(_ listing: String) throws(LaunchError) -> [JobReport] {
        let lines = listing.split(separator: "\n")
        guard let now = lines.first.flatMap({ UInt32($0) }) else { throw LaunchError("date printed no time") }
        var jobs: [(id: Substring, attributes: [Substring: Substring])] = []
        for line in lines.dropFirst() {
            if line.hasPrefix("Job Id: ") {
                jobs.append((line.dropFirst("Job Id: ".count), [:]))
            } else if line.hasPrefix("    "), let equals = line.firstRange(of: " = "), !jobs.isEmpty {
                jobs[jobs.count - 1].attributes[line[..<equals.lowerBound].drop { $0 == " " }] = line[equals.upperBound...]
            }
        }
        return jobs.compactMap { id, attributes in
            guard isID(id), let name = attributes["Job_Name"] else { return nil }
            let hosts = (attributes["exec_host"] ?? "").split(separator: "+").map { String($0.prefix { $0 != "/" }) }
            return JobReport(
                id: String(id), name: String(name), state: state(attributes, now: Double(now)),
                nodes: hosts.isEmpty
                    ? attributes["Resource_List.nodect"].flatMap { UInt16($0) }.map(Int.init) ?? 1 : Set(hosts).count,
                hosts: printable(Set(hosts).sorted().joined(separator: ",").utf8),
                reason: attributes["comment"].map { printable($0.utf8, limit: 100) })
        }
    }

    private static func state(_ attributes: [Substring: Substring], now: Double) -> JobReport.State {
        switch attributes["job_state"] {
        case "R":
            // 42 is running. With 41, 71 and 72 its nodes are being prepared, and with the others it is being deleted or requeued.
            let substate = attributes["substate"] ?? "42"
            guard ["41", "42", "71", "72"].contains(substate) else { return .ending }
            guard substate == "42", let startedAt = attributes["stime"].flatMap(time) else {
                return .queued(startsInSeconds: 0)
            }
            let elapsed = max(now - startedAt, 0)
            let walltime = attributes["Resource_List.walltime"].flatMap(schedulerSeconds)
            return .running(
                run: String(attributes["run_count"] ?? "1"), elapsedSeconds: elapsed,
                secondsLeft: walltime.map { max($0 - elapsed, 0) })
        case "E": return .ending
        case "F", "X": return .ended(.unknown)
        default: return .queued(startsInSeconds: attributes["estimated.start_time"].flatMap(time).map { max($0 - now, 0) })
        }
    }

    /// Reads a time as `ctime` writes it, such as `Mon Dec  7 10:00:00 2026`.
    private static func time(_ text: Substring) -> Double? {
        let words = text.split(separator: " ")
        let months: [Substring] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"]
        guard words.count == 5, let month = months.firstIndex(of: words[1]), let day = Int(words[2]) else { return nil }
        let date = [month + 1, day].map { $0 < 10 ? "0\($0)" : "\($0)" }.joined(separator: "-")
        return Timestamp.seconds("\(words[4])-\(date)T\(words[3])Z").map { Double($0) }
    }
}
