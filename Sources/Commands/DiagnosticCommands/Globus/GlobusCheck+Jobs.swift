import API
import APITypes
import Backends
import BackendsSettings
import Base
import Configuration
import Globus
import NodeCore
import OperatingSystem
import Scaling
import Schedulers
import Transport

/// A node's own errors about jobs reach users. These are for the operator, so they quote Globus.
extension GlobusCheck: JobEndpointClient {
    func result(of order: String, source: String, at endpoint: JobEndpoint, seconds: Double) throws(LaunchError) -> WireValue
    {
        var settings = site.settings(endpoint: endpoint.id, style: .meshnode)
        settings.endpointConfig = endpoint.endpointConfig
        settings.userRuntime = endpoint.userRuntime
        do throws(CheckFailure) {
            let function = try requireRegistered(endpoint.function ?? site.store.identifier(of: .jobs(source: source)))
            return try Blocking.run { [settings] () async throws(CheckFailure) in
                try await result(arguments: "[\(order)]", function: function, settings).0
            }
        } catch { throw LaunchError(error.message, advice: error.advice) }
    }
}

/// Checks of a model with the style `job`. They block.
extension GlobusCheck {
    /// Lists the jobs, asks whether the scheduler would take one more, and compares its recipe with the models.
    func scheduler(of jobs: SubmittedJobs, _ launcher: any Launcher) throws(CheckFailure) -> String {
        let listing: JobListing
        do throws(LaunchError) { listing = try launcher.list(following: []) } catch {
            throw CheckFailure(
                error.message,
                advice: error.advice
                    ?? "the endpoint must run on a login node, with the template that globus setup --style job writes")
        }
        let answer: String?
        do throws(LaunchError) {
            answer = try launcher.dryRun(Submission(name: "", model: jobs.name, contact: "", recipe: JobRecipe()))
        } catch { throw CheckFailure(error.message, advice: error.advice ?? Self.recipeAdvice) }
        if let fault = listing.recipeFault(jobs.name, jobs.expectation, jobs.backend.recipeCopies) {
            throw CheckFailure(fault, advice: Self.recipeAdvice)
        }
        return "it lists \(counted(listing.reports.count, "job")) of nodes"
            + (answer.map { ", and would take this one: \($0)" } ?? "")
    }

    private static let recipeAdvice =
        "install or correct its recipe in the endpoint's folder MESHNODE_JOBS, usually ~/.meshnode/models on the login node"

    /// Runs a job that loads no model, and only tries to reach the mesh port.
    func probeJob(of model: String, _ backend: JobBackend, _ launcher: any Launcher) throws(CheckFailure) -> String {
        guard let mesh = backend.nodeAddress ?? site.configuration.fixedMeshAddress else {
            throw CheckFailure("the mesh port changes with each start", advice: "set listen.mesh to a fixed port")
        }
        let outcome: JobProbe.Outcome
        do throws(LaunchError) {
            outcome = try JobProbe.run(of: model, backend, mesh: mesh, launcher: launcher, timeoutSeconds: taskSeconds)
        } catch { throw CheckFailure(error.message, advice: error.advice ?? Self.recipeAdvice) }
        switch outcome {
        case .passed(let verdict): return "\(verdict); this site can use both styles"
        case .cancelled(let reason): throw CheckFailure(reason, advice: "globus check --timeout-seconds waits longer")
        case .tooFewGPUs(let reason): throw CheckFailure(reason, advice: Doctor.gpuCountAdvice)
        case .noLog(let ending): throw CheckFailure("its job \(ending), and wrote no log", advice: Doctor.noLogAdvice)
        case .failed(let verdict) where verdict.contains(mesh.host):
            throw CheckFailure(
                verdict,
                advice: "\(Doctor.meshPortAdvice); if compute nodes have no way to it, use globus setup --style task")
        case .failed(let verdict): throw CheckFailure(verdict, advice: Self.recipeAdvice)
        }
    }
}
