import Configuration
import NodeCore
import Planning
import Routing

/// Where a scheduler's commands run. It is all that has to be known to find and cancel jobs, also those of a model that was removed.
package struct SchedulerAccess: Codable, Hashable, Sendable {
    enum Kind: String, Codable, CaseIterable { case slurm, pbs, globusCompute, none }

    var scheduler: Kind
    var prefix: [String]
    /// Variables that the commands get although they hold secrets.
    var environment: [String]
    var endpoint: JobEndpoint?

    package init(_ backend: JobBackend, _ start: StartSettings) {
        scheduler = backend.endpoint == nil ? Kind(rawValue: backend.scheduler.rawValue) ?? .none : .globusCompute
        (prefix, environment, endpoint) = (backend.prefix, start.commandEnvironment, backend.endpoint)
    }

    /// - Returns: nil if servers are attached by hand only, or there is no client for the endpoint.
    package func launcher(client: (any JobEndpointClient)?) -> (any Launcher)? {
        switch scheduler {
        case .slurm: return SlurmLauncher(shell: LoginShell(prefix: prefix, environment: environment))
        case .pbs: return PBSLauncher(shell: LoginShell(prefix: prefix, environment: environment, setup: PBSLauncher.setup))
        case .globusCompute: return endpoint.flatMap { endpoint in client.map { GlobusLauncher(endpoint, client: $0) } }
        case .none: return nil
        }
    }
}
