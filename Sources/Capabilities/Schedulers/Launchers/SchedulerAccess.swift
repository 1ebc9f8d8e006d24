import Configuration
import NodeCore
import Scaling

/// Where a scheduler's commands run. It is all that has to be known to find and cancel jobs, also those of a model that was removed.
package struct SchedulerAccess: Codable, Hashable, Sendable {
    enum Kind: String, Codable, CaseIterable { case slurm, pbs, globusCompute, none, local, shared }

    var scheduler: Kind
    var prefix: [String]
    /// Variables that the commands get although they hold secrets.
    var environment: [String]
    var endpoint: JobEndpoint?
    /// The shared job that takes the scheduler's part.
    var sharedJob: String?

    package init(_ backend: JobBackend, environment: [String]) {
        scheduler = Kind(rawValue: backend.scheduler.rawValue) ?? .none
        if backend.endpoint != nil { scheduler = .globusCompute }
        if backend.sharedJob != nil { scheduler = .shared }
        prefix = backend.prefix
        self.environment = environment
        endpoint = backend.endpoint
        sharedJob = backend.sharedJob
    }

    /// - Returns: nil if servers are attached by hand only or run in a shared job, or there is no client for the endpoint.
    package func launcher(client: (any JobEndpointClient)?) -> (any Launcher)? {
        switch scheduler {
        case .slurm: return SlurmLauncher(shell: LoginShell(prefix: prefix, environment: environment))
        case .pbs: return PBSLauncher(shell: LoginShell(prefix: prefix, environment: environment, setup: PBSLauncher.setup))
        case .globusCompute: return endpoint.flatMap { endpoint in client.map { GlobusLauncher(endpoint, client: $0) } }
        case .local: return LocalLauncher(shell: LoginShell(prefix: [], environment: environment))
        case .none, .shared: return nil
        }
    }
}
