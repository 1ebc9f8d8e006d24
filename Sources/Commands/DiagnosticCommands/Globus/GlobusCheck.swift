import Access
import Backends
import BackendsSettings
import Configuration
import Globus
import Logins
import OperatingSystem
import Schedulers
import Transport

/// Checks in turn everything that a request through Globus Compute needs: the client's token, each endpoint's state and allowed functions, a
/// no-op task, one token from each model through the callback, and the status and batch functions. For the style `job`: the scheduler, and a short job.
struct GlobusCheck: SteppedCheck {
    let site: GlobusSite
    let compute: GlobusComputeConfiguration
    let models: [Model]
    /// Timeout of one task. A site may first have to start a compute node for it.
    let taskSeconds: Double

    /// A model behind Globus Compute, as configured and as the node would run it.
    struct Model: Sendable {
        let model: ModelConfiguration
        let globus: GlobusComputeBackend
        let backend: GlobusBackend
        var name: String { globus.upstreamModel ?? model.id }
    }

    /// Runs all steps, skipping those that depend on a failed one.
    ///
    /// - Parameters:
    ///   - logins: nil if users do not log in with Globus.
    ///   - report: called with the result of each step.
    /// - Returns: whether all steps succeeded.
    func run(logins: GlobusLoginCheck?, _ report: (CheckStep) -> Void) -> Bool {
        guard step("token", "client \(compute.clientID)", report, { () async throws(CheckFailure) in try await token() })
        else { return false }
        var checked: Set<String> = []
        var failed: Set<String> = []
        if logins?.run(report) == false { failed.insert("logins") }
        for model in models {
            let endpoint = model.globus.endpoint
            func attempt(
                _ name: String, _ subject: String, _ body: @escaping @Sendable () async throws(CheckFailure) -> String
            ) {
                guard !failed.contains(endpoint) else { return }
                if !step(name, subject, report, body) { failed.insert(endpoint) }
            }
            if checked.insert(endpoint).inserted {
                let required = functions(at: endpoint)
                attempt("endpoint", endpoint) { () async throws(CheckFailure) in try await state(of: endpoint) }
                attempt("functions", endpoint) { () async throws(CheckFailure) in
                    try await checkAllowedFunctions(of: endpoint, required)
                }
            }
            // Each configuration of a templated endpoint is a process of its own.
            if model.globus.style == .meshnode, checked.insert("\(endpoint) \(model.globus.endpointConfig ?? "")").inserted {
                attempt("task", endpoint) { () async throws(CheckFailure) in try await probe(model) }
            }
            attempt("inference", model.model.id) { () async throws(CheckFailure) in try await infer(model) }
            if let request = site.status([(model.model.id, model.name, model.globus)]) {
                attempt("status", model.model.id) { () async throws(CheckFailure) in try await status(request, model) }
            }
            guard let batch = model.globus.batch else { continue }
            let batchEndpoint = batch.endpoint ?? endpoint
            guard checked.insert("batches \(batchEndpoint)").inserted else { continue }
            let function = batch.function ?? site.store.identifier(of: .batch)
            let succeeded = step("batches", batchEndpoint, report) { () async throws(CheckFailure) in
                let allowed = try await checkAllowedFunctions(of: batchEndpoint, function.map { [$0] } ?? [])
                guard batch.style == .meshnode else {
                    return "\(allowed); FIRST's function was not run: it would load the model"
                }
                return "\(allowed); \(try await runBatchFunction(function, at: batchEndpoint, batch, model))"
            }
            if !succeeded { failed.insert("batches \(batchEndpoint)") }
        }
        return runJobSteps(report) && failed.isEmpty
    }

    func runJobSteps(_ report: (CheckStep) -> Void) -> Bool {
        var isUsable: [JobEndpoint: Bool] = [:]
        var succeeded = true
        for jobs in site.configuration.submittedJobs {
            guard let endpoint = jobs.backend.endpoint else { continue }
            let function = endpoint.function ?? site.store.identifier(of: .jobs(source: GlobusLauncher.functionSource))
            isUsable[endpoint] =
                isUsable[endpoint]
                ?? (step("endpoint", endpoint.id, report) { () async throws(CheckFailure) in try await state(of: endpoint.id)
                }
                    && step("functions", endpoint.id, report) { () async throws(CheckFailure) in
                        try await checkAllowedFunctions(of: endpoint.id, [try requireRegistered(function)])
                    })
            let launcher = GlobusLauncher(endpoint, client: self)
            let works =
                isUsable[endpoint] == true
                && blockingStep("scheduler", jobs.name, report) { () throws(CheckFailure) in
                    try scheduler(of: jobs, launcher)
                }
                && blockingStep("job", jobs.name, report) { () throws(CheckFailure) in
                    try probeJob(of: jobs.name, jobs.backend, launcher)
                }
            succeeded = succeeded && works
        }
        return succeeded
    }

    /// The functions that the models of an endpoint need.
    private func functions(at endpoint: String) -> [String] {
        models.filter { $0.globus.endpoint == endpoint }.compactMap(\.backend.function).uniqued
    }
}

/// Checks against the Globus services.
extension GlobusCheck {
    /// The Globus identity that submits this node's tasks.
    private var identity: String { "\(compute.clientID)@clients.auth.globus.org" }

    func token() async throws(CheckFailure) -> String {
        do throws(ServiceError) {
            _ = try await site.token.token()
            return "Globus Auth knows this client and its secret; endpoints see the identity \(identity)"
        } catch {
            let auth = compute.services.services.auth
            let advice: String? =
                switch error.code {
                case .unauthorized, .badRequest, .configuration:
                    "check clientId and the secret of globusCompute: \(compute.secretLocation)"
                case .unreachable: "can this machine reach \(auth)? globusCompute.services.proxy sets a proxy"
                default: nil
                }
            throw CheckFailure(error.message, advice: advice)
        }
    }

    func state(of endpoint: String) async throws(CheckFailure) -> String {
        let status: EndpointStatus
        do throws(ComputeFailure) {
            status = try await site.service.status(of: endpoint, waitsWhenThrottled: ComputeService.commandWaits)
        } catch { throw failure(error, endpoint) }
        guard status.isOnline else {
            throw CheckFailure("it is offline", advice: "start it on its machine: globus-compute-endpoint start NAME")
        }
        var details = ["online"]
        if let managers = status.managers { details.append(managers == 1 ? "1 node" : "\(managers) nodes") }
        if let workers = status.totalWorkers {
            details.append("\(status.idleWorkers.map { "\($0) of " } ?? "")\(workers) workers idle")
        }
        if let waiting = status.pendingTasks, waiting > 0 { details.append("\(waiting) Globus tasks wait") }
        return details.joined(separator: ", ")
    }

    func checkAllowedFunctions(of endpoint: String, _ required: [String]) async throws(CheckFailure) -> String {
        let allowed: (restricted: Bool, functions: [String])
        do throws(ComputeFailure) {
            allowed = try await site.service.allowedFunctions(of: endpoint)
        } catch { throw failure(error, endpoint) }
        let suffix = required.isEmpty ? "" : "; ours: \(required.joined(separator: ", "))"
        guard allowed.restricted else { return "any function may run\(suffix)" }
        let missing = required.filter { !allowed.functions.contains($0.lowercased()) }
        guard missing.isEmpty else {
            throw CheckFailure(
                "its site does not allow \(missing.joined(separator: ", "))",
                advice: "ask the endpoint's owner to add these ids to allowed_functions of its configuration")
        }
        return "\(allowed.functions.count) functions may run\(suffix)"
    }

    /// Adds advice to a Globus Compute failure.
    func failure(_ failure: ComputeFailure, _ endpoint: String) -> CheckFailure {
        let advice: String? =
            switch failure.code {
            case .endpointNotFound: "check the endpoint's UUID in the configuration: \(endpoint)"
            case .functionNotFound: "register the function again: meshnode globus register --force --config FILE"
            case .functionForbidden:
                "another client has registered it; after a change of clientId, run: meshnode globus register --force --config FILE"
            case .functionNotPermitted: "ask the endpoint's owner to add the function's id to allowed_functions"
            case .forbidden, .endpointStartFailed:
                "the endpoint sees the identity \(identity): start it with this client's GLOBUS_COMPUTE_CLIENT_ID and GLOBUS_COMPUTE_CLIENT_SECRET, "
                    + "or have its owner map the identity; globus-compute-endpoint render-user-config checks its template, "
                    + "but fills in user_runtime by itself: if the template uses that, set userRuntime beside endpoint"
            case .unauthorized: "check clientId and the secret of globusCompute: \(compute.secretLocation)"
            case .unavailable: "can this machine reach \(compute.services.services.compute)?"
            case .rateLimited, .quotaExceeded:
                "the nodes of a site share their client's limit: divide requestsPerTenSeconds among them"
            default: nil
            }
        return CheckFailure(failure.description, advice: advice)
    }
}

extension GlobusComputeConfiguration {
    /// Describes where the client's secret is stored, for messages.
    var secretLocation: String { secretFile ?? secretEnvironment.map { "the variable \($0)" } ?? "nowhere" }
}
