import Base
import Configuration
import LocalModels
import Scaling

/// A model whose servers run as jobs, with its settings.
package struct JobModelEntry: Sendable {
    package let model: LocalModel
    package let pool: ServerPool
    package let backend: JobBackend
    package let servers: ServerCount
    package let start: StartSettings

    package init(model: LocalModel, pool: ServerPool, backend: JobBackend, servers: ServerCount, start: StartSettings) {
        (self.model, self.pool, self.backend, self.servers, self.start) = (model, pool, backend, servers, start)
    }
}

/// The owner of a node's models, as the capability that supplies their servers sees it.
package protocol ServerHost: Sendable {
    /// The models of the active configuration whose servers run as jobs.
    var jobModels: [JobModelEntry] { get }
    /// The shared jobs of the active configuration.
    var sharedJobs: [SharedJobSettings] { get }
    /// Nil if the node has no Globus Compute client.
    var endpointClient: (any JobEndpointClient)? { get }

    /// Polls a server of a model's pool.
    ///
    /// - Returns: a function that ends the polling.
    func watch(_ server: InferenceServer, of model: LocalModel) -> @Sendable () -> Void
}

/// Runs the tasks that submit and follow jobs at Globus Compute endpoints.
package protocol JobEndpointClient: Sendable {
    /// Runs one task, and blocks until its result is there.
    ///
    /// - Parameters:
    ///   - order: the function's argument, as JSON.
    ///   - source: the function, which is registered first if necessary.
    func result(of order: String, source: String, at endpoint: JobEndpoint, seconds: Double) throws(LaunchError) -> WireValue
}
