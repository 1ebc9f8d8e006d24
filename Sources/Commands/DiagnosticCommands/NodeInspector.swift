import Backends
import BackendsSettings
import ClientCommands
import CommandLine
import Configuration
import NodeFolder
import OperatingSystem
import Scaling
import ServerProfiles
import Transport

/// Checks a configuration with the parts that a node would build from it.
package struct NodeInspector: NodeChecks {
    private static let listTimeoutNanoseconds: UInt64 = 3_000_000_000

    package init() {}

    package func problems(of configuration: NodeConfiguration) -> [String] { Preflight.problems(of: configuration) }

    package func askForLists(_ configuration: NodeConfiguration) -> [String: [ListedModel]] {
        let log = Logger(level: .error, json: false, source: "add")
        guard let backends = try? ModelBackends(configuration, site: nil, proxy: configuration.proxy?.httpProxy(), log: log),
            let worker = try? Worker(index: 0)
        else { return [:] }
        worker.start()
        defer { worker.stop() }
        var lists: [String: [ListedModel]] = [:]
        for (url, server) in backends.followed {
            let probe = Blocking.run {
                await worker.run {
                    await server.probe(for: [], takesOnlyTasks: false, on: $0, timeout: Self.listTimeoutNanoseconds)
                }
            }
            if case .lists(let names?) = probe { lists[url] = names.map { ListedModel(id: $0) } }
        }
        return lists
    }

    package func launcher(of jobs: SubmittedJobs) -> (any Launcher)? { jobs.launcher }

    package func runTestJobs(of configuration: NodeConfiguration) {
        var doctor = Doctor(configuration) { Output.write($0.text(.output)) }
        doctor.submitProbes()
    }
}
