import Base
import CLinux
import Dialects
import Gossip
import Planning
import Transport

extension LocalModel {
    /// Requests a start of the model, and begins one unless it is already in progress.
    ///
    /// - Parameters:
    ///   - site: The other site whose user is asking; nil for a user of this site.
    ///   - log: Receives messages for operators.
    func start(for site: String?, _ user: UserIdentity?, log: @escaping @Sendable (String) -> Void)
        -> Starter.StartResult
    {
        guard starter != nil || pool?.supplier != nil, !isAdapter else { return .refused("its node cannot start it") }
        if isRetired { return .refused("it is retired") }
        if variant.state == .running { return .inProgress(seconds: 0) }
        let others = site == nil ? nil : hooks?.others
        let admission = isStarting ? nil : others?.begin(id)
        if let others, admission == .tooMany {
            return .refused(
                "it is already starting \(others.limit) models for other sites, which is its limit"
            )
        }
        let result =
            starter?.requestStart(from: site, user, now: mesh_monotonic_ns(), wallSeconds: Router.nowSeconds)
            ?? requestServer(for: site, user)
        guard case .begin = result else {
            if case .refused = result, admission == .begun { others?.end(id) }
            return result
        }
        // Persist first, so that a crash does not cause a second start.
        persistStartState()
        log("\(id) is started for \(user?.username ?? "a user") of \(site ?? "this site")")
        startStateDidChange()
        runStart(log)
        return result
    }

    private var isStarting: Bool { starter?.isStarting ?? variant.state.isStartPending }

    /// Asks the pool's supplier for a first server.
    private func requestServer(for site: String?, _ user: UserIdentity?) -> Starter.StartResult {
        guard let pool, let supplier = pool.supplier else { return .refused("its node cannot start it") }
        if let site, let refusal = pool.refusal(of: user, from: site) { return .refused(refusal) }
        let wasStarting = isStarting
        defer { poolDidChange() }
        switch supplier.requestStart(by: site == nil ? .own : .guest) {
        case .starting(let seconds): return wasStarting ? .inProgress(seconds: seconds) : .begin(seconds: seconds)
        case .refused(let reason): return .refused(reason)
        }
    }

    /// Pins the model so that it keeps running regardless of demand, or unpins it. This persists across restarts.
    ///
    /// - Returns: false if this node cannot start the model.
    public func pin(_ isPinned: Bool) -> Bool {
        if let supplier = pool?.supplier, !isAdapter {
            supplier.pin(isPinned)
            poolDidChange()
            return true
        }
        guard let starter else { return false }
        starter.pin(isPinned)
        persistStartState()
        startStateDidChange()
        return true
    }

    /// Persists the start state that must survive a restart, if it has changed.
    func persistStartState() {
        guard let starter, let hooks else { return }
        hooks.saveStartState(starter.persistedState(now: mesh_monotonic_ns(), wallSeconds: Router.nowSeconds))
    }

    /// Executes a start that has been recorded as begun.
    func runStart(_ log: @escaping @Sendable (String) -> Void) {
        guard let starter else { return }
        let failed: @Sendable (String) -> Void = { reason in
            starter.failed(reason, now: mesh_monotonic_ns())
            log("\(self.id) could not be started: \(reason)")
            self.startStateDidChange()
        }
        if let command = starter.settings.command {
            let secrets = starter.settings.commandEnvironment
            let stop = starter.takeLeftover() ? starter.settings.stop : nil
            Task.detached {
                if let stop {
                    log("\(self.id): running stop first, because its last job may still exist")
                    // With no job left, such a command often fails.
                    if let reason = await Self.run(stop, passing: secrets) { log("\(self.id): \(reason)") }
                }
                if let reason = await Self.run(command, passing: secrets) { failed(reason) }
            }
        } else if starter === loader {
            load(failed)
        } else {
            warmUp(failed)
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

    /// Makes a llama.cpp router load the model by requesting its properties; the router responds once the model is running.
    private func load(_ failed: @escaping @Sendable (String) -> Void) {
        guard case .server(let server) = backend else { return }
        let target = "\(server.basePath)/props?model=\(percentEncoded(upstreamModel))"
        spawn { context in
            await server.credential?.prepare()
            var fields: [(StaticString, String)] = []
            if let authorization = server.authorization { fields.append(("Authorization", authorization)) }
            do throws(TransportError) {
                let response = try await context.pool.request(
                    server.upstream, target: target, fields: fields, limit: 4 << 20,
                    deadline: context.loop.now &+ 3_600_000_000_000)
                guard response.status == 200, let properties = ServerProperties(response.body) else {
                    let refusal = FirstError(
                        status: response.status, body: response.body, otherwise: "its server answered \(response.status)")
                    return failed(refusal.message)
                }
                self.didLoad(properties)
            } catch { failed(error.message) }
        }
    }

    /// Sends a one-token request. Behind Globus Compute or a FIRST gateway, this makes the scheduler allocate a node.
    private func warmUp(_ failed: @escaping @Sendable (String) -> Void) {
        switch backend {
        case .pool: return
        case .tasks(let tasks): tasks.warmUp(onFailure: failed)
        case .server(let server):
            let embedsOnly = variant.capabilities.value.map { $0.contains("embeddings") && !$0.contains("chat") } ?? false
            let request = WarmUpRequest(model: upstreamModel, embedsOnly: embedsOnly)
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
    let path: StaticString
    let body: String

    package init(model: String, embedsOnly: Bool) {
        path = embedsOnly ? "/v1/embeddings" : "/v1/chat/completions"
        let input = embedsOnly ? #""input":".""# : #""max_tokens":1,"messages":[{"role":"user","content":"."}]"#
        body = #"{"model":"\#(jsonEscaped(model))",\#(input)}"#
    }
}

extension LocalModel {
    /// Starts or stops the model as the site's policy requires; called after each poll.
    package func runMaintenance() {
        guard let hooks else { return }
        if !isStarting { hooks.others.end(id) }
        guard let starter, let raw = lastState else { return }
        persistStartState()
        let statistics = gate.snapshot.statistics
        let poll = Starter.Poll(
            raw: raw, state: variant.state, isBusy: gate.isBusy || serverIsBusy,
            entered: statistics.entered, mayStart: hooks.mayStart() && !isRetired)
        let log = hooks.log
        switch starter.maintenanceAction(after: poll, now: mesh_monotonic_ns()) {
        case .none: return
        case .timedOut(let reason): log("\(id) could not be started: \(reason)")
        case .start:
            log("\(id) is kept running but has stopped: starting it")
            startStateDidChange()
            persistStartState()
            runStart(log)
        case .release: release(starter, log)
        case .released(let startsAgain):
            gate.open()
            log("\(id) has stopped\(startsAgain ? ", and is restarting: it was requested in the meantime" : "")")
            startStateDidChange()
            if startsAgain { runStart(log) }
        case .stillRunning:
            gate.open()
            log("\(id) was stopped, and still runs \(Starter.stopTimeout / 1_000_000_000) s later: it stays in use")
            startStateDidChange()
        }
    }

    /// Stops an idle model: closes the gate, advertises the model as stopped, then stops it, so that no request is in flight when it goes down.
    private func release(_ starter: Starter, _ log: @escaping @Sendable (String) -> Void) {
        guard let command = starter.settings.stop else { return }
        guard gate.closeIfIdle() else { return starter.used(now: mesh_monotonic_ns()) }
        starter.beginStop(now: mesh_monotonic_ns())
        log("\(id) is released: no request for \(Int(starter.settings.idleSeconds ?? 0)) s")
        startStateDidChange()
        Task.detached {
            guard let reason = await Self.run(command, passing: starter.settings.commandEnvironment) else {
                return starter.stopEnded()
            }
            starter.stopFailed(now: mesh_monotonic_ns())
            self.gate.open()
            log("\(self.id) could not be stopped, and stays in use: \(reason)")
            self.startStateDidChange()
        }
    }
}

extension MeshPort {
    /// The path at which a peer requests a model start for one of its users.
    public static let startPath: StaticString = "/meshnode/v1/start"

    func start(_ exchange: HTTPExchange, _ peer: NodeID) async {
        guard let name = exchange.text(named: "meshnode-model"), let model = models.current[name],
            model.variant.policy != "local"
        else {
            return await refuse(exchange, nil, "no_such_model")
        }
        guard case .admitted(let user) = await admit(exchange, to: model, from: peer) else { return }
        let inFlight = exchange.inFlight
        inFlight.begin(user: user, model: model.id, from: peer, startedAt: exchange.startedAt)
        defer { inFlight.end() }
        if isBlocked(inFlight), let block = inFlight.endingBlock { return await refuse(exchange, block, model) }
        if router.view.mesh[router.me]?.identity?.draining == true { return await refuse(exchange, model, "draining") }
        let site = peer.site == router.me.site ? nil : peer.site
        switch model.start(for: site, user?.identity, log: router.log) {
        case .begin(let seconds), .inProgress(let seconds):
            let eta = seconds.map { "\(Int($0))" } ?? "null"
            await exchange.respond(
                status: 202, contentType: "application/json", body: #"{"state":"starting","etaSeconds":\#(eta)}"#)
        case .refused(let reason):
            refusals(peer, "a start of the model \(model.id): \(reason)")
            await sendError(exchange, 409, "not_started", reason)
        }
    }
}
