import Backends
import BackendsSettings
import Base
import Configuration
import Findings
import Glibc
import LocalModels
import OperatingSystem
import Scaling
import Schedulers
import Transport

extension NodeConfiguration {
    /// Where compute nodes reach the mesh port by default; nil if its port changes with each start.
    var fixedMeshAddress: HostAndPort? {
        let advertised = advertise.mesh.flatMap { HostAndPort(meshURL: $0) }
        let address = advertised ?? HostAndPort(host: listen.mesh.address, port: listen.mesh.port)
        return address.port == 0 ? nil : address
    }
}

extension SubmittedJobs {
    var launcher: (any Launcher)? {
        SchedulerAccess(backend, environment: commandEnvironment).launcher(client: nil)
    }
}

/// Checks of the models that run as jobs. Only `submitProbes` runs one.
extension Doctor {
    mutating func checkJobs() {
        let all = configuration.submittedJobs
        guard !all.isEmpty else { return }
        let service = ServiceSandbox.find()
        for jobs in all {
            add(Self.address(jobs.backend, of: jobs.name, configuration))
            // `submitProbes` tries the scheduler behind an endpoint.
            guard let launcher = jobs.launcher else { continue }
            let sandbox = service?.findings(jobs.backend, of: jobs.name) ?? []
            add([Self.submission(jobs.backend, of: jobs.name, launcher)] + sandbox)
        }
    }

    static let meshPortAdvice = "start the node, or set nodeAddress or proxy in the backend"
    static let gpuCountAdvice = "lower gpus, or make options and setup give the job that many on one host"
    static let noLogAdvice =
        "check that the home directory and any output file in options exist on compute nodes, "
        + "and that ~/.bash_profile does not exec another shell"
    private static let jobTimeoutSeconds = 600.0

    /// Runs a short job for each model, as far as it would go before it loads the model.
    mutating func submitProbes() {
        for jobs in configuration.submittedJobs {
            guard let launcher = jobs.launcher else { continue }
            let mesh = jobs.backend.nodeAddress ?? configuration.fixedMeshAddress
            add([Self.probe(jobs.backend, of: jobs.name, launcher, mesh: mesh)])
        }
        guard let compute = configuration.globusCompute, configuration.hasJobsAtEndpoints else { return }
        do throws(CommandFailure) {
            let check = try GlobusCheckCommand.makeCheck(configuration, compute, taskSeconds: Self.jobTimeoutSeconds)
            defer { check.site.stop() }
            _ = check.runJobSteps { add([$0.finding]) }
        } catch { add([.fail("globus", error.message)]) }
    }

    private static func probe(_ backend: JobBackend, of model: String, _ launcher: any Launcher, mesh: HostAndPort?)
        -> Finding
    {
        guard let mesh else {
            return .fail("job", "no job of \(model) can find a mesh port that changes", "set listen.mesh to a fixed port")
        }
        let outcome: JobProbe.Outcome
        do throws(LaunchError) {
            outcome = try JobProbe.run(of: model, backend, mesh: mesh, launcher: launcher, timeoutSeconds: jobTimeoutSeconds)
        } catch { return .fail("job", "\(model): \(error.message)", "correct backend.options") }
        switch outcome {
        case .passed(let verdict): return .ok("job", "\(model): \(verdict)")
        case .cancelled(let reason):
            return .fail("job", "\(model): \(reason)", "correct backend.options, or try again later")
        case .tooFewGPUs(let reason): return .fail("job", "\(model): \(reason)", gpuCountAdvice)
        case .noLog(let ending): return .fail("job", "\(model): its job \(ending), and wrote no log", noLogAdvice)
        case .failed(let verdict) where verdict.contains("fails gpuCheck"):
            return .fail("job", "\(model): \(verdict)", "correct gpuCheck, or report the GPU to the host's administrators")
        case .failed(let verdict):
            let advice = verdict.contains(mesh.host) ? meshPortAdvice : "correct backend.setup or backend.command"
            return .fail("job", "\(model): \(verdict)", advice)
        }
    }

    private static func submission(_ backend: JobBackend, of model: String, _ launcher: any Launcher) -> Finding {
        do throws(LaunchError) { _ = try launcher.list(following: []) } catch {
            return .fail(
                "scheduler", "the jobs of \(model) cannot be listed: \(error.message)",
                "run the node where the scheduler's commands work, or set backend.prefix to ssh and a login node")
        }
        do throws(LaunchError) {
            let submission = Submission(
                name: "meshnode-doctor", model: model, contact: "", recipe: backend.recipe)
            guard let answer = try launcher.dryRun(submission) else {
                return .ok("scheduler", "the scheduler of \(model) answers; it cannot try a job without running it")
            }
            return .ok("scheduler", "a job of \(model) would be accepted: \(answer)")
        } catch {
            return .fail(
                "scheduler", "a job of \(model) would be rejected: \(error.message)",
                "correct backend.options or backend.walltimeSeconds")
        }
    }

    private static func address(_ backend: JobBackend, of model: String, _ configuration: NodeConfiguration) -> [Finding] {
        let listening = configuration.listen.mesh
        let isOutOfReach = listening.isLoopback && backend.scheduler != .local || listening.port == 0
        guard backend.nodeAddress == nil, backend.proxy == nil, isOutOfReach else {
            return []
        }
        return [
            .warn(
                "scheduler", "the jobs of \(model) cannot rely on reaching the mesh port at \(listening)",
                "set listen.mesh to a fixed port and an address that compute nodes reach")
        ]
    }
}

/// How systemd confines the node's service. `doctor` itself runs outside of it, so its own tries show nothing of that.
struct ServiceSandbox {
    /// The unit's properties, as `systemctl show` names them.
    let properties: [String: String]

    /// The user's own unit if there is one, or else the system's.
    static func find() -> ServiceSandbox? {
        for scope in ["--user", "--system"] {
            let wanted = "--property=UnitFileState,ActiveState,User,NoNewPrivileges,PrivateUsers,PrivateDevices,ProtectHome"
            guard
                let output = try? ProgramRun.run(["systemctl", scope, "show", wanted, "meshnode.service"], limits: .init()),
                output.status == 0, case let sandbox = ServiceSandbox(String(decoding: output.text, as: UTF8.self)),
                sandbox.properties["UnitFileState"] == "enabled" || sandbox.properties["ActiveState"] == "active"
            else { continue }
            return sandbox
        }
        return nil
    }

    init(_ shown: String) {
        let pairs = shown.split(separator: "\n").map { $0.split(separator: "=", maxSplits: 1).map(String.init) }
        properties = Dictionary(pairs.filter { $0.count == 2 }.map { ($0[0], $0[1]) }) { first, _ in first }
    }

    /// - Parameter home: returns a user's home directory.
    func findings(
        _ backend: JobBackend, of model: String,
        me: String = getpwuid(getuid()).map { String(cString: $0.pointee.pw_name) } ?? "",
        home: (String) -> String? = { getpwnam($0).map { String(cString: $0.pointee.pw_dir) } }
    ) -> [Finding] {
        var findings: [Finding] = []
        let program = backend.prefix.first?.split(separator: "/").last
        let user = properties["User"] ?? me
        // PBS authenticates with pbs_iff, which is setuid.
        let needsPrivileges = program == "sudo" || backend.scheduler == .pbs && program != "ssh"
        if needsPrivileges, let setting = ["NoNewPrivileges", "PrivateUsers"].first(where: { properties[$0] == "yes" }) {
            findings.append(
                .fail(
                    "sandbox",
                    "meshnode.service has \(setting)=yes, under which \(program == "sudo" ? "sudo" : "qsub") fails for \(model)",
                    "use the unit that federation join --systemd writes here, or set backend.prefix to ssh and a login node")
            )
        }
        if program == "ssh", ["yes", "tmpfs"].contains(properties["ProtectHome"]), let folder = home(user),
            folder.hasPrefix("/home/") || folder == "/root"
        {
            findings.append(
                .fail(
                    "sandbox", "meshnode.service has ProtectHome, which hides \(folder)/.ssh from the prefix of \(model)",
                    "run systemctl edit meshnode, and set ProtectHome=read-only"))
        }
        if backend.scheduler == .local, properties["PrivateDevices"] == "yes" {
            findings.append(
                .fail(
                    "sandbox", "meshnode.service has PrivateDevices=yes, which hides this machine's GPUs from \(model)",
                    "run the node in a unit without a sandbox (see \(ManualPage.sharedJobs))"))
        }
        if user != me {
            findings.append(
                .warn(
                    "sandbox", "meshnode.service submits the jobs of \(model) as \(user), and this check ran as \(me)",
                    "run doctor as \(user), who needs an account at the scheduler or the prefix's key"))
        }
        return findings
    }
}
