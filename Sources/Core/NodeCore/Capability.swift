import API
import Configuration
import Membership
import OperatingSystem
import Routing
import Storage
import Transport

/// A feature of the node, such as batches or quotas. Each is a module that imports no other capability.
///
/// The node calls `register` and `start`, and then opens its ports; at the end `beginShutdown`, and `stop` once all are idle. All of them are
/// called on the main thread, in the order of the node's list.
package protocol Capability: Sendable {
    var node: NodeContext { get }

    /// Adds the capability's routes, metrics and stored data.
    func register(in registry: inout Registry)
    /// Starts background work and returns immediately.
    func start()
    /// Does the part of a reload that can fail, and returns the part that cannot. Nothing is applied unless all capabilities succeed.
    func prepareReload(_ next: NodeConfiguration) throws(CommandFailure) -> () -> Void
    /// Applies what has changed in the background, such as a server's model list. Called after `Signals.requestRefresh`, and never during a
    /// reload.
    func refresh()
    /// Where the active configuration does not fit the node's stored data. Reported at the start and after a reload.
    var warnings: [String] { get }
    /// Stops accepting new work.
    func beginShutdown()
    /// Whether the node can exit without cutting off work of this capability.
    var isIdle: Bool { get }
    /// Persists the state that the next start needs.
    func stop()
}

extension Capability {
    package func start() {}
    package func prepareReload(_ next: NodeConfiguration) throws(CommandFailure) -> () -> Void { {} }
    package func refresh() {}
    package var warnings: [String] { [] }
    package func beginShutdown() {}
    package var isIdle: Bool { true }
    package func stop() {}

    package var configuration: NodeConfiguration { node.environment.configuration }
    package var workers: [Worker] { node.environment.workers }
    package var audit: AuditLog { node.environment.audit }
    package var log: Logger { node.environment.log }
    package var api: NodeAPI { node.api }
    package var meshState: MeshState { node.meshState }
    package var mesh: MeshShell { node.mesh }
}

/// The core of a running node, on which all capabilities build.
package final class NodeContext: Sendable {
    package let environment: NodeEnvironment
    package let api: NodeAPI
    package let meshState: MeshState
    package let demand: DemandTracker
    package let mesh: MeshShell
    package let trust: MeshTrust
    package let links: MeshLinks

    package init(environment: NodeEnvironment, api: NodeAPI, mesh: MeshShell, trust: MeshTrust, links: MeshLinks) {
        self.environment = environment
        self.api = api
        meshState = api.meshState
        demand = mesh.demand
        self.mesh = mesh
        self.trust = trust
        self.links = links
    }
}
