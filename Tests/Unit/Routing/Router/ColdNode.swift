import APITypes
import Base
import Gossip

@testable import LocalModels
@testable import Routing
@testable import Selection
@testable import Transport

/// What a test's server does with a request.
typealias ServerScript = @Sendable (HTTPExchange) async -> Void

private struct Handler: HTTPHandler {
    let body: ServerScript
    func handle(_ exchange: HTTPExchange) async { await body(exchange) }
    func refused(_ error: TransportError, from address: SocketAddress?) {}
}

/// A router on real sockets, with one server per candidate of one model. The test sets the model's state.
struct ColdNode {
    let router: Router
    let models: [LocalModel]
    private let workers: [Worker]
    private let client: Worker
    private let address: SocketAddress

    /// - Parameters:
    ///   - keepAlive: nanoseconds.
    ///   - startTimeout: seconds that a client waits for a model that is being started.
    ///   - dialPath: how the server at an address is called.
    init(
        _ servers: [ServerScript], keepAlive: UInt64 = 30_000_000, startTimeout: Double = 30,
        dialPath: (SocketAddress) -> DialPath = { _ in .direct }
    ) async throws {
        workers = [try Worker(index: 0), try Worker(index: 0)]
        client = try Worker(index: 0)
        for worker in workers + [client] { worker.start() }
        var models: [LocalModel] = []
        for server in servers {
            let socket = try ListeningSocket.bind(SocketAddress(bytes: [127, 0, 0, 1], port: 0), count: 1)
            await workers[1].serve(socket, HTTPService(handler: Handler(body: server)))
            models.append(
                LocalModel(
                    declared: Variant(id: "m", state: .running, backend: "openai"), upstreamModel: "m",
                    backend: .server(
                        InferenceServer(
                            upstream: Upstream(
                                target: HostAndPort(host: "127.0.0.1", port: socket.address.port), tls: nil,
                                dialPath: dialPath(socket.address)),
                            basePath: "")),
                    gate: Gate(slots: 4), declaredSlots: 4))
        }
        self.models = models
        var timeouts = ForwardTimeouts()
        timeouts.streamKeepAlive = keepAlive
        let state = MeshState(me: NodeID(site: "home", node: "h1"), timeouts: timeouts, seed: 1)
        let router = RequestPath(state, recorder: RequestRecorder(state)).router
        self.router = router
        let socket = try ListeningSocket.bind(SocketAddress(bytes: [127, 0, 0, 1], port: 0), count: 1)
        address = socket.address
        let front: ServerScript = { exchange in await Self.forward(exchange, router, startTimeout: startTimeout) }
        await workers[0].serve(socket, HTTPService(handler: Handler(body: front)))
    }

    func stop() { for worker in workers + [client] { worker.stop() } }

    /// Sets the model's state at each candidate. The first is local.
    func set(_ state: ModelState, eta: Double? = nil, _ edit: (inout Variant) -> Void = { _ in }) {
        var candidates: [Candidate] = []
        for (index, model) in models.enumerated() {
            var variant = Variant(id: "m", state: state, backend: "openai", engine: .declared("vLLM"))
            variant.etaSeconds = eta
            edit(&variant)
            candidates.append(
                Candidate(
                    node: NodeID(site: "s\(index)", node: "n"), isLocal: index == 0, nodeState: .alive, isDraining: false,
                    variant: variant, load: model.gate.load))
        }
        let routes = ModelRoutes(id: "m", candidates: candidates, targets: models.map { .local($0) })
        router.state.setView(
            RoutingView(
                routes: ["m": routes], models: ["m"], mesh: MeshView(at: Instant(nanoseconds: 0), nodes: [])))
    }

    private static func forward(_ exchange: HTTPExchange, _ router: Router, startTimeout: Double) async {
        guard let body = try? await exchange.readBody(limit: 1 << 20), let routes = router.state.view.routes["m"],
            let scan = try? InferenceBody.scan(UnsafeRawBufferPointer(rebasing: exchange.headBytes[body])),
            let model = scan.model
        else { return await exchange.respond(status: 400, contentType: "text/plain", body: "bad") }
        let now = exchange.worker.loop.now
        let request = InferenceRequest(
            exchange.inFlight, route: .chat, body: body, modelRange: model, needs: RequestNeeds(model: "m"),
            id: RequestID("r"),
            user: "u", startedAt: exchange.startedAt, deadline: now + 30_000_000_000)
        request.isStream = scan.stream
        request.startDeadline = now + UInt64(startTimeout * 1e9)
        request.resumes = exchange.text(named: "mesh-resume") != nil
        let failure = await router.run(request, at: routes) { sink, origin in
            sink.field("X-Entry", "home")
            if let origin { sink.field("X-Mesh-Site", origin.site) }
        }
        guard let failure else { return }
        await exchange.respond(
            status: failure.status, contentType: "text/plain",
            body: "\(failure.kind.rawValue) eta=\(failure.etaSeconds.map { "\($0)" } ?? "null")")
    }

    /// Sends one request and returns the raw response, with LF line ends.
    ///
    /// - Parameters:
    ///   - waits: so many times it is to say that it waits before something is done about that.
    ///   - leaves: the client goes then.
    ///   - other: what happens beside it, from the beginning.
    func send(
        stream: Bool = true, resumes: Bool = false, waits: Int = 2, leaves: Bool = false,
        then action: @escaping @Sendable () -> Void = {},
        meanwhile other: @escaping @Sendable () async -> Void = {}
    ) async -> String {
        let address = address
        Task { await other() }
        return await client.run { context in
            let deadline = context.loop.now + 30_000_000_000
            guard let connection = try? await connect(context.loop, to: address, deadline: deadline) else {
                return "no connection"
            }
            defer { connection.close() }
            let body = #"{"model":"m","stream":\#(stream),"messages":[{"role":"user","content":"hi"}]}"#
            connection.output.append(
                "POST / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: \(body.utf8.count)\r\n"
                    + (resumes ? "Mesh-Resume: continue\r\n" : "") + "\r\n" + body)
            try? await connection.flush()
            connection.readDeadline = deadline
            var isDone = false
            if waits == 0 {
                action()
                isDone = true
            }
            while (try? await connection.fill()) ?? 0 > 0 {
                let text = Self.text(connection)
                if !isDone, text.components(of: ": waiting for m to start at site s").count > waits {
                    isDone = true
                    if leaves { return text }
                    action()
                }
            }
            return Self.text(connection)
        }
    }

    /// Without carriage returns, so that lines end in one way.
    private static func text(_ connection: Stream) -> String {
        String(decoding: connection.input.readable.filter { $0 != 13 }, as: UTF8.self)
    }
}

extension String {
    /// Split at each occurrence of another text.
    func components(of text: String) -> [Substring] { split(separator: text, omittingEmptySubsequences: false) }

    func count(of text: String) -> Int { components(of: text).count - 1 }
}

/// Scripted servers.
enum Servers {
    private static func chunk(_ delta: String, _ reason: String = "null") -> String {
        #"data: {"id":"c","object":"chat.completion.chunk","created":1,"model":"m","choices":[{"index":0,"delta":\#(delta),"finish_reason":\#(reason)}]}"#
            + "\n\n"
    }

    private static func begin(_ exchange: HTTPExchange) {
        exchange.startResponse(200)
        exchange.field("Content-Type", "text/event-stream")
        exchange.endFields(.streamed)
    }

    /// A stream of two words.
    static let streams: ServerScript = { exchange in
        _ = try? await exchange.readBody(limit: 1 << 20)
        begin(exchange)
        do throws(TransportError) {
            try await exchange.write(chunk(#"{"role":"assistant","content":"well"}"#))
            try await exchange.write(chunk(#"{"content":" done"}"#) + chunk("{}", #""stop""#) + "data: [DONE]\n\n")
            try await exchange.finishResponse()
        } catch {}
    }

    /// The same, after a silence.
    static let streamsLate: ServerScript = { exchange in
        await Alarm(loop: exchange.worker.loop).sleep(nanoseconds: 300_000_000)
        await streams(exchange)
    }

    /// Sends one word and disconnects.
    static let breaks: ServerScript = { exchange in
        _ = try? await exchange.readBody(limit: 1 << 20)
        begin(exchange)
        try? await exchange.write(chunk(#"{"role":"assistant","content":"well"}"#))
        exchange.stream.close()
    }

    /// Disconnects without a response.
    static let closes: ServerScript = { exchange in exchange.stream.close() }

    /// Disconnects after the head.
    static let closesAfterHead: ServerScript = { exchange in
        _ = try? await exchange.readBody(limit: 1 << 20)
        begin(exchange)
        try? await exchange.flush()
        exchange.stream.close()
    }

    /// Sends a non-streamed response, even to a streaming request.
    static let nonStreamed: ServerScript = { exchange in
        _ = try? await exchange.readBody(limit: 1 << 20)
        await exchange.respond(status: 200, contentType: "application/json", body: #"{"choices":[]}"#)
    }

    static let fails: ServerScript = { exchange in
        _ = try? await exchange.readBody(limit: 1 << 20)
        await exchange.respond(status: 500, contentType: "text/plain", body: "out of memory")
    }

    static let refuses: ServerScript = { exchange in await refuse(exchange, "too \\\"hot\\\"", "invalid_value") }
    static let findsTooLong: ServerScript = { exchange in await refuse(exchange, "too long", "context_length_exceeded") }

    private static func refuse(_ exchange: HTTPExchange, _ message: String, _ code: String) async {
        _ = try? await exchange.readBody(limit: 1 << 20)
        let body =
            #"{"error":{"message":"\#(message)","type":"invalid_request_error","param":null,"code":"\#(code)"}}"#
        await exchange.respond(status: 400, contentType: "application/json", body: body)
    }
}
