import Base
import CLinux
import Gossip
import Transport

extension LocalModel {
    /// Asks that it be started, and starts it where nobody has.
    ///
    /// - Parameters:
    ///   - site: the other site whose user asks; nil: one of this site's own.
    ///   - log: takes what operators should know of it.
    func start(for site: String?, _ user: UserIdentity?, log: @escaping @Sendable (String) -> Void)
        -> Starter.Answer
    {
        guard let starter else { return .refused("nobody can start it") }
        if isRetired { return .refused("it is retired") }
        if variant.state == .running { return .underWay(seconds: 0) }
        let others = site == nil ? nil : attended?.others
        let place = starter.isStarting ? nil : others?.begin(id)
        if let others, place == .tooMany {
            return .refused(
                "it has \(others.limit) models under way of being started for other sites, which is all that it does at once"
            )
        }
        let answer = starter.ask(
            from: site, user, now: mesh_monotonic_ns(), wallSeconds: mesh_realtime_ns() / 1_000_000_000)
        guard case .begin = answer else {
            if case .refused = answer, place == .begun { others?.end(id) }
            return answer
        }
        // A crash must not have it started twice.
        keepStart()
        log("\(id) is started for \(user?.username ?? "a user") of \(site ?? "this site")")
        startHasChanged()
        runStart(log)
        return answer
    }

    /// Keeps it running from now on, whoever asks for it or not, or ends that; over restarts too.
    ///
    /// - Returns: false where nothing here could start it.
    public func pin(_ isPinned: Bool) -> Bool {
        guard let starter else { return false }
        starter.pin(isPinned)
        keepStart()
        startHasChanged()
        return true
    }

    /// Has what must outlive this process written down, where it has changed.
    func keepStart() {
        guard let starter, let own = attended else { return }
        own.keeps(starter.memory(now: mesh_monotonic_ns(), wallSeconds: mesh_realtime_ns() / 1_000_000_000))
    }

    /// Runs a start that has begun.
    func runStart(_ log: @escaping @Sendable (String) -> Void) {
        guard let starter else { return }
        let failed: @Sendable (String) -> Void = { why in
            starter.failed(why, now: mesh_monotonic_ns())
            log("\(self.id) could not be started: \(why)")
            self.startHasChanged()
        }
        if let command = starter.settings.command {
            let secrets = starter.settings.commandEnvironment
            Task.detached { if let why = await Self.run(command, passing: secrets) { failed(why) } }
        } else if starter === loader {
            load(failed)
        } else {
            warmUp(failed)
        }
    }

    /// What a program that starts or stops a model may take: to submit a job, not to wait for it.
    private static let commandSeconds = 60.0

    /// - Parameter passing: variables that the program gets although they hold secrets.
    /// - Returns: nil when it ended well, else why not.
    static func run(_ command: [String], passing: [String]) async -> String? {
        await onThread { () -> String? in
            let program = command.first ?? ""
            do throws(TokenFailure) {
                var limits = ProgramRun.Limits()
                limits.seconds = commandSeconds
                let output = try ProgramRun.run(command, passing: passing, limits: limits)
                if output.status == 0 { return nil }
                let said = String(decoding: output.errors.prefix(300), as: UTF8.self)
                return "\(program) ended with \(output.ending)\(said.isEmpty ? "" : ": \(said)")"
            } catch { return error.description }
        } ?? .some(TokenFailure.noThread.description)
    }

    /// Has a router of llama.cpp load it: it does so on a request for the model's properties, and answers when it runs.
    private func load(_ failed: @escaping @Sendable (String) -> Void) {
        guard case .server(let server) = backend else { return }
        let target = "\(server.basePath)/props?model=\(percentEncoded(upstreamModel))"
        spawn { context in
            await server.credential?.prepare()
            var fields: [(StaticString, String)] = []
            if let authorization = server.authorization { fields.append(("Authorization", authorization)) }
            do throws(TransportError) {
                let answer = try await context.pool.request(
                    server.upstream, target: target, fields: fields, limit: 4 << 20,
                    deadline: context.loop.now &+ 3_600_000_000_000)
                guard answer.status == 200, let properties = ServerProperties(answer.body) else {
                    let told = FirstError(
                        status: answer.status, body: answer.body, otherwise: "its server answered \(answer.status)")
                    return failed(told.message)
                }
                self.hasLoaded(properties)
            } catch { failed(error.message) }
        }
    }

    /// A request of one token: behind Globus Compute or a FIRST gateway it is what makes the scheduler give a node.
    private func warmUp(_ failed: @escaping @Sendable (String) -> Void) {
        switch backend {
        case .globus(let globus):
            do throws(RoutingFailure) {
                let run = try globus.submitWarmUp()
                Task.detached {
                    _ = await globus.watchStart(of: run)
                    await run.settled.value
                    if let failure = run.callback.failure { failed(failure.message) }
                }
            } catch { failed(error.message) }
        case .server(let server):
            let embedsOnly = variant.capabilities.value.map { $0.contains("embeddings") && !$0.contains("chat") } ?? false
            let request = WarmUpRequest(model: upstreamModel, embedsOnly: embedsOnly)
            let target = server.basePath + request.path.description
            spawn { context in
                await server.credential?.prepare()
                var fields: [(StaticString, String)] = [("Content-Type", "application/json")]
                if let authorization = server.authorization { fields.append(("Authorization", authorization)) }
                do throws(TransportError) {
                    let answer = try await context.pool.request(
                        server.upstream, method: "POST", target: target, fields: fields, body: Array(request.body.utf8),
                        limit: 1 << 20, deadline: context.loop.now &+ 3_600_000_000_000)
                    if answer.status == 401 || answer.status == 403 { failed("its server answered \(answer.status)") }
                } catch {
                    // It may well time out while the model loads: looks at the server tell when it runs.
                    if error.isRefusal { failed(error.message) }
                }
            }
        }
    }
}

/// The cheapest request that a model answers.
struct WarmUpRequest: Sendable {
    let path: StaticString
    let body: String

    init(model: String, embedsOnly: Bool) {
        path = embedsOnly ? "/v1/embeddings" : "/v1/chat/completions"
        let input = embedsOnly ? #""input":".""# : #""max_tokens":1,"messages":[{"role":"user","content":"."}]"#
        body = #"{"model":"\#(jsonEscaped(model))",\#(input)}"#
    }
}
