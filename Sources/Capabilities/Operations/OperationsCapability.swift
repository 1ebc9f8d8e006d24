import API
import Configuration
import Membership
import NodeCore

/// Monitoring and control for operators: views of the mesh, health, events, metrics, the console, draining and purging.
package struct OperationsCapability: Capability {
    package let node: NodeContext
    let state: StateMetrics
    let healthExchange: HealthExchange
    let historyFile: HistoryFile
    let process = ProcessMetrics()
    let scrapedFindings = ScrapedFindings()

    package init(_ node: NodeContext) {
        let directory = node.environment.configuration.stateDirectory
        self.node = node
        state = StateMetrics(directory: directory, api: node.api)
        healthExchange = HealthExchange(
            mesh: node.mesh, meshState: node.meshState, state: state, api: node.api, clocks: node.trust.clocks)
        historyFile = HistoryFile(stateDirectory: directory, log: node.environment.log)
    }

    package func register(in registry: inout Registry) {
        registerTopology(in: &registry)
        registerCatalog(in: &registry)
        registerExplanation(in: &registry)
        registerHealth(in: &registry)
        registerEvents(in: &registry)
        registerMetrics(in: &registry)
        registerConsole(in: &registry)
        registerNodeRoutes(in: &registry)
        registerMaintenance(in: &registry)
        registry.peerRoutes.append(healthExchange.route)
    }

    package func start() {
        restoreMaintenance()
        startEventFeed()
        historyFile.start()
    }

    package func stop() { historyFile.save() }
}
