import Base
import Dialects
import Gossip
import Planning
import Transport

/// The launchers of a model with a single server. They decide nothing.
extension LocalModel {
    func launch(_ job: Job, of server: SingleServer) {
        let failed: @Sendable (String) -> Void = { reason in
            server.apply { $0.onLaunchFailed(job.name, reason: reason, now: $1) }
            self.carryOutPlan()
        }
        switch server.launcher {
        case .load: load(job, of: server, failed)
        case .warmUp: warmUp(failed)
        case .command(let command):
            let cleanup = server.takeCleanup()
            let secrets = server.settings.commandEnvironment
            Task.detached {
                if let cleanup {
                    self.hooks?.log("\(self.id): running stop first, because its last job may still exist")
                    // With no job left, such a command often fails.
                    if let reason = await Self.run(cleanup, passing: secrets) { self.hooks?.log("\(self.id): \(reason)") }
                }
                if let reason = await Self.run(command, passing: secrets) { failed(reason) }
            }
        }
    }

    /// Closes the gate and advertises the model as stopped before it runs `stop`, so that no request is in flight when the server goes down.
    func stop(_ job: Job, of server: SingleServer) {
        guard let command = server.settings.stop, gate.closeIfIdle() else {
            return server.apply { $0.onStopFailed(nil, now: $1) }
        }
        hooks?.log("\(id) is released: \(job.release?.reason ?? "")")
        startStateDidChange()
        Task.detached {
            let failure = await Self.run(command, passing: server.settings.commandEnvironment)
            server.apply { planner, now in
                if let failure { return planner.onStopFailed(failure, now: now) }
                planner.onCancelled(job.name, now: now)
                return []
            }
            self.carryOutPlan()
        }
    }

    /// How often a removed model is checked for its last request, in seconds.
    private static let drainCheckSeconds = 1

    /// The configuration no longer has the model. A server that this node has started by a command is stopped after its last request.
    package func stopAfterRemoval() {
        guard let server = singleServer, case .command = server.launcher, server.hasStartedServer, let hooks else { return }
        hooks.saveStartState(StartRecord())
        guard let command = server.settings.stop else {
            return hooks.log("\(id) is removed, and its server goes on: it has no start.stop, so stop it yourself")
        }
        Task.detached {
            while self.gate.isBusy { try? await Task.sleep(for: .seconds(Self.drainCheckSeconds)) }
            let failure = await Self.run(command, passing: server.settings.commandEnvironment)
            hooks.log(
                "\(self.id) is removed, and \(failure.map { "could not be stopped: \($0)" } ?? "its server is stopped")")
        }
    }

    /// Time limit of a start or stop command, in seconds: enough to submit a job, not to wait for it.
    private static let commandSeconds = 60.0

    /// - Parameter passing: Environment variables to pass on even though they contain secrets.
    /// - Returns: nil on success, otherwise the reason for the failure.
    static func run(_ command: [String], passing: [String]) async -> String? {
        await onThread { () -> String? in
            let program = command.first ?? ""
            do throws(TokenFailure) {
                let limits = ProgramRun.Limits(seconds: commandSeconds, discardsOutput: true)
                let output = try ProgramRun.run(command, passing: passing, limits: limits)
                if output.status == 0 { return nil }
                let errorOutput = String(decoding: output.errors.prefix(300), as: UTF8.self)
                return "\(program) ended with \(output.ending)\(errorOutput.isEmpty ? "" : ": \(errorOutput)")"
            } catch { return error.description }
        } ?? .some(TokenFailure.noThread.description)
    }

    package var warmUpRequest: WarmUpRequest {
        let variant = variant
        if variant.takesOnlyTasks, let endpoint = variant.endpoints?.names.first {
            return WarmUpRequest(model: upstreamModel, endpoint: endpoint)
        }
        let embedsOnly = variant.capabilities.value.map { $0.contains("embeddings") && !$0.contains("chat") } ?? false
        return WarmUpRequest(model: upstreamModel, embedsOnly: embedsOnly)
    }

    private func warmUp(_ failed: @escaping @Sendable (String) -> Void) {
        switch backend {
        case .pool: return
        case .tasks(let tasks): tasks.warmUp(onFailure: failed)
        case .server(let server):
            let request = warmUpRequest
            let target = server.basePath + request.path.description
            spawn { context in
                await server.credential?.prepare()
                var fields: [(StaticString, String)] = [("Content-Type", "application/json")]
                if let authorization = server.authorization { fields.append(("Authorization", authorization)) }
                do throws(TransportError) {
                    let response = try await context.pool.request(
                        server.upstream, method: "POST", target: target, fields: fields, body: Array(request.body.utf8),
                        limit: 1 << 20, deadline: context.loop.now &+ 3_600_000_000_000)
                    if response.status == 401 || response.status == 403 { failed("its server answered \(response.status)") }
                } catch {
                    // A timeout is expected while the model loads; polls of the server show when it is running.
                    if error.isRefusal { failed(error.message) }
                }
            }
        }
    }
}

/// The cheapest request that a model answers.
package struct WarmUpRequest: Sendable {
    package let path: StaticString
    package let body: String

    /// A task without arguments, which its server rejects at once.
    init(model: String, endpoint: String) {
        path = InferenceRoute.tasks.path
        body = #"{"model":\#(jsonQuoted(model)),"endpoint":\#(jsonQuoted(endpoint))}"#
    }

    package init(model: String, embedsOnly: Bool) {
        path = embedsOnly ? "/v1/embeddings" : "/v1/chat/completions"
        let input = embedsOnly ? #""input":".""# : #""max_tokens":1,"messages":[{"role":"user","content":"."}]"#
        body = #"{"model":"\#(jsonEscaped(model))",\#(input)}"#
    }
}
