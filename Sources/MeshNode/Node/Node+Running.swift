import API
import CLinux
import Glibc
import Gossip
import Routing
import Storage
import Synchronization
import Transport

/// From the start to the end.
extension Node {
    /// Runs until a signal ends it: leaves the mesh, ends what is under way, and returns. SIGHUP reloads the configuration.
    ///
    /// - Parameter path: of the configuration.
    func run(_ path: String, under manager: ServiceManager) {
        var pulse = Pulse(of: workers, watchdog: manager.watchdog)
        var isReady = !manager.isPresent
        while true {
            if !isReady, isSettled {
                isReady = true
                manager.tell(.ready, "serves")
            }
            if pulse.beats() { manager.tell(.alive) }
            switch Signals.wait(milliseconds: isReady ? pulse.milliseconds : Self.settlingMilliseconds) {
            case SIGINT, SIGTERM:
                manager.tell(.stopping, "ends \(api.inFlight) requests under way")
                return stop()
            case SIGHUP:
                manager.tell(.reloading)
                manager.tell(.ready, reload(path))
                isReady = true
            case SIGCHLD: ChildReaper.reapOrphans()
            default: continue
            }
        }
    }

    private static let settlingMilliseconds = 10

    /// Whether requests would find what there is: this node's servers were looked at, and others have told of theirs.
    var isSettled: Bool {
        control.notReady == nil || mesh_monotonic_ns() &- startedAt > NodeState.settlingNanoseconds
    }

    /// Nanoseconds in which a client may send one more request on a connection that it has kept: it cannot know yet that the node stops.
    static let farewell: UInt64 = 1_000_000_000

    /// What other nodes sent here and a server of ours works on.
    private var isServing: Bool {
        served.current.values.contains { model in
            if case .server = model.backend { model.gate.counts.running > 0 } else { false }
        }
    }

    /// Seconds that requests under way may take after the node has left.
    private static let drainSeconds = 30

    private func stop() {
        log.info("stopping: leaving the mesh, \(api.inFlight) requests under way")
        let workers = workers
        let mesh = mesh
        let flag = Flag()
        audit.record(.operator, actor: "\(router.me)", subject: "node", detail: "stops: a signal came")
        // What they send would only begin anew: the next start goes on with it.
        let batches = api.batches
        batches?.end()
        Task {
            await mesh.leave()
            var areIdle = false
            for worker in workers { areIdle = await worker.drain() || areIdle }
            if areIdle { await workers[0].run { await Alarm(loop: $0.loop).sleep(nanoseconds: Self.farewell) } }
            flag.raise()
        }
        let limit = mesh_monotonic_ns() + UInt64(Self.drainSeconds) * 1_000_000_000
        while mesh_monotonic_ns() < limit, !(flag.isRaised && api.inFlight == 0 && !isServing && batches?.isQuiet ?? true) {
            // A second signal means now.
            if let signal = Signals.wait(milliseconds: 20), signal == SIGINT || signal == SIGTERM { break }
        }
        globus?.stop()
        quotas.end()
        Self.endBooks(accounts, receiptKeeper, provenance?.keeper, traces)
        requestLog.settle()
        history.save()
        Self.endAudit(audit, syslog)
        StateDirectory.settle(configuration.stateDirectory)
        for loss in control.state.losses { log.error(loss) }
        log.info("stopped")
    }

    /// Writes what waits of past requests; 3 s at most.
    private static func endBooks(
        _ accounts: AccountKeeper, _ keeper: ReceiptKeeper?, _ requests: RequestKeeper?,
        _ traces: TraceExporter?
    ) {
        let flag = Flag()
        Task {
            await accounts.end()
            await requests?.settle()
            await keeper?.flush()
            await traces?.settle()
            flag.raise()
        }
        let limit = mesh_monotonic_ns() + 3_000_000_000
        while !flag.isRaised, mesh_monotonic_ns() < limit { _ = Signals.wait(milliseconds: 5) }
    }
}

/// Something that has happened.
final class Flag: Sendable {
    private let value = Atomic<Bool>(false)
    func raise() { value.store(true, ordering: .releasing) }
    var isRaised: Bool { value.load(ordering: .acquiring) }
}
