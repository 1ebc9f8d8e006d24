import APITypes
import Base
import CLinux
import Dialects
import Gossip
import LocalModels
import Routing
import Selection
import Transport

/// One API request, whatever its source: a connection, a line of a batch, or a run shared by several clients.
package class Call {
    package let client: RequestBytes
    let sink: any ResponseSink
    package let cancellation: RequestCancellation
    package let worker: WorkerContext
    package let id: RequestID
    package let entry: String
    /// Arrival time, in monotonic nanoseconds.
    package let startedAt: UInt64
    package var caller: Caller?
    /// Set for work that has outlasted its request. Its headers then say nothing about its terms.
    package var storedTerms: RequestTerms? {
        didSet { caller = storedTerms?.caller }
    }
    package var kind = RouteKind()
    /// The inference route under which it is counted, if it came by another path.
    package var canonicalRoute: InferenceRoute?
    /// The request's trace; nil if tracing is off or this is not an inference request.
    var trace: RequestTrace?
    /// Whether routing was attempted. If so, an accounting record exists, whatever the outcome.
    var isRouted = false
    /// Whether this is the single run of a request that several clients may be waiting for.
    package var isShared = false
    /// For a line of a batch: what is left of that batch. Nil for an interactive request.
    package var backlog: Backlog?
    var isBatchLine: Bool { backlog != nil }
    package var lineAttempt: BatchLineAttempt?
    /// Set for the run of a background response. It is a batch's line with the priority of an ordinary request.
    package var background: BackgroundLine?
    /// The quotas that the request has been checked against so far.
    package var quotas: AppliedQuotas?
    /// The retirement of the requested model, if scheduled.
    var retirement: Retirement?
    package var requestID: String { id.description }
    /// The caller, for audit entries.
    package var actor: String { caller?.user.identity.auditName ?? "unknown" }
    /// The API whose error format the client gets. Anthropic's clients only understand their own errors, even on routes that both dialects share.
    package var dialect: Dialect {
        kind.dialect == .openAI && kind.inference == nil && isAnthropicClient ? .anthropic : kind.dialect
    }

    /// Whether the request comes from an Anthropic client.
    private(set) lazy var isAnthropicClient = client.withHead { $0.first(named: "anthropic-version", in: $1) != nil }

    /// The router's view of this request.
    package private(set) lazy var inFlight = makeInFlight()

    package init(
        _ client: RequestBytes, to sink: any ResponseSink, _ cancellation: RequestCancellation, on worker: WorkerContext,
        id: RequestID, entry: String, startedAt: UInt64
    ) {
        self.client = client
        self.sink = sink
        self.cancellation = cancellation
        self.worker = worker
        self.id = id
        self.entry = entry
        self.startedAt = startedAt
    }

    fileprivate func makeInFlight() -> InFlightRequest { InFlightRequest(client, to: sink, cancellation, on: worker) }

    /// - Throws: 401 on a route that has not asked for a token.
    package func requireCaller() throws(APIError) -> Caller {
        guard let caller else { throw APIError(401, code: "missing_token", "this route needs a token") }
        return caller
    }

    /// Some of the client's bytes, which stay in place once the body has been read.
    package func bytes(_ range: Range<Int>) -> UnsafeRawBufferPointer {
        UnsafeRawBufferPointer(rebasing: client.bytes[range])
    }

    /// Reads the whole body and returns its range in the client's bytes.
    package func readBody(limit: Int) async throws(HTTPSyntaxError) -> Range<Int> { try storedBody(limit: limit) }

    /// Like `readBody`, but returns nil instead of waiting.
    func bufferedBody(limit: Int) throws(HTTPSyntaxError) -> Range<Int>? { try storedBody(limit: limit) }

    private func storedBody(limit: Int) throws(HTTPSyntaxError) -> Range<Int> {
        guard client.body.count <= limit else {
            throw HTTPSyntaxError(status: 413, reason: "the request body is larger than the \(limit) bytes allowed here")
        }
        return client.body
    }

    /// Writes the headers common to all responses.
    package func fields(_ sink: any ResponseSink) {
        id.withBytes { id in
            sink.field("X-Request-Id", id)
            // Where Anthropic's SDKs look for it.
            if dialect == .anthropic { sink.field("Request-Id", id) }
        }
        echoRequestID(sink)
        sink.field("X-Mesh-Entry", entry)
        quotas?.write(to: sink, dialect)
        retirement?.write(to: sink)
    }

    /// Echoes the client's own request ID.
    func echoRequestID(_ sink: any ResponseSink) {
        client.withHead { head, bytes in
            guard let range = head.first(.xRequestID), range.count <= 256 else { return }
            sink.field("X-Client-Request-Id", UnsafeRawBufferPointer(rebasing: bytes[range]))
        }
    }

}

/// A request that came over a connection.
package final class HTTPCall: Call {
    package let exchange: HTTPExchange
    /// The matched route; nil until the lookup succeeds.
    package var route: Route?

    /// The request path, without the query and with common mistakes corrected.
    package lazy var path = exchange.path
    /// The value of `Access-Control-Allow-Origin`; nil if the request has no origin, or one that is not allowed.
    var allowedOrigin: String?

    init(_ exchange: HTTPExchange, entry: String) {
        self.exchange = exchange
        super.init(
            exchange.request, to: exchange, exchange.cancellation, on: exchange.worker, id: .make(exchange.worker),
            entry: entry, startedAt: exchange.startedAt)
    }

    fileprivate override func makeInFlight() -> InFlightRequest { exchange.inFlight }

    package override func fields(_ sink: any ResponseSink) {
        super.fields(sink)
        writeAllowedOrigin(to: sink)
    }

    /// Reads the body and drops a leading byte order mark, which no server accepts in JSON.
    package override func readBody(limit: Int) async throws(HTTPSyntaxError) -> Range<Int> {
        withoutByteOrderMark(try await exchange.readBody(limit: limit))
    }

    override func bufferedBody(limit: Int) throws(HTTPSyntaxError) -> Range<Int>? {
        // Decoding chunks can fail only once, so that is left to `readBody`.
        client.head.isChunked ? nil : try exchange.bufferedBody(limit: limit).map(withoutByteOrderMark)
    }

    private func withoutByteOrderMark(_ body: Range<Int>) -> Range<Int> {
        exchange.headBytes[body].starts(with: [0xEF, 0xBB, 0xBF]) ? body.dropFirst(3) : body
    }

    /// The whole body, as a copy.
    package func body(limit: Int) async throws(APIError) -> [UInt8] {
        do throws(HTTPSyntaxError) {
            let range = try await readBody(limit: limit)
            return Array(exchange.headBytes[range])
        } catch { throw APIError(error) }
    }

    /// Responds with a value of the type that the route's description names.
    package func respond(_ value: some Encodable, status: Int = 200) async {
        await json(JSONWriter.text(of: value), status: status)
    }

    package func json(_ text: String, status: Int = 200) async {
        await exchange.respond(status: status, contentType: "application/json", body: text) {
            $0.field("Cache-Control", "no-store")
            self.fields($0)
        }
    }
}

/// Generates request IDs: 32 hexadecimal digits, also used as the trace ID. The first 12 are Unix time in milliseconds, so that records written
/// together are stored together; the other 80 bits are random.
extension RequestID {
    private final class Source {
        var generator: SplitMix64
        init() { generator = SplitMix64(seed: UInt64.random(in: 0 ... .max)) }
    }

    package static func make(_ worker: WorkerContext) -> RequestID {
        let source = worker.attachment(Source.self) { Source() }
        let milliseconds = mesh_realtime_ns() / 1_000_000
        let high = milliseconds << 16 | source.generator.next() >> 48
        return RequestID(RequestNumber(high: high, low: source.generator.next()))
    }
}
