import Base
import LocalModels
import OperatingSystem
import Scaling
import Transport
import Trust

/// Which processes may attach as a model's jobs, and what follows from their reports.
extension JobModel {
    /// Keys that wait for a listing. More come only from someone who has a job's token, and makes keys up.
    private static let maxNewKeys = 1024
    /// After a listing in which a job does not run, its next try waits this long for another.
    private static let relistSeconds = 2.0
    /// The approximate time from a stop order to the job's exit.
    private static let exitSeconds = 1.0

    // MARK: Tokens

    func issueToken(for name: String) -> String {
        let token = Random.token()
        state.withLock {
            $0.attachments[name] = Attachment(tokenDigest: Attachment.digest(token))
            $0.hasChanged = true
        }
        return token
    }

    func name(ofToken digest: String) -> String? {
        state.withLock { $0.attachments.first { $0.value.tokenDigest == digest }?.key }
    }

    enum Refusal {
        case unknown, released, notRunning, otherKey
        /// It depends on a listing that has not arrived yet.
        case undecided
    }

    /// Decides whether the holder of a job's token and of a key is that job. The first key that comes while the scheduler reports the job running
    /// is the only one for that run. Among replicas, only the owner of the job decides which key that is.
    ///
    /// - Returns: also whether the key has just been bound to the run.
    func admit(_ name: String, keyDigest: String) -> (refusal: Refusal?, isNewKey: Bool) {
        let now = JobClock.now
        let (refusal, hasNews): (Refusal?, Bool) = state.withLock { state in
            guard var attachment = state.attachments[name] else { return (.unknown, false) }
            state.replicas.heardAt[name] = now
            let job = state.job(name)
            let run = job?.run
            let isCurrent = attachment.manual != nil || run != nil && attachment.run == run?.mark
            if attachment.keyDigest == keyDigest, isCurrent || state.isFinishingRequests(name) { return (nil, false) }
            guard attachment.manual != nil || job?.release == nil else { return (.released, false) }
            if state.replicas.isFollower {
                return (isCurrent && attachment.keyDigest != nil ? .otherKey : .undecided, false)
            }
            if attachment.manual == nil {
                let key = NewKey(job: name, digest: keyDigest)
                if run == nil, now < state.newKeys[key] ?? 0 { return (.notRunning, false) }
                guard Self.hasListing(for: key, &state, now: now) else { return (.undecided, true) }
                state.newKeys[key] = now + Self.relistSeconds
                guard run?.isEnding == false else { return (.notRunning, false) }
            }
            // A key of an earlier run is that of a process which should have ended with it.
            guard !isCurrent || attachment.keyDigest == nil, attachment.keyDigest != keyDigest else {
                return (.otherKey, false)
            }
            Self.detach(name, &state)
            attachment.keyDigest = keyDigest
            attachment.run = run?.mark
            state.attachments[name] = attachment
            state.hasChanged = true
            return (nil, true)
        }
        if hasNews { wake() }
        return (refusal, isNewKey: refusal == nil && hasNews)
    }

    /// Whether a listing has begun since a key came. An older one may still show the run before the key's.
    private static func hasListing(for key: NewKey, _ state: inout State, now: Double) -> Bool {
        let since = state.newKeys[key] ?? now
        if state.planner.hasListing(since: since) { return true }
        if state.newKeys.count < maxNewKeys { state.newKeys[key] = since }
        state.planner.requireListing(since: since)
        return false
    }

    // MARK: Reports of jobs

    func connections(of name: String) -> AttachedConnections? { state.withLock { $0.servers[name]?.connections } }

    /// - Returns: why the job is to stop; nil if it is to go on.
    func take(_ report: AttachmentReport, from name: String) -> String? {
        let now = JobClock.now
        defer { if report.state == .ending || report.state == .exited { wake() } }
        return state.withLock { state in
            if let text = report.log {
                // Of a server that was attached by hand, a restarted node does not know the past.
                let mayHaveServed = state.job(name)?.hasAttached ?? (report.state != .loading)
                state.logs[name, default: JobLog()].update(tail: text, mayHaveServed: mayHaveServed)
            }
            if let warning = report.warning {
                log.warnThrottled("job \(name)", "job goes on: \(printable(warning.utf8)); model=\(id) job=\(name)")
            }
            state.reportedAt[name] = now
            state.attachments[name]?.manual?.seenAt = now
            state.attachments[name]?.manual?.host = printable(report.host.utf8)
            state.servers[name]?.connections.didReport()
            switch report.state {
            case .loading: break
            case .listening:
                guard state.servers[name] == nil, let entry = state.entry else { break }
                state.planner.onAttached(name)
                state.hasChanged = true
                state.servers[name] = AttachedServer(name: name, key: report.serverKey, of: entry, host: host, log: log)
            case .ending:
                for server in state.members(name) { server.server.expectsEnd = true }
                state.planner.onWarning(name, now: now)
            case .exited:
                for server in state.members(name) { server.server.didExit() }
                let how = printable((report.exit ?? "").utf8, limit: 200)
                state.directives += state.planner.onServerFault(name, cause: "ended (\(how))", now: now)
            }
            if report.state == .ending || report.state == .exited || state.entry == nil {
                state.attachments[name]?.manual?.isReleased = true
            }
            Self.applyToPool(name, state)
            let reason = Self.reasonToStop(name, &state)
            if reason != nil { state.planner.requireListing(since: now + Self.exitSeconds) }
            return reason
        }
    }

    private static func reasonToStop(_ name: String, _ state: inout State) -> String? {
        guard !state.replicas.isFollower, !state.isBusy(name) else { return nil }
        if state.attachments[name]?.manual?.isReleased == true {
            state.attachments[name] = nil
            state.hasChanged = true
            detach(name, &state)
            return "it is released"
        }
        guard let job = state.job(name), !state.planner.awaitsNeighboursLoad(job) else { return nil }
        return job.release?.reason ?? (job.run?.isEnding == true ? "the scheduler ends the job" : nil)
    }
}

extension Job.Run {
    /// How an attachment names this run.
    var mark: String { String(number) }
}
