import APITypes
import BackendsSettings
import Base
import CLinux
import ClientCommands
import CommandLine
import Configuration
import Glibc
import Gossip
import OperatingSystem
import Transport
import Trust

/// Runs a federation on this machine: starts the emulators and nodes as child processes, waits until they are ready, and stops them all on exit.
final class Supervisor {
    struct Options {
        var stateDirectory: String?
        var readyFile: String?
        var restarts = false
    }

    private enum Role {
        case node(FederationFiles.PlannedNode, configuration: String)
        /// A simulated server or the Globus emulation.
        case server(name: String, arguments: [String])
        /// An additional process supplied by the caller.
        case companion
    }

    private let topology: Topology
    private let options: Options
    private let directory: String
    private let ownsDirectory: Bool
    let files: FederationFiles
    /// Where the Globus emulation listens, once it does.
    private var globusURL: String?
    private var children: [pid_t: (child: ChildProcess, role: Role)] = [:]
    private var isStopping = false

    /// Number of nodes started at once. Each begins with a TLS handshake with every other node.
    private static let nodesPerStep = 5
    /// Seconds within which one more node must become ready.
    private static let readyTimeoutSeconds = 60

    init(_ topology: Topology, _ options: Options) throws(CommandFailure) {
        self.topology = topology
        self.options = options
        if let path = options.stateDirectory {
            directory = path.hasPrefix("/") ? path : JoinFolder.workingDirectory + "/" + path
            ownsDirectory = false
        } else {
            directory = try Self.temporaryDirectory()
            ownsDirectory = true
        }
        try StateDirectory.refuseShared(directory)
        files = try FederationFiles(topology, directory: directory)
    }

    private static func temporaryDirectory() throws(CommandFailure) -> String {
        let base = getenv("TMPDIR").map { String(cString: $0) } ?? "/tmp"
        var template = Array((base + "/meshnode-XXXXXX").utf8CString)
        guard mkdtemp(&template) != nil else {
            throw CommandFailure(
                exitCode: 1, message: "cannot create a temporary directory in \(base): \(String(cString: strerror(errno)))")
        }
        return String(decoding: template.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
    }

    /// Starts everything and waits until it is ready.
    func start() throws(CommandFailure) {
        do throws(CommandFailure) {
            if case let factor = files.gossipSlowdown, factor > 1 {
                logLine("\(files.nodes.count) nodes share this machine's cores, so they gossip \(factor) times more slowly")
            }
            if let globus = files.globus { globusURL = try startGlobus(globus) }
            for first in stride(from: 0, to: files.nodes.count, by: Self.nodesPerStep) {
                for node in files.nodes[..<first].suffix(Self.nodesPerStep) { try waitUntilReady(node, allStarted: false) }
                if first > 0 { logLine("\(first) of \(files.nodes.count) nodes running") }
                for node in files.nodes[first...].prefix(Self.nodesPerStep) { try startNode(node) }
            }
            for node in files.nodes { try waitUntilReady(node, allStarted: true) }
            try writeReadyFile()
        } catch {
            stop()
            throw error
        }
    }

    /// Supervises a process that the caller started.
    func adopt(_ child: ChildProcess) { children[child.pid] = (child, .companion) }

    // MARK: Children

    private func startNode(_ node: FederationFiles.PlannedNode) throws(CommandFailure) {
        guard let site = topology.sites.first(where: { $0.site == node.id.site }) else { return }
        var urls: [String: String] = [:]
        for model in site.models {
            switch model.backend {
            case .simulated(let server): urls[model.id] = try startServer(model, server, node)
            case .emulatedGlobus(let emulated):
                guard case .simulated(let server) = emulated.server else { continue }
                urls[model.id] = try startServer(model, server, node)
            case .external, .emulatedJobs: continue
            }
        }
        let configuration = try files.writeConfiguration(of: node, servers: urls, globusURL: globusURL)
        try start(.node(node, configuration: configuration))
    }

    /// Starts a simulated server, waits until it listens, and returns its URL.
    private func startServer(
        _ model: Topology.Model, _ server: SimulatedServerOptions, _ node: FederationFiles.PlannedNode
    ) throws(CommandFailure) -> String {
        let index = children.count
        let ready = node.directory + "/simulated-\(index).ready"
        unlink(ready)
        let arguments =
            [
                "emulate", "inference", "--port", "0", "--ready-file", ready, "--model", model.id, "--first-state",
                model.state.rawValue,
            ]
            + server.arguments
        return "http://\(try startServer("simulated server of \(model.id)", arguments, ready))/v1"
    }

    /// Starts the Globus emulation and returns its URL.
    private func startGlobus(_ globus: EmulatedGlobus) throws(CommandFailure) -> String {
        let file = directory + "/globus-emulation.json"
        try globus.write(file, clustersIn: directory)
        let ready = directory + "/globus-emulation.ready"
        unlink(ready)
        let arguments = ["emulate", "globus", "--port", "0", "--ready-file", ready, "--config", file]
        return "http://\(try startServer("Globus emulation", arguments, ready))"
    }

    /// Starts an emulator, waits until it listens, and returns its address.
    private func startServer(_ name: String, _ arguments: [String], _ ready: String) throws(CommandFailure) -> String {
        let pid = try start(.server(name: name, arguments: arguments))
        for _ in 0..<Self.readyTimeoutSeconds * 100 {
            if let text = try? SecretFile.read(ready) {
                let address = String(decoding: text, as: UTF8.self).split(separator: "\n").first.map(String.init) ?? ""
                // A restarted server must use the same port.
                if let port = address.split(separator: ":").last {
                    let fixed = zip([""] + arguments, arguments).map { $0 == "--port" ? String(port) : $1 }
                    children[pid]?.role = .server(name: name, arguments: fixed)
                }
                return address
            }
            try reap()
            _ = Signals.wait(milliseconds: 10)
            guard children[pid] != nil else { throw CommandFailure(exitCode: 1, message: "the \(name) exited immediately") }
        }
        throw CommandFailure(exitCode: 1, message: "the \(name) did not start in time")
    }

    @discardableResult
    private func start(_ role: Role) throws(CommandFailure) -> pid_t {
        let child: ChildProcess
        switch role {
        case .node(let node, let configuration):
            child = try ChildProcess.start(
                "node \(node.id)", ChildProcess.executablePath, ["serve", "--config", configuration],
                // The variables from which the topology's nodes read keys.
                passing: [FIPSRequirement.variable] + ProgramEnvironment.secretVariables,
                output: node.directory + "/node.log")
        case .server(let name, let arguments):
            child = try ChildProcess.start(
                name, ChildProcess.executablePath, arguments, passing: [FIPSRequirement.variable],
                output: directory + "/simulated.log")
        case .companion: return 0
        }
        children[child.pid] = (child, role)
        return child.pid
    }

    /// Reaps exited children.
    ///
    /// - Parameter exitIsError: true until the mesh is ready.
    private func reap(exitIsError: Bool = true) throws(CommandFailure) {
        while true {
            var status: Int32 = 0
            let pid = waitpid(-1, &status, WNOHANG)
            guard pid > 0 else { return }
            guard let (child, role) = children.removeValue(forKey: pid), !isStopping else { continue }
            let signal = mesh_wait_status_signal(status)
            let cause = signal != 0 ? "killed by signal \(signal)" : "ended with \(mesh_wait_status_exit(status))"
            if exitIsError {
                throw CommandFailure(
                    exitCode: 1, message: "\(child.name) \(cause) before the mesh was ready\(lastLogLine(role))")
            }
            logLine("\(child.name) (pid \(pid)) \(cause)")
            if case .companion = role { continue }
            if options.restarts {
                try start(role)
                logLine("\(child.name) started again")
            }
        }
    }

    /// The last line that a node logged.
    private func lastLogLine(_ role: Role) -> String {
        guard case .node(let node, _) = role, let file = fopen(node.directory + "/node.log", "r") else { return "" }
        defer { fclose(file) }
        fseek(file, -2000, SEEK_END)
        var bytes = [UInt8](repeating: 0, count: 4096)
        let count = fread(&bytes, 1, bytes.count, file)
        let line = String(decoding: bytes[..<count], as: UTF8.self).split(separator: "\n").last ?? ""
        return line.isEmpty ? "" : ": \(line)"
    }

    // MARK: Ready

    private func waitUntilReady(_ node: FederationFiles.PlannedNode, allStarted: Bool) throws(CommandFailure) {
        let deadline = mesh_monotonic_ns() + UInt64(Self.readyTimeoutSeconds) * 1_000_000_000
        let check = ReadyCheck(files: files)
        var missing = ""
        while mesh_monotonic_ns() < deadline {
            try reap()
            guard let found = check.missing(at: node, allStarted: allStarted) else { return }
            missing = found
            if let signal = Signals.wait(milliseconds: 50), signal == SIGINT || signal == SIGTERM {
                throw CommandFailure(exitCode: 1, message: "interrupted before the mesh was ready")
            }
        }
        throw CommandFailure(
            exitCode: 1, message: "the mesh was not ready after \(Self.readyTimeoutSeconds) s without progress: \(missing)")
    }

    /// The process of each node that runs.
    var pids: [NodeID: pid_t] {
        var found: [NodeID: pid_t] = [:]
        for (pid, entry) in children {
            if case .node(let node, _) = entry.role { found[node.id] = pid }
        }
        return found
    }

    private func writeReadyFile() throws(CommandFailure) {
        guard let path = options.readyFile else { return }
        do {
            // The file contains tokens, so only its owner may read it.
            try SecretFile.write(path, Array(files.readyText(pids: pids).utf8))
        } catch { throw CommandFailure(exitCode: 1, message: "cannot write the ready file: \(error)") }
    }

    // MARK: Running

    /// Supervises the children until a termination signal arrives, and then stops them.
    func runUntilSignal() throws(CommandFailure) {
        defer { stop() }
        while true {
            switch Signals.wait() {
            case SIGINT, SIGTERM, SIGHUP: return
            default: try reap(exitIsError: false)
            }
        }
    }

    /// Stops all children: gracefully first, then by force.
    func stop() {
        isStopping = true
        for pid in children.keys { kill(pid, SIGTERM) }
        let deadline = mesh_monotonic_ns() + 5_000_000_000
        while !children.isEmpty, mesh_monotonic_ns() < deadline {
            try? reap(exitIsError: false)
            if !children.isEmpty { _ = Signals.wait(milliseconds: 20) }
        }
        for pid in children.keys { kill(pid, SIGKILL) }
        for pid in children.keys {
            var status: Int32 = 0
            waitpid(pid, &status, 0)
        }
        children = [:]
        if ownsDirectory { removeTree(directory) }
    }

    private func logLine(_ text: String) {
        var line = "meshnode up: \(text)\n"
        line.withUTF8 { _ = write(2, $0.baseAddress, $0.count) }
    }
}

/// Checks whether a started federation is ready: every node reports ready, has every model of the topology in its catalog in the declared initial
/// state, and knows the relays of outbound-only sites.
struct ReadyCheck {
    let files: FederationFiles

    /// Timeout for one request, which is then retried: another program may hold the port, and the node may have exited because of that.
    private static let timeoutSeconds: Double = 2

    /// Returns the first unmet readiness condition at a node, or nil if it is ready.
    ///
    /// - Parameter isWhole: whether all nodes have been started. Until then, the node only has to report ready.
    func missing(at node: FederationFiles.PlannedNode, allStarted: Bool) -> String? {
        do throws(CommandFailure) {
            let client = try NodeClient(node: node.api, token: files.tokens.viewer, timeoutSeconds: Self.timeoutSeconds)
            let ready = try client.fetch("/readyz")
            guard ready.status == 200 else {
                return "node \(node.id) is not ready: \(String(decoding: ready.body, as: UTF8.self))"
            }
            guard allStarted else { return nil }
            let catalog = try client.fetch("/mesh/catalog")
            guard catalog.status == 200, let found = JSONCoding.decode(CatalogResponse.self, catalog.body)
            else { return "node \(node.id) returned no catalog" }
            if let missing = missing(in: found) { return "at node \(node.id): \(missing)" }
            return try missingRelay(client).map { "at node \(node.id): \($0)" }
        } catch { return "node \(node.id): \(error.message)" }
    }

    private func missingRelay(_ client: NodeClient) throws(CommandFailure) -> String? {
        let outboundSites = files.topology.sites.filter(\.outboundOnly)
        guard !outboundSites.isEmpty else { return nil }
        let response = try client.fetch("/mesh/topology")
        let found = JSONCoding.decode(TopologyResponse.self, response.body)
        for site in outboundSites {
            let knownNodes = found?.sites.first { $0.site == site.site }?.nodes ?? []
            for node in site.nodes {
                let via = knownNodes.first { $0.node == node.node }?.via ?? []
                for relay in files.topology.relays(of: site) where !via.contains("\(relay)") {
                    return "\(relay) is not relaying for \(site.site)/\(node.node) yet"
                }
            }
        }
        return nil
    }

    private func missing(in catalog: CatalogResponse) -> String? {
        for site in files.topology.sites {
            for node in site.nodes {
                for model in site.models where model.retirement?.at ?? .max > wallSeconds() {
                    let entry = catalog.models.first { $0.id == model.id }?.sites.first {
                        $0.site == site.site && $0.node == node.node
                    }
                    guard let entry else { return "\(model.id) of \(site.site)/\(node.node) is not in the catalog" }
                    // The server loads this model on the first request.
                    let isOnDemand = model.start == nil && entry.state == "stopped" && !entry.startsFor.isEmpty
                    if entry.state != model.state.rawValue, !isOnDemand, model.backend.kind != .job {
                        return "\(model.id) of \(site.site)/\(node.node) is \(entry.state), expected \(model.state.rawValue)"
                    }
                }
            }
        }
        return nil
    }
}
