import API
import Backends
import Base
import CLinux
import ClientCommands
import ClientSetup
import CommandLine
import Configuration
import Federation
import Glibc
import Gossip
import LocalModels
import Membership
import NodeCore
import NodeFolder
import OperatingSystem
import Replication
import Routing
import Schedulers
import StateCommands
import Storage
import Transport
import Trust

/// `meshnode serve --config node.json5`: runs one node until a signal ends it.
enum ServeCommand {
    static func run(_ invocation: Invocation) throws(CommandFailure) {
        let path = invocation.text(.config) ?? ""
        try serve(try ConfigurationLoader.load(path), from: path)
    }

    /// - Parameter onListening: called once the ports are open.
    static func serve(_ configuration: NodeConfiguration, from path: String, onListening: () -> Void = {})
        throws(CommandFailure)
    {
        let manager = ServiceManager()
        try PackagedService.refuseRoot(in: configuration.stateDirectory)
        Descriptors.raiseLimit()
        try LocalState.holding(StateLink(ofFile: path)) { () throws(CommandFailure) in
            let node = try manager.extendingTimeout { () throws(CommandFailure) in try Node(configuration) }
            onListening()
            try node.run(path, under: manager)
        }
    }
}

/// The node that `meshnode serve` runs: the core and the list of capabilities. Used by the main thread only.
final class Node {
    private let environment: NodeEnvironment
    private let retentionClock: RetentionClockFile
    private let api: NodeAPI
    private let mesh: MeshShell
    private let ports: Ports
    private let meshService: HTTPService
    private let capabilities: [any Capability]
    private let backends: BackendsCapability
    private let replication: ReplicationCapability
    private let reloads = ReloadRequests()
    /// The active settings as the file has them, and with this machine's present address.
    private var written: NodeConfiguration
    private var configuration: NodeConfiguration
    private var follower: AddressFollower
    private var nextAddressCheckAt: UInt64 = 0
    /// The addresses at which the mesh port listens.
    private var meshAddresses: Set<ListenAddress>
    private let uncertifiedHost: Snapshot<String?>
    private var pendingRestart: PendingRestart?
    /// Keeps other processes out of the state directory.
    private let directoryLock: FileLock

    private var log: Logger { environment.log }

    /// Assembles and starts a node. It is listening when this returns.
    ///
    /// - Throws: a failure with exit code 1 that names what cannot be used.
    init(_ written: NodeConfiguration) throws(CommandFailure) {
        self.written = written
        follower = AddressFollower(stateDirectory: written.stateDirectory)
        let configuration = follower.apply(to: written)
        meshAddresses = [configuration.listen.mesh]
        uncertifiedHost = Snapshot(configuration.uncertifiedAPIHost)
        let log = Logger(
            level: LogLevel(configuration.log.level), json: configuration.log.format == .json,
            source: "\(configuration.site)/\(configuration.node)")
        if let problem = ProcFileSystem.problem { log.warning(problem) }
        self.configuration = configuration
        directoryLock = try StateDirectory.claim(configuration.stateDirectory)
        PendingRestore.run(for: configuration, log: log)
        let changesFederation = FederationChange.isPending(configuration)
        try FederationChange.complete(configuration, log: log)
        retentionClock = RetentionClockFile(directory: configuration.stateDirectory, log: log)
        retentionClock.start()
        environment = try NodeEnvironment(configuration, log: log)
        for warning in configuration.warnings { log.warning(warning) }
        let parts = try NodeParts(environment)
        let node = parts.node
        (api, mesh, ports) = (node.api, node.mesh, parts.ports)

        let list = try CapabilityList(parts)
        capabilities = list.all
        backends = list.backends
        replication = list.replication
        var registry = list.registry
        ports.register(in: &registry)
        Ports.limit(api.waiting, by: configuration.limits)
        reloads.register(in: &registry)
        registry.problems.append { [uncertifiedHost] in
            guard let host = uncertifiedHost.current else { return [] }
            let what = "the API's certificate is not for \(host), so clients refuse it"
            return [NodeProblem("certificate", at: configuration.node, what, advice: "meshnode hostname \(host)")]
        }
        let server = APIServer(api, registry)
        let meshPort = parts.meshPort(list.federation, attachments: list.jobs.attachments, routes: registry.peerRoutes)
        if changesFederation { list.jobs.cancelJobsOfFormerFederation() }
        for capability in capabilities { capability.start() }
        api.joinReplicas()
        meshService = ports.openMesh(meshPort, of: api, securedBy: node.trust.serverTLS)
        // Clients wait, for a limited time, for the first poll of the node's own servers.
        let deadline = api.readiness.startedAt + (ports.sockets.areInherited ? Readiness.settlingNanoseconds : 1_000_000_000)
        ports.openAPI(server, of: api) {
            guard node.api.readiness.knowsOwnModels, list.replication.hasCaughtUp else { return false }
            return list.backends.hasProbedAllBackends || mesh_monotonic_ns() > deadline
        }
        for warning in stateWarnings { log.warning(warning) }
        announceAddress()
        noteAddressChange()
        list.mesh.maintainLinks(meshService)
        if changesFederation, let notice = DepartureNotice(pendingFor: configuration) { deliver(notice) }
        log.info(
            "listening: API \(ports.apiURL), mesh \(ports.meshURL), \(environment.workers.count) loops, \(parts.local.backends.models.count) models"
        )
    }

    /// Runs until a termination signal arrives, then leaves the mesh, finishes in-flight requests and returns. SIGHUP reloads the configuration.
    ///
    /// - Parameter path: the configuration file.
    func run(_ path: String, under manager: ServiceManager) throws(CommandFailure) {
        var heartbeat = WatchdogHeartbeat(of: environment.workers, watchdog: manager.watchdog)
        var isReady = !manager.isPresent
        while true {
            if !isReady, isSettled {
                isReady = true
                manager.notify(.ready, "serves")
            }
            if heartbeat.isDue() { manager.notify(.alive) }
            if pendingRestart?.isDue(environment.workers) == true { return try restart(under: manager) }
            followAddress()
            let isPolling = !isReady || pendingRestart != nil
            let pause = min(heartbeat.milliseconds ?? .max, Self.addressCheckMilliseconds)
            switch Signals.wait(milliseconds: isPolling ? Self.pollMilliseconds : pause) {
            case SIGINT, SIGTERM:
                manager.notify(.stopping, "ends \(api.inFlightCount) requests in flight")
                pendingRestart = nil
                return stop(because: "a signal came")
            case SIGHUP:
                manager.notify(.reloading)
                reloads.answer {
                    let result = ReloadReport(stateDirectory: configuration.stateDirectory).write { reload(path) }
                    manager.notify(.ready, Self.summary(of: result))
                    return result
                }
                isReady = true
            case Signals.refresh:
                ports.apiCertificate?.refresh()
                for capability in capabilities { capability.refresh() }
            case SIGCHLD: ChildReaper.reapOrphans()
            default: continue
            }
        }
    }

    private static let pollMilliseconds = 10

    /// Whether requests would find every model: this node's servers were polled, and other nodes have sent their catalogs.
    private var isSettled: Bool {
        guard replication.hasCaughtUp else { return false }
        return api.notReady == nil || mesh_monotonic_ns() &- api.readiness.startedAt > Readiness.settlingNanoseconds
    }

    /// Where the active configuration does not fit the node's certificates or stored data.
    private var stateWarnings: [String] { configuration.certificateWarnings + capabilities.flatMap(\.warnings) }

    /// Makes the API's address known: to the commands of this machine and, if it has changed, to clients and other nodes.
    private func announceAddress() {
        let url = ports.sockets.apiURL(configuration)
        LocalNode.Address(configuration, url: url, port: Int(ports.sockets.api[0].address.port)).save(for: configuration)
        guard url != api.url else { return }
        api.advertisedURL.replace(with: url)
        Task { [mesh] in await mesh.update { $0.api = url } }
    }

    // MARK: A new address

    private static let addressCheckMilliseconds = 2000

    private func followAddress() {
        guard mesh_monotonic_ns() >= nextAddressCheckAt, pendingRestart == nil else { return }
        nextAddressCheckAt = mesh_monotonic_ns() + UInt64(Self.addressCheckMilliseconds) * 1_000_000
        let next = follower.apply(to: written)
        guard next.listen.mesh != configuration.listen.mesh || next.advertise.mesh != configuration.advertise.mesh else {
            return noteAddressChange()
        }
        do throws(CommandFailure) { try activate(next) } catch {
            return log.warnThrottled("address", "the node cannot move to this machine's new address: \(error.message)")
        }
        // Connections from the lost address would only time out.
        for worker in environment.workers {
            Task { await worker.endConnections(TransportError(.cancelled, "this node has a new address")) { $0 is NodeID } }
        }
    }

    private func noteAddressChange() {
        do throws(TrustError) { try follower.save() } catch {
            log.finding(.storage).warnThrottled("address file", "this machine's address cannot be saved: \(error)")
        }
        guard follower.change != environment.addressChange.current else { return }
        environment.addressChange.replace(with: follower.change)
        guard let change = follower.change else { return }
        log.warning(
            "this machine has lost the node's address: was=\(change.former.host) now=\(change.current?.host ?? "none")")
    }

    /// `federation leave` does this too, unless it was interrupted or could not restart the node.
    private func deliver(_ notice: DepartureNotice) {
        Task { [configuration, log, worker = environment.workers[0]] in
            guard let problem = await notice.deliver(from: configuration, on: worker) else { return }
            log.warning(
                "the former federation was not told of the departure: run meshnode federation leave again; reason=\(problem)"
            )
        }
    }

    // MARK: Reloading

    /// Reads the configuration again and applies what needs no restart. An invalid file changes nothing.
    private func reload(_ path: String) -> Result<ReloadOutcome, CommandFailure> {
        do throws(CommandFailure) {
            let file = try ConfigurationLoader.read(path, validatingFiles: true)
            let change = ConfigurationChange(from: written, to: file)
            var preview = follower
            pendingRestart = PendingRestart(from: configuration, to: preview.apply(to: file), sockets: ports.sockets)
            guard pendingRestart == nil else {
                log.info("restarting once the running requests have ended: federation=\(file.federation)")
                return .success(
                    ReloadOutcome(applied: [], waiting: change.applied + change.waiting, warnings: [], restarts: true))
            }
            try activate(follower.apply(to: change.next))
            written = change.next
            // Whoever has asked for the reload may send a request for a new model as soon as it is answered.
            Blocking.run { [backends] in await backends.publishModels() }
            api.waiting.review(on: environment.workers)
            return .success(report(change))
        } catch {
            for line in error.message.split(separator: "\n") { log.error("\(line)") }
            log.error("not reloaded: the previous configuration stays active")
            return .failure(error)
        }
    }

    private func activate(_ next: NodeConfiguration) throws(CommandFailure) {
        var steps = [try ports.prepareReload(next), try environment.prepareReload()]
        for capability in capabilities { steps.append(try capability.prepareReload(next)) }
        // This comes last of all that can fail, because it cannot be undone.
        try moveMesh(to: next)
        // A log level that an operator set at run time is preserved, unless the file changes the level.
        if next.log.level != configuration.log.level { log.level = LogLevel(next.log.level) }
        log.setFormat(isJSON: next.log.format == .json)
        for apply in steps { apply() }
        Ports.limit(api.waiting, by: next.limits)
        configuration = next
        uncertifiedHost.replace(with: next.uncertifiedAPIHost)
        announceAddress()
        noteAddressChange()
    }

    private func moveMesh(to next: NodeConfiguration) throws(CommandFailure) {
        guard next.listen.mesh != configuration.listen.mesh || next.advertise.mesh != configuration.advertise.mesh else {
            return
        }
        let address = ListenAddress(address: next.listen.mesh.address, port: Int(ports.sockets.mesh[0].address.port))
        if !meshAddresses.contains(next.listen.mesh) { try ports.widenMesh(to: address, for: meshService) }
        meshAddresses.insert(next.listen.mesh)
        let url = next.advertise.mesh ?? "https://\(address)"
        Blocking.run { [mesh] in await mesh.update { $0.mesh = url } }
    }

    private func report(_ change: ConfigurationChange) -> ReloadOutcome {
        let warnings = change.next.warnings + stateWarnings
        for warning in warnings { log.warning(warning) }
        let nothing = change.waiting.isEmpty ? "nothing has changed" : "nothing else has changed"
        let applied = change.applied.isEmpty ? nothing : change.applied.joined(separator: ", ")
        let waiting = change.waiting.joined(separator: ", ")
        if !waiting.isEmpty { log.warning("needs a restart to take effect: \(waiting)") }
        log.info("reloaded: \(applied)")
        environment.audit.record(
            .operator, actor: "\(environment.me)", subject: "node", detail: "reloads its configuration: \(applied)")
        return ReloadOutcome(applied: change.applied, waiting: change.waiting, warnings: warnings)
    }

    /// The result of a reload, in a few words for the service manager.
    private static func summary(of result: Result<ReloadOutcome, CommandFailure>) -> String {
        switch result {
        case .success(let outcome):
            outcome.waiting.isEmpty ? "reloaded" : "reloaded; needs a restart: \(outcome.waiting.joined(separator: ", "))"
        case .failure(let error):
            "the new configuration has errors, the previous one stays active: \(error.message.prefix(200))"
        }
    }

    // MARK: Stopping

    private func restart(under manager: ServiceManager) throws(CommandFailure) {
        manager.notify(.reloading, "changes its federation")
        manager.notify(.alive)
        stop(because: "it changes its federation")
        if pendingRestart != nil { try PendingRestart.execute() }
    }

    private func stop(because reason: String) {
        let deadline = mesh_monotonic_ns() + nanoseconds(configuration.timeouts.drainSeconds)
        reloads.close()
        let noticeEnd = mesh_monotonic_ns() + nanoseconds(replication.announceStop())
        let isInterrupted = !wait(until: noticeEnd) { false }
        log.info("stopping: leaving the mesh, \(api.inFlightCount) requests in flight")
        environment.audit.record(.operator, actor: "\(environment.me)", subject: "node", detail: "stops: \(reason)")
        for capability in capabilities { capability.beginShutdown() }
        api.waiting.beginStop(until: deadline, on: environment.workers)
        let (workers, mesh, hasLeft) = (environment.workers, mesh, Flag())
        // A replica's last requests still need its jobs' connections, and the callbacks that other replicas pass on.
        let spared = api.replicas == nil ? nil : meshService
        Task {
            await mesh.leave()
            var areIdle = false
            for worker in workers { areIdle = await worker.drain(sparing: spared) || areIdle }
            if areIdle {
                await workers[0].run { await Alarm(loop: $0.loop).sleep(nanoseconds: Ports.drainGraceNanoseconds) }
            }
            hasLeft.raise()
        }
        if !isInterrupted {
            wait(until: deadline) { hasLeft.isRaised && api.inFlightCount == 0 && capabilities.allSatisfy(\.isIdle) }
        }
        for capability in capabilities { capability.stop() }
        environment.stop()
        retentionClock.save()
        StateDirectory.settle(configuration.stateDirectory)
        for writer in api.registry.current.databaseWriters where writer.waitingCount > 0 {
            log.error(
                "\(writer.waitingCount) entries for \(writer.databaseName) could not be written and will be lost")
        }
        log.info("stopped")
    }

    /// - Parameter deadline: in monotonic nanoseconds.
    /// - Returns: false if a signal has ended the wait.
    @discardableResult
    private func wait(until deadline: UInt64, orUntil isDone: () -> Bool) -> Bool {
        while mesh_monotonic_ns() < deadline, !isDone() {
            guard let signal = Signals.wait(milliseconds: 20), signal == SIGINT || signal == SIGTERM else { continue }
            // A signal turns a restart into a stop, and a second one ends a stop immediately.
            if pendingRestart.take() == nil { return false }
        }
        return true
    }
}
