import Base
import Transport

/// The routes of a simulated server.
final class InferenceHandler: HTTPHandler {
    static let maxBodyBytes = 32 << 20
    static let version = "0.0.0+simulated"

    private let settings: SimulatedServerSettings
    private let startedAt: UInt64

    init(settings: SimulatedServerSettings, startedAt: UInt64) {
        self.settings = settings
        self.startedAt = startedAt
    }

    func refused(_ error: TransportError, from address: SocketAddress?) {}

    func handle(_ exchange: HTTPExchange) async {
        let server = exchange.worker.attachment(InferenceServer.self) {
            InferenceServer(settings: settings, startedAt: startedAt)
        }
        let streams = exchange.worker.attachment(InFlightStreams.self) { InFlightStreams() }
        let stream = exchange.stream
        streams.add(stream)
        defer { streams.remove(stream) }
        let state = server.state(now: stream.now)
        if state == .offline { return stream.close() }
        if state == .failed {
            return await refuse(exchange, Refusal(500, "InternalServerError", "the simulated model has failed"))
        }

        let path = exchange.path
        let method = exchange.request.head.method
        switch path {
        case "/v1/chat/completions", "/v1/completions", "/v1/embeddings":
            guard method == .post else { return await detail(exchange, 405, "Method Not Allowed", allow: "POST") }
        case "/v1/models", "/health", "/metrics", "/version", "/props":
            guard method == .get || method == .head else {
                return await detail(exchange, 405, "Method Not Allowed", allow: "GET, HEAD")
            }
        default: return await detail(exchange, 404, "Not Found")
        }
        switch path {
        case "/v1/chat/completions": await infer(.chat, exchange, server, state)
        case "/v1/completions": await infer(.completion, exchange, server, state)
        case "/v1/embeddings": await infer(.embedding, exchange, server, state)
        case "/v1/models": await models(exchange, server, state)
        case "/health": await health(exchange, state)
        case "/metrics":
            let text = server.metrics.text(
                model: settings.model, running: server.slots.running, waiting: server.slots.waiting)
            await exchange.respond(status: 200, contentType: "text/plain; version=0.0.4; charset=utf-8", body: text)
        // llama.cpp reports its number of concurrent requests here.
        case "/props": await json(exchange, 200, "{\"total_slots\":\(settings.slots)}")
        default: await json(exchange, 200, "{\"version\":\"\(Self.version)\"}")
        }
    }

    func json(_ exchange: HTTPExchange, _ status: Int, _ text: String) async {
        await exchange.respond(status: status, contentType: "application/json", body: text)
    }

    func refuse(_ exchange: HTTPExchange, _ refusal: Refusal) async {
        await json(exchange, refusal.status, refusal.json)
    }

    /// Sends a routing error in the format of vLLM's web framework, which differs from its API errors.
    func detail(_ exchange: HTTPExchange, _ status: Int, _ text: String, allow: StaticString? = nil) async {
        await exchange.respond(status: status, contentType: "application/json", body: "{\"detail\":\"\(text)\"}") {
            if let allow { $0.field("Allow", allow) }
        }
    }

    /// Responds with 503 while the model starts. Unlike vLLM's empty body, this one reports the state.
    func health(_ exchange: HTTPExchange, _ state: SimulatedServerSettings.InitialState) async {
        let isStarting = state == .starting || state == .queued
        await json(exchange, isStarting ? 503 : 200, "{\"status\":\"\(state.rawValue)\",\"simulated\":true}")
    }

    func models(_ exchange: HTTPExchange, _ server: InferenceServer, _ state: SimulatedServerSettings.InitialState) async {
        if state == .starting || state == .queued {
            return await refuse(exchange, .unavailable("model is \(state.rawValue)"))
        }
        let model = jsonQuoted(server.settings.model)
        let card =
            "{\"id\":\(model),\"object\":\"model\",\"created\":\(server.created),\"owned_by\":\"meshnode-simulation\","
            + "\"root\":\(model),\"parent\":null,\"max_model_len\":\(server.settings.contextTokens),\"permission\":[]}"
        await json(exchange, 200, "{\"object\":\"list\",\"data\":[\(state == .running ? card : "")]}")
    }

    /// Whether vLLM would read a body of this type. It ignores case and parameters, but not a space before them.
    private static func isJSON(contentType: String) -> Bool {
        contentType.prefix { $0 != ";" }.lowercased() == "application/json"
    }

    /// Handles one completion or embedding request.
    func infer(
        _ kind: InferenceRequest.Kind, _ exchange: HTTPExchange, _ server: InferenceServer,
        _ state: SimulatedServerSettings.InitialState
    ) async {
        guard state == .running else {
            let isStarting = state == .starting || state == .queued
            return await refuse(exchange, .unavailable(isStarting ? "model is \(state.rawValue)" : "model not running"))
        }
        let request: InferenceRequest
        do throws(HTTPSyntaxError) {
            let body = try await exchange.readBody(limit: Self.maxBodyBytes)
            let bytes = UnsafeRawBufferPointer(rebasing: exchange.headBytes[body])
            do throws(Refusal) {
                guard Self.isJSON(contentType: exchange.texts(.contentType).first ?? "") else { throw .unsupportedMediaType }
                request = try InferenceRequest.read(kind, bytes, settings: server.settings)
            } catch {
                return await refuse(exchange, error)
            }
        } catch {
            exchange.closesAfter = true
            let type = error.status < 500 ? "BadRequestError" : "ServiceUnavailableError"
            return await refuse(exchange, Refusal(error.status, type, error.reason))
        }
        if let refusal = request.lateRefusal {
            guard request.streams else { return await refuse(exchange, refusal) }
            do { try await Generation(request, exchange, server).stream(refusal) } catch { exchange.stream.close() }
            return
        }
        guard await server.slots.take(for: exchange.cancellation) else {
            server.metrics.end("abort")
            return exchange.stream.close()
        }
        defer { server.slots.release() }
        let failure = server.drawFailure(streams: request.streams)
        guard failure != .immediate else {
            server.metrics.end("error")
            return await refuse(exchange, Refusal(500, "InternalServerError", "simulated failure"))
        }
        server.metrics.promptTokens += request.promptTokens
        let generation = Generation(request, exchange, server)
        do throws(TransportError) {
            switch (kind, request.streams) {
            case (.embedding, _): try await generation.embed()
            case (_, true): try await generation.stream(abortsMidStream: failure == .midStream)
            case (_, false): try await generation.respond()
            }
        } catch {
            server.metrics.end("abort")
            // The client has disconnected, so no error can be sent. Closing marks a partial response as truncated.
            exchange.stream.close()
        }
    }
}

/// An error response with vLLM's wording and format.
struct Refusal: Error, Equatable {
    var status: Int
    var type: String
    var message: String
    var parameter: String?

    init(_ status: Int, _ type: String, _ message: String, parameter: String? = nil) {
        self.status = status
        self.type = type
        self.message = message
        self.parameter = parameter
    }

    static func badRequest(_ message: String, parameter: String? = nil) -> Refusal {
        Refusal(400, "BadRequestError", message, parameter: parameter)
    }

    static let unsupportedMediaType = Refusal(
        400, "Bad Request", "1 validation error:\n  Unsupported Media Type: Only 'application/json' is allowed")

    static func unavailable(_ message: String) -> Refusal { Refusal(503, "ServiceUnavailableError", message) }

    static func wrongModel(_ name: String) -> Refusal {
        Refusal(404, "NotFoundError", "The model `\(name)` does not exist.", parameter: "model")
    }

    /// - Parameters:
    ///   - field: the field that holds the prompt, `messages` or `prompt`.
    ///   - completion: the requested completion tokens; nil if the client set no limit.
    static func tooLong(context: Int, prompt: Int, completion: Int?, field: String) -> Refusal {
        let limit = "This model's maximum context length is \(context) tokens. However, "
        guard let completion else {
            return badRequest(
                limit + "you requested \(prompt) tokens in the \(field). Please reduce the length of the \(field).",
                parameter: field)
        }
        let total = prompt.addingReportingOverflow(completion)
        return badRequest(
            limit
                + "you requested \(total.overflow ? .max : total.partialValue) tokens (\(prompt) in the \(field), \(completion) "
                + "in the completion). Please reduce the length of the \(field) or completion.",
            parameter: field)
    }

    var json: String {
        let parameter = jsonQuoted(parameter)
        return "{\"error\":{\"message\":\(jsonQuoted(message)),\"type\":\(jsonQuoted(type)),"
            + "\"param\":\(parameter),\"code\":\(status)}}"
    }
}

/// The connections with an in-flight request, tracked so that a server can stop immediately.
final class InFlightStreams {
    private var streams: [ObjectIdentifier: Stream] = [:]

    func add(_ stream: Stream) { streams[ObjectIdentifier(stream)] = stream }
    func remove(_ stream: Stream) { streams[ObjectIdentifier(stream)] = nil }

    /// Closes all connections and wakes the tasks that sleep on them.
    func closeAll() {
        for stream in streams.values {
            let wake = stream.hangUpAction
            stream.close()
            wake?()
        }
    }
}
