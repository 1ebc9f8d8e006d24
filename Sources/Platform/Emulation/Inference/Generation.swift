import Base
import Transport

/// Generates one response: paces its tokens and formats them.
///
/// Timers fire at most every 16 ms, so above about 60 tokens per second several tokens are sent together, each in its own event.
final class Generation {
    /// Maximum tokens per choice in one write. Bounds memory at any token rate.
    static let maxTokensPerWrite = 64
    /// A token due within this many nanoseconds counts as due now. It is far below the timer resolution.
    private static let tolerance: UInt64 = 1_000_000

    let request: InferenceRequest
    let exchange: HTTPExchange
    let server: InferenceServer
    let text: SyntheticText
    private let alarm: Alarm
    /// When the slot was acquired, in monotonic nanoseconds.
    private let startedAt: UInt64
    private let timeToFirstToken: UInt64

    init(_ request: InferenceRequest, _ exchange: HTTPExchange, _ server: InferenceServer) {
        self.request = request
        self.exchange = exchange
        self.server = server
        text = SyntheticText(promptHash: request.promptHash)
        alarm = Alarm(loop: exchange.worker.loop)
        startedAt = exchange.stream.now
        timeToFirstToken = UInt64(server.settings.timeToFirstTokenSeconds * 1e9)
    }

    /// Waits until the token at the zero-based `index` is due.
    ///
    /// - Throws: as soon as the client disconnects.
    func waitForToken(_ index: Int) async throws(TransportError) {
        let due = startedAt &+ timeToFirstToken &+ UInt64(Double(index) / server.settings.tokensPerSecond * 1e9)
        try checkClient()
        while exchange.stream.now &+ Self.tolerance < due {
            let alarm = alarm
            exchange.stream.hangUpAction = { alarm.ring() }
            await alarm.sleep(nanoseconds: due &- exchange.stream.now)
            exchange.stream.hangUpAction = nil
            try checkClient()
        }
    }

    private func checkClient() throws(TransportError) {
        if exchange.clientIsGone { throw TransportError(.cancelled, "the client has left") }
    }

    /// Tokens that should have been sent by now; called when one is due, so at least `sent` + 1.
    func tokensDue(sent: Int, of count: Int) -> Int {
        let since =
            Double(exchange.stream.now &+ Self.tolerance &- startedAt &- timeToFirstToken) / 1e9
            * server.settings.tokensPerSecond
        let due = Int(min(since, Double(count))) + 1
        return min(max(due, sent + 1), count, sent + Self.maxTokensPerWrite)
    }

    func recordFirstToken() { server.metrics.timeToFirstToken.add(nanoseconds: exchange.stream.now &- exchange.startedAt) }

    func recordEnd(_ reason: String) {
        server.metrics.end(reason)
        server.metrics.latency.add(nanoseconds: exchange.stream.now &- exchange.startedAt)
    }

    var finishReason: String { request.stops || !request.rowMembers.isEmpty ? "stop" : "length" }

    var usage: String { usage(completion: request.kind == .embedding ? 0 : request.tokens * request.choices) }

    func usage(completion: Int) -> String {
        "{\"prompt_tokens\":\(request.promptTokens),\"total_tokens\":\(request.promptTokens + completion),"
            + "\"completion_tokens\":\(completion)}"
    }

    /// The common JSON prefix of every response and stream event.
    func opening(id: String, object: String) -> String {
        "{\"id\":\"\(id)\",\"object\":\"\(object)\",\"created\":\(server.created),\"model\":\(jsonQuoted(request.model)),"
            + "\"system_fingerprint\":\"\(SimulatedAnswer.fingerprint)\","
    }
}

extension Generation {
    /// Refuses the request inside a stream with status 200.
    func stream(_ refusal: Refusal) async throws(TransportError) {
        exchange.startResponse(200)
        exchange.field("Content-Type", "text/event-stream; charset=utf-8")
        exchange.endFields(.streamed)
        try await exchange.write("data: \(refusal.json)\n\ndata: [DONE]\n\n")
        try await exchange.finishResponse()
    }

    /// Streams the response as OpenAI-style server-sent events, one token per event.
    ///
    /// Nothing is sent before the first token, so the time to first byte equals the time to first token.
    ///
    /// - Parameter abortsMidStream: close the connection mid-stream, like a server that crashes.
    func stream(abortsMidStream: Bool) async throws(TransportError) {
        let isChat = request.kind == .chat
        let id = server.nextIdentifier(isChat ? "chatcmpl" : "cmpl")
        let opening =
            "data: " + opening(id: id, object: isChat ? "chat.completion.chunk" : "text_completion") + "\"choices\":["
        let abortAt = abortsMidStream ? request.tokens / 2 : Int.max

        func event(_ choice: Int, _ content: String, tokens: Int, _ finish: String = "null") -> String {
            let count = request.includesRunningUsage ? usage(completion: tokens) : "null"
            return opening + "{\"index\":\(choice),\(content),\"logprobs\":null,\"finish_reason\":\(finish)}"
                + (request.includesUsage ? "],\"usage\":\(count)}\n\n" : "]}\n\n")
        }

        try await waitForToken(0)
        recordFirstToken()
        exchange.startResponse(200)
        exchange.field("Content-Type", "text/event-stream; charset=utf-8")
        exchange.field("Cache-Control", "no-cache")
        exchange.endFields(.streamed)
        var chunk = ""
        if isChat {
            for choice in 0..<request.choices {
                chunk += event(choice, "\"delta\":{\"role\":\"assistant\",\"content\":\"\"}", tokens: 0)
            }
        }
        var sent = 0
        while sent < request.tokens {
            try await waitForToken(sent)
            let due = tokensDue(sent: sent, of: request.tokens)
            for index in sent..<due where index < abortAt {
                for choice in 0..<request.choices {
                    let word = text.token(index, choice: choice, after: request.position)
                    chunk += event(
                        choice, isChat ? "\"delta\":{\"content\":\"\(word)\"}" : "\"text\":\"\(word)\"", tokens: index + 1)
                }
            }
            server.metrics.generationTokens += (min(due, abortAt) - sent) * request.choices
            sent = due
            try await exchange.write(chunk)
            chunk = ""
            if sent >= abortAt {
                server.metrics.end("error")
                return exchange.stream.close()
            }
        }
        for choice in 0..<request.choices {
            chunk += event(choice, isChat ? "\"delta\":{}" : "\"text\":\"\"", tokens: request.tokens, "\"\(finishReason)\"")
        }
        if request.includesUsage { chunk += opening + "],\"usage\":\(usage)}\n\n" }
        try await exchange.write(chunk + "data: [DONE]\n\n")
        try await exchange.finishResponse()
        recordEnd(finishReason)
    }

    /// A JSON object with a labelled word or one of the choices for each member. It depends only on the prompt.
    private var row: String {
        let pairs = request.rowMembers.enumerated().map { index, member in
            let word = WireValue.string(SyntheticText.label + text.token(index + 1, choice: 0))
            let drawn = Int(request.promptHash % UInt64(max(member.choices.count, 1)))
            return WirePair(member.name, member.choices.dropFirst(drawn).first ?? word)
        }
        return String(decoding: WireValue.dictionary(pairs).json, as: UTF8.self)
    }

    /// Sends a non-streamed response, after the time it takes to generate all tokens.
    func respond() async throws(TransportError) {
        try await waitForToken(0)
        recordFirstToken()
        try await waitForToken(max(request.tokens - 1, 0))
        server.metrics.generationTokens += request.tokens * request.choices
        let isChat = request.kind == .chat
        var response = opening(
            id: server.nextIdentifier(isChat ? "chatcmpl" : "cmpl"), object: isChat ? "chat.completion" : "text_completion")
        response += "\"choices\":["
        for choice in 0..<request.choices {
            if choice > 0 { response += "," }
            let words =
                request.rowMembers.isEmpty
                ? "\"\(text.text(tokens: request.tokens, choice: choice, after: request.position))\"" : jsonQuoted(row)
            let content = isChat ? "\"message\":{\"role\":\"assistant\",\"content\":\(words)}" : "\"text\":\(words)"
            response += "{\"index\":\(choice),\(content),\"logprobs\":null,\"finish_reason\":\"\(finishReason)\"}"
        }
        response += "],\"usage\":\(usage)}"
        await exchange.respond(status: 200, contentType: "application/json", body: response)
        recordEnd(finishReason)
    }

    /// Sends the embedding vectors, after the time to first token.
    func embed() async throws(TransportError) {
        try await waitForToken(0)
        recordFirstToken()
        var response = opening(id: server.nextIdentifier("embd"), object: "list") + "\"data\":["
        for (index, hash) in request.inputHashes.enumerated() {
            if index > 0 { response += "," }
            let vector = Embedding.vector(inputHash: hash, dimensions: request.dimensions)
            let numbers = request.wantsBase64 ? Embedding.base64(vector) : Embedding.array(vector)
            response += "{\"object\":\"embedding\",\"index\":\(index),\"embedding\":\(numbers)}"
        }
        response += "],\"usage\":\(usage)}"
        await exchange.respond(status: 200, contentType: "application/json", body: response)
        recordEnd("stop")
    }
}
