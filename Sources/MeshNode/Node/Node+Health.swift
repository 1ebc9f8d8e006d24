import Base
import Routing
import Transport

/// What the node asks its own servers and endpoints.
extension Node {
    /// Begins to watch over what the models run on, and publishes what changes.
    func watch(_ backends: Backends) {
        let (mesh, control) = (mesh, control)
        attend(to: backends.models)
        let pollers = backends.servers.enumerated().map { index, server in
            poll(server, backends.models.filter { $0.runs(on: server) }, on: workers[index % workers.count]) {
                control.heard(index)
            }
        }
        inForce.withLock { $0.pollers = pollers }
        for (index, entry) in backends.endpoints.enumerated() {
            let control = control
            let log = log
            let watch = EndpointWatch(
                backend: entry.backend, models: entry.models, status: entry.status,
                interval: nanoseconds(configuration.health.intervalSeconds),
                changed: {
                    Task {
                        await mesh.publishCatalog()
                        control.heard(backends.servers.count + index)
                    }
                }, took: { [accounts] in accounts.note($0) }, log: { log.warnSeldom("endpoint \($0.prefix(60))", $0) })
            watch.start(on: workers[index % workers.count])
        }
        globus?.registerFunctions(
            for: backends.endpoints.flatMap(\.backends), needsStatus: backends.endpoints.contains { $0.status != nil },
            on: workers[0])
        globus?.followCommands(for: backends.endpoints.flatMap(\.backends))
    }

    /// Says what this node does for its models.
    func attend(to models: [LocalModel]) {
        let (mesh, worker, starts, startsForOthers) = (mesh, workers[0], starts, startsForOthers)
        for model in models {
            let (id, router, log) = (model.id, router, log)
            model.attend(
                changed: { Task { await mesh.publishCatalog() } }, spawn: { worker.spawn($0) }, tells: { log.info($0) },
                mayStart: { router.mayStart(id) }, others: startsForOthers, remembered: starts.memory(of: id),
                keeps: { starts.keep($0, of: id) })
        }
    }

    /// Begins to watch one server.
    ///
    /// - Parameter heard: called after the first look and after each that changed what the catalog says.
    func poll(
        _ server: InferenceServer, _ models: [LocalModel], on worker: Worker, heard: @escaping @Sendable () -> Void
    ) -> HealthPoller {
        let mesh = mesh
        let poller = HealthPoller(
            server: server, models: models, interval: nanoseconds(configuration.health.intervalSeconds),
            timeout: nanoseconds(configuration.health.timeoutSeconds)
        ) {
            Task {
                await mesh.publishCatalog()
                // Not before: whoever holds this node ready sends requests at once.
                heard()
            }
        }
        poller.start(on: worker)
        return poller
    }
}
