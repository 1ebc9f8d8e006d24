import Base
import CLinux
import Globus
import Transport

// Globus Compute accepts tasks for an endpoint that is dead or has no job, and reports them as pending until they end. So the node itself detects
// that a task has not started, releases its client, and detects when a worker is back.

extension GlobusBackend {
    private static let checkInterval = Duration.milliseconds(250)
    private static let maxProbeIntervalSeconds = 300.0

    /// Watches a task until it starts, ends or stalls. A stalled task's client is released.
    ///
    /// - Returns: whether it stalled.
    func watchStart(of run: Run) async -> Bool {
        var quietSince = mesh_monotonic_ns()
        var submission: String?
        var hasProbed = false
        while !run.callback.hasStarted, !run.task.hasEnded {
            let now = mesh_monotonic_ns()
            let isAbandoned = run.callback.response.isAbandoned
            if submission == nil || submission != run.task.taskID { quietSince = now }
            submission = run.task.taskID
            if Double(now - quietSince) >= settings.startSeconds * 1e9 {
                var lacksWorker = await isStalled(run)
                if !lacksWorker, !hasProbed, settings.style == .meshnode, history.callsBack == nil {
                    hasProbed = true
                    lacksWorker = await probeFindsNoWorker(beside: run)
                }
                if lacksWorker, !run.callback.hasStarted, !run.task.hasEnded {
                    stall(run)
                    return true
                }
                if isAbandoned, !run.isWarmUp { break }
                if expectsCallback { quietSince = now }
            }
            try? await Task.sleep(for: Self.checkInterval)
        }
        if run.callback.response.isAbandoned, settings.style == .meshnode { run.task.abandon() }
        return false
    }

    /// Whether a task that has not started in time has no worker to wait for.
    private func isStalled(_ run: Run) async -> Bool {
        let (history, now) = (history, mesh_monotonic_ns())
        if history.sawWorker(withinSeconds: settings.startSeconds, now: now) { return false }
        if history.hasAskedForSuccessor(withinSeconds: Self.maxHoldSeconds, now: now) { return false }
        if history.isStalled || run.isWarmUp { return true }
        // It may be queued behind other tasks.
        if expectsCallback, !callbacks.hasWorked(at: userEndpoint, withinSeconds: settings.startSeconds) { return true }
        guard let status = await recentStatus() else { return false }
        // The last heartbeat may predate the job.
        let mayBeNew = history.sawWorker(withinSeconds: EndpointAssessment.freshSeconds, now: now)
        return !status.isOnline || !mayBeNew && (status.managers == 0 || lacksJob)
    }

    /// Probes for a worker with a one-token request. Until a first task has started, a silent task may be running at an endpoint that cannot call
    /// back. A worker answers the probe as soon as its function has given up on the callback.
    private func probeFindsNoWorker(beside run: Run) async -> Bool {
        guard let probe = try? submitWarmUp() else { return false }
        defer { if !probe.callback.hasStarted { probe.task.abandon() } }
        let deadline = mesh_monotonic_ns() + UInt64((settings.startSeconds + settings.connectSeconds) * 1e9)
        while history.callsBack == nil, !run.task.hasEnded, !probe.task.hasEnded {
            if mesh_monotonic_ns() >= deadline { return true }
            try? await Task.sleep(for: Self.checkInterval)
        }
        return false
    }

    private func recentStatus() async -> EndpointStatus? {
        try? await service.status(of: settings.endpoint, maximumAgeSeconds: settings.startSeconds)
    }

    private func stall(_ run: Run) {
        let isFirst = changeHistory { $0.onStall() }
        run.callback.didStall()
        guard isFirst else { return run.task.abandon() }
        log("no worker has picked up a task: \(fields(request: run.requestID))")
        Task.detached { await self.awaitWorker(keeping: run) }
    }

    /// Keeps the first stalled task, so that its job stays requested, until a worker is seen or the task ends. An endpoint that dies loses its
    /// tasks and only a submission restarts it, so small probe tasks follow with exponential backoff.
    private func awaitWorker(keeping first: Run) async {
        var runs = [first]
        var pauseSeconds = Backoff(first: settings.startSeconds, limit: Self.maxProbeIntervalSeconds)
        var probedAt = mesh_monotonic_ns()
        _ = await recentStatus()
        while history.isStalled, !runs.contains(where: \.task.hasEnded) {
            let now = mesh_monotonic_ns()
            if (try? await service.status(of: settings.endpoint, maximumAgeSeconds: 15))?.isOnline != true {
                pauseSeconds.reset()
            } else if Double(now - probedAt) >= pauseSeconds.current * 1e9, let probe = try? submitWarmUp() {
                runs.append(probe)
                probedAt = now
                pauseSeconds.next()
            }
            try? await Task.sleep(for: Self.checkInterval)
        }
        for run in runs where !run.callback.hasStarted { run.task.abandon() }
        // Record their failures first, so that the model is not offered in between.
        for run in runs where run.task.hasEnded { await run.settled.value }
        changeHistory { $0.onStalledTaskEnded() }
    }
}
