import Backends
import BackendsSettings
import Base
import CLinux
import ClientCommands
import CommandLine
import Configuration
import Findings
import Glibc
import Gossip
import LocalModels
import Membership
import NodeCore
import NodeFolder
import OperatingSystem
import Selection
import ServerProfiles
import Storage
import Transport
import Trust

/// `meshnode doctor`: diagnoses a node's problems and suggests fixes.
package enum DoctorCommand {
    private struct Report: Encodable {
        var ok: Bool
        var findings: [Finding]
    }

    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let path = invocation.text(.doctorConfig) ?? ""
        try StateLink.check(file: path)
        let written = try ConfigurationLoader.read(path)
        var follower = AddressFollower(stateDirectory: written.stateDirectory)
        let configuration = follower.apply(to: written)
        let asJSON = invocation.flag(.json)
        if invocation.flag(.firewall) {
            let request = FirewallRequest(configuration)
            let columns: Int? = invocation.flag(.wide) ? nil : min(Width.columns ?? .max, Width.prose)
            return Output.write(asJSON ? try encode(request) : request.text(columns: columns))
        }
        let palette = Palette.output
        var doctor = Doctor(configuration) { finding in
            if !asJSON, finding.site == nil { Output.write(finding.text(palette)) }
        }
        doctor.run(fipsIsRequired: configuration.fips == .required || FIPSRequirement.isRequiredByEnvironment)
        if invocation.flag(.submitJobs) { doctor.submitProbes() }
        if !asJSON { Output.write(bySite(doctor.findings, isBrief: Width.columns != nil).map { $0.text(palette) }.joined()) }
        let failed = doctor.findings.filter { $0.level == .fail }.count
        if asJSON { Output.write(try encode(Report(ok: failed == 0, findings: doctor.findings))) }
        guard failed == 0 else {
            throw CommandFailure(exitCode: 1, message: "\(failed) of \(doctor.findings.count) checks failed")
        }
    }

    /// Groups the findings about other sites by site, sites with problems first.
    ///
    /// - Parameter isBrief: whether healthy sites share one line.
    static func bySite(_ findings: [Finding], isBrief: Bool) -> [Finding] {
        let sites = Dictionary(grouping: findings.filter { $0.site != nil }) { $0.site ?? "" }.sorted { $0.key < $1.key }
        let healthy = sites.filter { $0.value.allSatisfy { $0.level == .ok } }
        let problems = sites.filter { $0.value.contains { $0.level != .ok } }.flatMap { site, found in
            isBrief
                ? [Finding(level: found.contains { $0.level == .fail } ? .fail : .warn, name: "site", what: "\(site):")]
                    + found : found
        }
        guard isBrief, !healthy.isEmpty else { return problems + healthy.flatMap(\.value) }
        return problems + [.ok("site", "nothing is wrong with \(healthy.map(\.key).listed)")]
    }
}

/// Checks everything that a node needs and reports the problems. Changes nothing, although it may briefly listen on the mesh port, if the node is
/// not running, so that a peer can dial back.
struct Doctor {
    let configuration: NodeConfiguration
    private let report: (Finding) -> Void
    private(set) var findings: [Finding] = []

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
        let trust = checkCertificates()
        add(checkAPICertificate())
        let worker: Worker
        do throws(TransportError) {
            worker = try Worker(index: 0)
        } catch { return add([.fail("limits", error.message)]) }
        worker.start()
        checkNames(worker)
        let isRunning = checkPorts(worker, trust)
        add(Self.proxies(configuration, environment: Environment.value))
        checkBackends(worker)
        if let trust {
            do throws(CommandFailure) {
                checkReachability(worker, trust, try MeshLinks(configuration, tls: trust.clientTLS), isRunning: isRunning)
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
        let summary = "\(path) has \(free >> 20) MiB left"
        if free < Finding.freeSpaceFailureBytes { return [.fail("state", summary, "free disk space there")] }
        if free < Finding.freeSpaceWarningBytes { return [.warn("state", summary, "free disk space there")] }
        return [.ok("state", "\(path) is writable, \(free >> 20) MiB free")]
    }

    /// Checks the open file limit. Each client may need an upstream connection besides its own; logs, databases and links need a few more.
    static func limits(_ configured: LimitConfiguration) -> [Finding] {
        let needed = UInt64(configured.connections) * 2 + 256
        // Raise the limit as the node would.
        Descriptors.raiseLimit()
        let limit = mesh_descriptor_limit()
        guard limit >= needed else {
            return [
                .warn(
                    "limits", "\(limit) open files are allowed, \(configured.connections) clients may need \(needed)",
                    "set LimitNOFILE=\(needed) in the service's unit, or lower limits.connections")
            ]
        }
        return [.ok("limits", "\(limit) open files are allowed")]
    }

    // MARK: Backend checks: whether each backend responds, accepts the key, and lists its models

    private static let probeTimeoutSeconds: UInt64 = 10

    mutating func checkBackends(_ worker: Worker) {
        let log = Logger(level: .error, json: false, source: "doctor")
        let backends: ModelBackends
        do throws(CommandFailure) {
            backends = try ModelBackends(configuration, site: nil, proxy: try configuration.proxy?.httpProxy(), log: log)
        } catch { return add([.fail("backend", error.message)]) }
        add(checkClientCertificates())
        let now = wallSeconds()
        for server in backends.servers {
            let models = backends.models.filter { $0.runs(on: server) && !$0.variant.isRetired(nowSeconds: now) }
            if models.isEmpty, !backends.followed.contains(where: { $0.server === server }) { continue }
            let expected = models.filter { !$0.variant.takesOnlyTasks }.map(\.upstreamModel)
            let takesOnlyTasks = expected.isEmpty && !models.isEmpty
            let probe = Blocking.run {
                await worker.run { context in
                    await server.probe(
                        for: expected, takesOnlyTasks: takesOnlyTasks, on: context,
                        timeout: Self.probeTimeoutSeconds * 1_000_000_000)
                }
            }
            if case .unreachable = probe, !models.isEmpty, models.allSatisfy({ configuration.startsByCommand($0.id) }) {
                add([.ok("backend", "\(models.map(\.id).listed) is stopped, and start.command starts it on demand")])
                continue
            }
            add(Self.evaluate(probe, server, expected: expected))
            if case .lists = probe { add(Self.exposure(of: server)) }
        }
        checkJobs()
        checkGlobus()
        if configuration.models.isEmpty {
            add([.ok("backend", "no models: this node only accepts requests and routes them to other sites")])
        }
    }

    /// Warns of a server on this machine that other machines can use without the node.
    private static func exposure(of server: InferenceServer) -> [Finding] {
        let host = server.upstream.target.host.lowercased()
        let port = Int(server.upstream.target.port)
        let open = PortOwners.addresses(of: port).map { ListenAddress(address: $0, port: port) }.filter { !$0.isLoopback }
        guard !server.hasKey, let first = open.first else { return [] }
        let ownNames = ["localhost"] + open.map(\.address) + MachineNames.all
        guard ListenAddress(address: host, port: port).isLoopback || ownNames.contains(host) else { return [] }
        let setting = server.knowledge.profile?.loopbackSetting.map { " (\($0))" } ?? ""
        return [
            .warn(
                "backend",
                "the server listens on \(first) without a key: the network can use it past all quotas, rules and blocks",
                "have it listen on loopback\(setting), unless a firewall closes that port")
        ]
    }

    static func evaluate(_ probe: ServerProbe, _ server: InferenceServer, expected: [String]) -> [Finding] {
        let name = "\(server.upstream.target)\(server.basePath)"
        switch probe {
        case .lists(let models?):
            let missing = expected.filter { !models.contains($0) }
            guard missing.isEmpty else {
                let listed = models.prefix(5).joined(separator: ", ")
                return [
                    .warn(
                        "backend",
                        "\(name) answers, but does not list \(missing.joined(separator: ", ")); it lists \(listed)",
                        "set upstreamModel of the model's backend to its name there")
                ]
            }
            let listed = expected.isEmpty ? counted(models.count, "model") : expected.joined(separator: ", ")
            return [.ok("backend", "\(name) answers\(server.hasKey ? ", accepts the key" : "") and lists \(listed)")]
        case .lists(nil): return [.ok("backend", "\(name) answers\(server.hasKey ? " and accepts the key" : "")")]
        case .refusesKey(let status):
            return [
                .fail(
                    "backend", "\(name) answers \(status)\(server.hasKey ? ": it refuses the key" : ": it requires a key")",
                    "check keyFile, keyEnvironment, tokenFile or tokenCommand of the model's backend")
            ]
        case .refusesCertificate(let refusal):
            let advice =
                refusal == .missing
                ? "set clientCertificate: { certificateFile, keyFile } in the model's backend"
                : "ask the server's operators for a new one, and write it to the files of backend.clientCertificate"
            return [.fail("backend", "\(name) \(refusal.description)", advice)]
        case .answers(let status):
            return [
                .fail(
                    "backend", "\(name) answers \(status) to \(server.paths.path("/v1/models"))",
                    "is its url the server's base URL with /v1? For a path without it, set exactURL: true")
            ]
        case .unreachable(let reason):
            return [
                .fail("backend", "\(name) is unreachable: \(reason)", "is the inference server running and listening there?")
            ]
        }
    }

    /// Checks only logins and the Globus client. Testing endpoints uses cluster nodes, so it is left to `meshnode globus check`.
    private mutating func checkGlobus() {
        _ = GlobusLoginCheck(configuration)?.run { add([$0.finding]) }
        guard let compute = configuration.globusCompute else { return }
        do throws(CommandFailure) {
            let check = try GlobusCheckCommand.makeCheck(configuration, compute, taskSeconds: 1)
            defer { check.site.stop() }
            do throws(CheckFailure) {
                let summary = try Blocking.run { () async throws(CheckFailure) in try await check.token() }
                add([.ok("globus", "\(summary); endpoints and functions: meshnode globus check")])
            } catch { add([.fail("globus", error.message, error.advice)]) }
        } catch { add([.fail("globus", error.message)]) }
    }
}
