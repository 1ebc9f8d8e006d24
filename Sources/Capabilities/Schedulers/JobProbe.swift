import Base
import Configuration
import Glibc
import LocalModels
import Scaling
import Transport
import Trust

/// Runs a real job without a token. It runs `setup`, looks for the server's program, and tries to reach the mesh port. It loads no model.
package enum JobProbe {
    package enum Outcome: Equatable {
        case passed(String)
        case failed(String)
        /// The first host of a shared job has fewer GPUs than declared.
        case tooFewGPUs(String)
        /// The job's script has not begun, or has nowhere to write.
        case noLog(ending: String)
        /// The job has not ended in time, or never would, and is cancelled.
        case cancelled(String)
    }

    private static let walltimeSeconds = 300
    /// At a Globus Compute endpoint, the running node shares the client's rate limit.
    private static let pollSeconds: UInt32 = 3

    /// Blocks until the job has ended.
    ///
    /// - Parameter mesh: the address of the mesh port, unless the backend names another.
    package static func run(
        of model: String, _ backend: JobBackend, mesh: HostAndPort, launcher: any Launcher, timeoutSeconds: Double
    ) throws(LaunchError) -> Outcome {
        var recipe = backend.recipe
        recipe.walltimeSeconds = min(recipe.walltimeSeconds, walltimeSeconds)
        let name = "meshnode-check-\(Digest.hex(Random.bytes(6)))"
        let contact = NodeContact(address: mesh, uri: "", issuer: "").json(token: "", backend)
        let id = try launcher.submit(Submission(name: name, model: model, contact: contact, recipe: recipe))

        let deadline = JobClock.now + timeoutSeconds
        var ending = JobReport.Ending.unknown
        while let report = try launcher.list(following: [id]).reports.first(where: { $0.id == id }) {
            if case .ended(let found) = report.state {
                ending = found
                break
            }
            if let reason = reasonToCancel(report, isLate: JobClock.now >= deadline, timeoutSeconds: timeoutSeconds) {
                try launcher.cancel(id: id)
                return .cancelled(reason)
            }
            sleep(pollSeconds)
        }
        guard let line = (try? launcher.log(ofJobNamed: name))?.split(whereSeparator: \.isNewline).last else {
            return .noLog(ending: ending.text)
        }
        let verdict = printable(line.utf8, limit: 400).replacing("meshnode: ", with: "")
        guard verdict.hasPrefix("probe passed") else { return .failed(verdict) }
        let found = verdict.firstRange(of: "; GPUs: ").flatMap { Int(verdict[$0.upperBound...]) }
        guard let found, let declared = recipe.gpus, found < declared else { return .passed(verdict) }
        return .tooFewGPUs("its job's first host has \(found) of the \(declared) GPUs that gpus declares")
    }

    private static func reasonToCancel(_ report: JobReport, isLate: Bool, timeoutSeconds: Double) -> String? {
        let words = report.reason.map { " (\($0))" } ?? ""
        if case .queued(let cause, _) = report.state, [.held, .launchFailed, .unrunnable].contains(cause) {
            return "its job would never start\(words), and is cancelled"
        }
        return isLate ? "its job did not end within \(Int(timeoutSeconds)) s\(words), and is cancelled" : nil
    }
}
