import API
import Backends
import Base
import CLinux
import Client
import Configuration
import Glibc
import Gossip
import Host
import NodeCore
import Routing
import Storage
import Transport
import Trust

/// Checks everything that a node needs and reports the problems. Changes nothing, although it may briefly listen on the mesh port, if the node is
/// not running, so that a peer can dial back.
struct Doctor {
    let configuration: NodeConfiguration
    private let report: (Finding) -> Void
    private(set) var findings: [Finding] = []

    /// The result of the port checks.
    struct Ports {
        /// Whether the node is running: one of its ports responds with its identity.
        var isRunning = false
    }

    init(_ configuration: NodeConfiguration, report: @escaping (Finding) -> Void) {
        self.configuration = configuration
        self.report = report
    }

    /// - Parameter fipsIsRequired: whether the configuration or the environment requires FIPS.
    mutating func run(fipsIsRequired: Bool) {
        add(Self.openSSL(fipsIsRequired: fipsIsRequired))
        add(Self.clock())
        add(Self.state(configuration.stateDirectory))
        add(Self.limits(configuration.limits))
        let trust = certificates()
        add(apiCertificate())
        let worker: Worker
        do throws(TransportError) {
            worker = try Worker(index: 0)
        } catch { return add([.fail("limits", error.message)]) }
        worker.start()
        names(worker)
        let ports = ports(worker, trust)
        add(Self.proxies(configuration, of: Environment.value))
        backends(worker)
        if let trust {
            do throws(CommandFailure) {
                reachability(worker, trust, try MeshLinks(configuration, tls: trust.clientTLS), ports)
            } catch { add([.fail("proxy", error.message)]) }
        }
        worker.stop()
    }

    mutating func add(_ new: [Finding]) {
        for finding in new { report(finding) }
        findings += new
    }
}

/// System checks: OpenSSL, clock, state directory and resource limits.
extension Doctor {
    static func openSSL(fipsIsRequired: Bool) -> [Finding] {
        let library = Finding.ok("openssl", FIPS.library)
        guard fipsIsRequired else {
            return [library, .ok("fips", "off: cryptography comes from OpenSSL's default provider")]
        }
        do throws(TrustError) {
            let module = try FIPS.require()
            return [
                library, .ok("fips", "required: \(module.name) \(module.version); TLS by AES-GCM on P-256 and P-384 alone"),
            ]
        } catch {
            // The message has the form "problem; advice".
            let parts = error.message.split(separator: ";", maxSplits: 1)
            let advice = parts.count == 2 ? String(parts[1].drop { $0 == " " }) : nil
            return [library, .fail("fips", String(parts[0]), advice)]
        }
    }

    /// Estimated system clock error above which to warn, in seconds.
    private static let clockErrorSeconds = 1.0

    static func clock() -> [Finding] {
        var microseconds = 0
        let state = mesh_clock_is_synchronised(&microseconds)
        let now = Timestamp.text(seconds: Int64(wallSeconds()))
        if state < 0 { return [.warn("clock", "\(now); the kernel does not report whether it is synchronized")] }
        let error = Double(microseconds) / 1e6
        guard state == 1 else {
            return [
                .warn(
                    "clock", "\(now); not synchronized, according to the kernel",
                    "run an NTP client (chrony, systemd-timesyncd); in a container, run it on the host")
            ]
        }
        guard error <= clockErrorSeconds else {
            return [
                .warn(
                    "clock", "\(now); synchronized, but only to \(short(error)) s", "check the NTP client: chronyc tracking")
            ]
        }
        return [.ok("clock", "\(now); synchronized by NTP")]
    }

    static func state(_ path: String) -> [Finding] {
        if let shared = SharedFileSystem.under(path) {
            return [
                .fail(
                    "state", "\(path) is on \(shared.name), a shared file system, which corrupts databases",
                    "name a directory on a disk of this machine as stateDirectory, such as /var/lib/meshnode")
            ]
        }
        var status = stat()
        guard stat(path, &status) == 0 else {
            let parent = path.lastIndex(of: "/").map { String(path[..<$0]) } ?? "."
            guard errno == ENOENT, access(parent.isEmpty ? "/" : parent, W_OK) == 0 else {
                return [
                    .fail(
                        "state", "\(path) cannot be used: \(String(cString: strerror(errno)))",
                        "create it for the user that runs the node: install -d -m 700 \(path)")
                ]
            }
            return [.ok("state", "\(path) is created at the first start")]
        }
        guard status.st_mode & S_IFMT == S_IFDIR else {
            return [.fail("state", "\(path) is not a directory", "name another stateDirectory")]
        }
        guard status.st_mode & 0o022 == 0 else {
            return [.fail("state", "others may write to \(path)", "run: chmod go-w \(path)")]
        }
        guard access(path, R_OK | W_OK | X_OK) == 0 else {
            if errno == EROFS {
                return [
                    .fail(
                        "state", "\(path) is on a read-only file system", "mount it writable, or name another stateDirectory"
                    )
                ]
            }
            return [
                .fail("state", "\(path) is not writable for user \(geteuid())", "run: chown -R USER-OF-THE-NODE \(path)")
            ]
        }
        let free = mesh_free_bytes(path)
        let room = "\(path) has \(free >> 20) MiB left"
        if free < Finding.tooFewBytes { return [.fail("state", room, "free disk space there")] }
        if free < Finding.fewBytes { return [.warn("state", room, "free disk space there")] }
        return [.ok("state", "\(path) is writable, \(free >> 20) MiB free")]
    }

    /// Checks the open file limit. Each client may need an upstream connection besides its own; logs, databases and links need a few more.
    static func limits(_ configured: LimitConfiguration) -> [Finding] {
        let wanted = UInt64(configured.connections) * 2 + 256
        // Raise the limit as the node would.
        Descriptors.raiseLimit()
        let allowed = mesh_descriptor_limit()
        guard allowed >= wanted else {
            return [
                .warn(
                    "limits", "\(allowed) open files are allowed, \(configured.connections) clients may need \(wanted)",
                    "set LimitNOFILE=\(wanted) in the service's unit, or lower limits.connections")
            ]
        }
        return [.ok("limits", "\(allowed) open files are allowed")]
    }

    // Backend checks: whether each backend responds, accepts the key, and lists its models.

    private static let probeSeconds: UInt64 = 10

    mutating func backends(_ worker: Worker) {
        let log = Logger(level: .error, json: false, source: "doctor")
        let backends: ModelBackends
        do throws(CommandFailure) {
            backends = try ModelBackends(configuration, site: nil, proxy: try configuration.proxy?.httpProxy(), log: log)
        } catch { return add([.fail("backend", error.message)]) }
        let now = wallSeconds()
        for server in backends.servers {
            let models = backends.models.filter { $0.runs(on: server) && !$0.variant.isRetired(nowSeconds: now) }
            if models.isEmpty { continue }
            let probe = Blocking.run {
                await worker.run { context in
                    await server.probe(context.pool, deadline: mesh_monotonic_ns() &+ Self.probeSeconds * 1_000_000_000)
                }
            }
            add(Self.evaluate(probe, server, wanted: models.map(\.upstreamModel)))
        }
        globus(log)
        if configuration.models.isEmpty {
            add([.ok("backend", "no models: this node only accepts requests and routes them to other sites")])
        }
    }

    static func evaluate(_ probe: ServerProbe, _ server: InferenceServer, wanted: [String]) -> [Finding] {
        let name = "\(server.upstream.target)\(server.basePath)"
        switch probe {
        case .lists(let models?):
            let missing = wanted.filter { !models.contains($0) }
            guard missing.isEmpty else {
                let has = models.prefix(5).joined(separator: ", ")
                return [
                    .warn(
                        "backend", "\(name) answers, but does not list \(missing.joined(separator: ", ")); it lists \(has)",
                        "set upstreamModel of the model's backend to its name there")
                ]
            }
            return [
                .ok(
                    "backend",
                    "\(name) answers\(server.hasKey ? ", accepts the key" : "") and lists \(wanted.joined(separator: ", "))")
            ]
        case .lists(nil): return [.ok("backend", "\(name) answers\(server.hasKey ? " and accepts the key" : "")")]
        case .refusesKey(let status):
            return [
                .fail(
                    "backend", "\(name) answers \(status)\(server.hasKey ? ": it refuses the key" : ": it requires a key")",
                    "check keyFile, keyEnvironment, tokenFile or tokenCommand of the model's backend")
            ]
        case .answers(let status):
            return [
                .fail("backend", "\(name) answers \(status) to /v1/models", "is its url the server's base URL with /v1?")
            ]
        case .unreachable(let why):
            return [
                .fail("backend", "\(name) is unreachable: \(why)", "is the inference server running and listening there?")
            ]
        }
    }

    /// Checks only the Globus client. Testing endpoints uses cluster nodes, so it is left to `meshnode globus check`.
    private mutating func globus(_ log: Logger) {
        guard let compute = configuration.globusCompute else { return }
        do throws(CommandFailure) {
            let site = try GlobusSite(configuration, compute, apiURL: configuration.apiURL, log: log)
            defer { site.stop() }
            let check = GlobusCheck(site: site, compute: compute, models: [], taskSeconds: 1)
            do throws(CheckFailure) {
                let says = try Blocking.run { () async throws(CheckFailure) in try await check.token() }
                add([.ok("globus", "\(says); endpoints and functions: meshnode globus check")])
            } catch { add([.fail("globus", error.message, error.advice)]) }
        } catch { add([.fail("globus", error.message)]) }
    }
}
