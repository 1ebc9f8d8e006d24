import Backends
import Base
import CLinux
import Client
import Configuration
import Glibc
import Host
import Jobs
import Planning
import Trust

/// Checks of a model with the style `job`. They block.
extension GlobusCheck {
    /// Where compute nodes reach the mesh port by default; nil if its port changes with each start.
    var meshAddress: HostAndPort? {
        let configuration = site.configuration
        let address =
            configuration.advertise.mesh.flatMap { HostAndPort(meshURL: $0) }
            ?? HostAndPort(host: configuration.listen.mesh.address, port: configuration.listen.mesh.port)
        return address.port == 0 ? nil : address
    }

    /// Lists the jobs, and asks whether the scheduler would take the model's.
    func scheduler(of model: String, _ launcher: any Launcher) throws(CheckFailure) -> String {
        let jobs: Int
        do throws(LaunchError) { jobs = try launcher.list().reports.count } catch {
            throw CheckFailure(
                error.message,
                advice: "the endpoint must run on a login node, with the template that globus setup --style job writes")
        }
        do throws(LaunchError) {
            let answer = try launcher.rehearse(Submission(name: "", model: model, contact: "", recipe: JobRecipe()))
            return "it lists \(counted(jobs, "job")) of nodes" + (answer.map { ", and would take this one: \($0)" } ?? "")
        } catch { throw CheckFailure(error.message, advice: Self.recipeAdvice) }
    }

    private static let recipeAdvice = "correct the model's file in the endpoint's folder MESHNODE_JOBS"

    /// Runs a job that loads no model, and only tries to reach the mesh port.
    func probeJob(of model: String, _ backend: JobBackend, _ launcher: any Launcher) throws(CheckFailure) -> String {
        guard let mesh = backend.nodeAddress ?? meshAddress else {
            throw CheckFailure("the mesh port changes with each start", advice: "set listen.mesh to a fixed port")
        }
        let submission = Submission.probe(
            named: "meshnode-check-\(Digest.hex(Random.bytes(6)))", of: model, backend, mesh: mesh)
        let log: String?
        do throws(LaunchError) { log = try run(submission, launcher) } catch {
            throw CheckFailure(error.message, advice: Self.recipeAdvice)
        }
        guard let log else {
            throw CheckFailure(
                "its job did not end within \(short(taskSeconds)) s, and is cancelled",
                advice: "--timeout-seconds waits longer")
        }
        let verdict = printable((log.split(whereSeparator: \.isNewline).last ?? "its job wrote no log").utf8, limit: 400)
            .replacing("meshnode: ", with: "")
        if verdict.hasPrefix("probe passed") { return "\(verdict); this site can use both styles" }
        throw CheckFailure(
            verdict,
            advice: verdict.contains(mesh.host)
                ? "start the node, or set nodeAddress or proxy in the backend; if compute nodes have no way to it, use globus setup --style task"
                : Self.recipeAdvice)
    }

    /// - Returns: the job's log; nil if it has not ended in time.
    private func run(_ submission: Submission, _ launcher: any Launcher) throws(LaunchError) -> String? {
        let id = try launcher.submit(submission)
        let deadline = mesh_monotonic_ns() + nanoseconds(taskSeconds)
        while let report = try launcher.list().reports.first(where: { $0.id == id }) {
            if case .ended = report.state { break }
            guard mesh_monotonic_ns() < deadline else {
                try launcher.cancel(id: id)
                return nil
            }
            // The running node shares the client's rate limit.
            sleep(3)
        }
        return try launcher.log(ofJobNamed: submission.name)
    }
}
