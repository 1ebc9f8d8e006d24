import API
import APITypes
import Base
import Configuration
import Gossip
import Membership
import OperatingSystem
import Routing
import Transport

/// Keeps the node connected: to the nodes of its federation, to its relays, and to linked federations.
package struct MeshCapability: Capability {
    package let node: NodeContext
    private let revocations: LinkedRevocations

    package init(node: NodeContext) {
        self.node = node
        revocations = LinkedRevocations(
            gate: node.trust.gate, links: node.links, workers: node.environment.workers,
            stateDirectory: node.environment.configuration.stateDirectory, log: node.environment.log)
    }

    private var links: MeshLinks { node.links }

    package func register(in registry: inout Registry) {
        registry.metrics.append(addMetrics)
        registry.personalData.append(CachedBodies(cache: meshState.bodies))
        registry.peerRoutes.append(mesh.catalogRoute)
        registry.peerRoutes.append(revocations.route)
        registry.healthReports.append { health in
            let gaps = mesh.catalogGaps.withLock { $0 }
            if gaps.beyondRecord > 0 { health.modelsBeyondRecord = gaps.beyondRecord }
            health.addUnofferedModels(gaps.omitted, because: "the catalog is larger than \(WholeCatalog.maxBytes >> 20) MiB")
        }
    }

    private func addMetrics(to page: inout MetricsPage) async {
        await mesh.metrics.add(to: &page)
        links.metrics.add(to: &page)
        meshState.bodies.add(to: &page)
    }

    package func start() {
        FederationLinks(
            configuration.links, revocations: revocations, links: links, mesh: mesh, board: meshState.federationLinks,
            log: log,
            loop: workers[0].loop
        )
        .start()
        let bodies = meshState.bodies
        workers[0].spawn { context in
            let alarm = Alarm(loop: context.loop)
            while true {
                await alarm.sleep(nanoseconds: 5_000_000_000)
                bodies.removeExpired(now: context.loop.now)
            }
        }
    }

    /// Starts keeping links to other nodes warm and, if this node accepts no inbound connections, maintains reverse connections to its relays.
    package func maintainLinks(_ meshService: HTTPService) {
        let log = log
        let warmer = LinkWarmer(meshState: meshState, keepWarmPolicy: links.keepWarmPolicy, workerCount: workers.count) {
            log.debug($0)
        }
        for worker in workers { warmer.start(on: worker) }
        guard let outbound = configuration.outbound else { return }
        var settings = ReverseConnectionPool.Settings()
        settings.perRelay = outbound.parkedPerCarrier
        settings.keepAlive = links.keepAlive
        let mesh = mesh
        let reversePool = ReverseConnectionPool(
            me: meshState.me,
            relays: outbound.carriers.map { links.upstream(at: $0) },
            settings: settings, workers: workers, service: meshService,
            changed: { relays in
                log.info(
                    "inbound connections are relayed by \(relays.isEmpty ? "no carrier" : relays.map(\.description).joined(separator: ", "))"
                )
                await mesh.update { $0.via = relays }
            }, log: { log.warnThrottled("park \($0.prefix(120))", $0) })
        if outbound.carriers.count == 1 {
            log.warning(
                "only one carrier relays inbound connections: name a second in `carriers` for redundancy")
        }
        links.metrics.watch(reversePool)
        reversePool.start()
    }
}

private struct CachedBodies: PersonalStore {
    let cache: BodyCache

    var storeName: String { "cachedBodies" }

    func purge(user: String) async throws -> Int { cache.remove(user: user) }
}
