import LocalModels
import OperatingSystem
import Scaling
import ServerProfiles
import Transport

/// The launchers of a model with a single server. They decide nothing.
extension ServerDriver {
    func launch(_ job: Job, of model: LocalModel) {
        let failed: @Sendable (String) -> Void = { reason in
            server.apply { $0.onLaunchFailed(job.name, reason: reason, now: $1) }
            carryOutPlan(for: model)
        }
        switch server.launcher {
        case .load: load(job, of: model, failed)
        case .warmUp: warmUp(model, failed)
        case .command(let command):
            let cleanup = server.takeCleanup()
            let secrets = server.settings.commandEnvironment
            Task.detached {
                if let cleanup {
                    log.info("\(model.id): running stop first, because its last job may still exist")
                    // With no job left, such a command often fails.
                    if let reason = await Self.run(cleanup, passing: secrets) { log.info("\(model.id): \(reason)") }
                }
                if let reason = await Self.run(command, passing: secrets) { failed(reason) }
            }
        }
    }

    /// Closes the gate and advertises the model as stopped before it runs `stop`, so that no request is in flight when the server goes down.
    func stop(_ job: Job, of model: LocalModel) {
        guard let command = server.settings.stop, model.gate.closeIfIdle() else {
            return server.apply { $0.onStopFailed(nil, now: $1) }
        }
        log.info("\(model.id) is released: \(job.release?.reason ?? "")")
        model.startStateDidChange()
        Task.detached {
            let failure = await Self.run(command, passing: server.settings.commandEnvironment)
            server.apply { planner, now in
                if let failure { return planner.onStopFailed(failure, now: now) }
                planner.onCancelled(job.name, now: now)
                return []
            }
            carryOutPlan(for: model)
        }
    }

    /// How often a removed model is checked for its last request, in seconds.
    private static let drainCheckSeconds = 1

    /// The configuration no longer has the model. A server that this node has started by a command is stopped after its last request.
    func stopAfterRemoval(of model: LocalModel) {
        guard case .command = server.launcher, server.hasStartedServer else { return }
        store.save(StartRecord(), of: model.id)
        guard let command = server.settings.stop else {
            return log.info("\(model.id) is removed, and its server goes on: it has no start.stop, so stop it yourself")
        }
        Task.detached {
            while model.gate.isBusy { try? await Task.sleep(for: .seconds(Self.drainCheckSeconds)) }
            let failure = await Self.run(command, passing: server.settings.commandEnvironment)
            log.info(
                "\(model.id) is removed, and \(failure.map { "could not be stopped: \($0)" } ?? "its server is stopped")")
        }
    }

    /// Time limit of a start or stop command, in seconds: enough to submit a job, not to wait for it.
    private static let commandSeconds = 60.0

    /// - Parameter passing: Environment variables to pass on even though they contain secrets.
    /// - Returns: nil on success, otherwise the reason for the failure.
    static func run(_ command: [String], passing: [String]) async -> String? {
        await onThread { () -> String? in
            let program = command.first ?? ""
            do throws(ProgramRun.Failure) {
                let limits = ProgramRun.Limits(seconds: commandSeconds, discardsOutput: true)
                let output = try ProgramRun.run(command, passing: passing, limits: limits)
                if output.status == 0 { return nil }
                let errorOutput = String(decoding: output.errors.prefix(300), as: UTF8.self)
                return "\(program) ended with \(output.ending)\(errorOutput.isEmpty ? "" : ": \(errorOutput)")"
            } catch { return error.description }
        } ?? .some(TokenFailure.noThread.description)
    }

    private static let warmUpTimeoutNanoseconds: UInt64 = 3_600_000_000_000

    private func warmUp(_ model: LocalModel, _ failed: @escaping @Sendable (String) -> Void) {
        switch model.backend {
        case .pool: return
        case .tasks(let tasks): tasks.warmUp(onFailure: failed)
        case .server(let server):
            let request = model.warmUpRequest
            let path = (server.gateway?.basePath ?? "") + request.path.description
            worker.spawn { context in
                let connection = ServerConnection(to: server, on: context, timeout: Self.warmUpTimeoutNanoseconds)
                do throws(TransportError) {
                    let response = try await connection.send(ServerRequest(path, body: Array(request.body.utf8)))
                    if response.status == 401 || response.status == 403 { failed("its server answered \(response.status)") }
                } catch {
                    // A timeout is expected while the model loads; polls of the server show when it is running.
                    if error.isRefusal { failed(error.message) }
                }
            }
        }
    }

    private func load(_ job: Job, of model: LocalModel, _ failed: @escaping @Sendable (String) -> Void) {
        guard case .server(let target) = model.backend else { return }
        let name = target.turns.name(of: model)
        worker.spawn { context in
            let loader = ModelLoader(model: model, server: target, name: name, context: context)
            guard await loader.awaitTurn(whileWaiting: { server.didDelayLaunch(of: job) }) else {
                // It is no failure, so the next request may try at once.
                server.apply { $0.onServerState(.startEnded, now: $1) }
                return carryOutPlan(for: model)
            }
            do throws(LaunchError) {
                model.didLoad(try await loader.load())
                carryOutPlan(for: model)
            } catch {
                failed(error.message)
            }
            // The poll shows which models have had to go.
            _ = target.checks.request()
        }
    }
}
