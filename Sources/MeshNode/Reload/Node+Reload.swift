import Base
import API
import CLinux
import Glibc
import Routing
import Storage
import Transport

/// A configuration that changes while the node runs.
extension Node {
    /// Reads the configuration anew and puts in force what can be changed without a restart. A file that cannot be used changes nothing.
    ///
    /// - Returns: what came of it, in a few words for the service manager.
    func reload(_ path: String) -> String {
        do throws(CommandFailure) {
            let old = inForce.withLock { $0 }
            let change = ConfigurationChange(from: old.configuration, to: try Self.checked(path))
            // What can fail comes first.
            let security = try change.next.tls.map { (files) throws(CommandFailure) in (files, try Self.context(files)) }
            let backends = try Backends(change.next, site: globus, proxy: links.proxy, log: log, keeping: old)
            var authorities = try backends.renewedAuthorities(change.next)
            if let syslog, let server = configuration.audit.syslog {
                authorities.append((syslog.tls, try SyslogSender.context(server)))
            }
            for (source, context) in authorities { source.replace(with: context) }
            for warning in change.next.warnings { log.warning(warning) }
            adopt(change.next, after: old.configuration)
            if let (files, context) = security { apiCertificate?.use(files, context) }
            serve(backends, change.next, after: old)
            return tell(of: change)
        } catch {
            for line in error.message.split(separator: "\n") { log.error("\(line)") }
            log.error("not reloaded: the configuration from before stays in force")
            return "the new configuration has errors, the one from before is in force: \(error.message.prefix(200))"
        }
    }

    /// As `meshnode check` reads it.
    private static func checked(_ path: String) throws(CommandFailure) -> NodeConfiguration {
        do throws(ConfigurationErrors) {
            return try NodeConfiguration.load(path: path, validatingFiles: true)
        } catch { throw CommandFailure(exitCode: 2, message: error.description) }
    }

    private static func context(_ files: CertificateConfiguration) throws(CommandFailure) -> TLSContext {
        do throws(TransportError) {
            return try APICertificate.context(files)
        } catch { throw CommandFailure(exitCode: 1, message: error.message) }
    }

    private func adopt(_ next: NodeConfiguration, after old: NodeConfiguration) {
        log.adopt(next.log, after: old.log)
        requestLog.adopt(next.log)
        connectionLimit.value = next.limits.connections
        bodyBudget.limit.value = next.limits.heldBodiesBytes
        access.adopt(next)
        api.policy.replace(with: EntryPolicy(next))
        router.quotas?.replace(with: next.quotas)
        PolicyMarks.note(next, audit, log)
    }

    /// Serves other models once their servers were looked at, so that none is away in between.
    private func serve(_ backends: Backends, _ next: NodeConfiguration, after old: InForce) {
        let fresh = backends.models.filter { model in !old.backends.models.contains { $0 === model } }
        attend(to: fresh)
        // What is not served any more nobody looks after.
        for model in old.backends.models where backends.byID[model.id] !== model { startsForOthers.end(model.id) }
        for model in next.models { backends.byID[model.id]?.declare(model.variant(of: next)) }
        var flags: [Flag] = []
        let pollers = backends.servers.enumerated().map { index, server in
            let models = backends.models.filter { $0.runs(on: server) }
            if let known = old.pollers.first(where: { $0.watches(models, at: server) }) { return known }
            let flag = Flag()
            flags.append(flag)
            return poll(server, models, on: workers[index % workers.count]) { flag.raise() }
        }
        // The service manager is told nothing meanwhile.
        let limit = mesh_monotonic_ns() + min(nanoseconds(next.health.timeoutSeconds), NodeState.settlingNanoseconds)
        while !flags.allSatisfy(\.isRaised), mesh_monotonic_ns() < limit { usleep(5_000) }

        served.replace(with: backends.byID)
        let (mesh, models) = (mesh, backends.models)
        Task { await mesh.serve(models) }
        for poller in old.pollers where !pollers.contains(where: { $0 === poller }) { poller.stop() }
        inForce.withLock { $0 = InForce(configuration: next, backends: backends, pollers: pollers) }
    }

    private func tell(of change: ConfigurationChange) -> String {
        let nothing = change.waiting.isEmpty ? "nothing that it says is new" : "nothing else is new"
        let applied = change.applied.isEmpty ? nothing : change.applied.joined(separator: ", ")
        let waiting = change.waiting.joined(separator: ", ")
        if !waiting.isEmpty { log.warning("needs a restart, and is as before until then: \(waiting)") }
        log.info("reloaded: \(applied)")
        audit.record(.operator, actor: "\(router.me)", subject: "node", detail: "reloads its configuration: \(applied)")
        return waiting.isEmpty ? "reloaded" : "reloaded; needs a restart: \(waiting)"
    }
}
