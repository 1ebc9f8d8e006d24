import CLinux
import Gossip
import Routing
import Storage
import Synchronization
import Transport

/// One request as the API sees it, by whatever way it came: over a connection of its own, as a line of a batch, or for all who sent it.
class Call {
    let client: RequestBytes
    let sink: any ResponseSink
    let cancellation: RequestCancellation
    let worker: WorkerContext
    let requestID: String
    let entry: String
    /// Monotonic nanoseconds when it came.
    let startedAt: UInt64
    var caller: Caller?
    var route: Route?
    /// The route that does the same by its usual name, where it came by another.
    var countsAs: Route?
    /// How it stands in its trace; nil: nothing is traced, or it asks no model for anything.
    var trace: RequestTrace?
    /// It came to a port where operators' routes are not.
    var isForUsers = false
    /// A place was looked for: whatever came of it, there is an account.
    var isRouted = false
    /// It is the one run of a request that several clients may wait for.
    var isShared = false
    /// It is a line of a batch; nil: somebody waits for its answer.
    var batch: BatchTurn?
    /// Whether a batch line that breaks has no tries left.
    var isLastTry = false
    /// What limits it, as far as it has come.
    var quotas: MetQuotas?
    /// The end of the model that it asks for.
    var retirement: Retirement?
    /// The caller, for audit entries.
    var actor: String { caller?.user.identity.auditName ?? "unknown" }
    /// The API whose error format the client gets.
    /// Anthropic's clients read their own errors alone, also where both dialects have a route.
    var dialect: Dialect {
        let known = route?.dialect ?? .openAI
        return known == .openAI && route?.inference == nil && isOfAnthropic ? .anthropic : known
    }

    /// Its client is one of Anthropic's.
    private(set) lazy var isOfAnthropic = client.withHead { $0.first(named: "anthropic-version", in: $1) != nil }

    /// As the router knows it.
    private(set) lazy var inFlight = makeInFlight()

    init(
        _ client: RequestBytes, to sink: any ResponseSink, _ cancellation: RequestCancellation, on worker: WorkerContext,
        requestID: String, entry: String, startedAt: UInt64
    ) {
        self.client = client
        self.sink = sink
        self.cancellation = cancellation
        self.worker = worker
        self.requestID = requestID
        self.entry = entry
        self.startedAt = startedAt
    }

    fileprivate func makeInFlight() -> InFlightRequest { InFlightRequest(client, to: sink, cancellation, on: worker) }

    /// The body, whole: where it stands in the client's bytes.
    func readBody(limit: Int) async throws(HTTPSyntaxError) -> Range<Int> {
        guard client.body.count <= limit else {
            throw HTTPSyntaxError(status: 413, reason: "the request body is larger than the \(limit) bytes allowed here")
        }
        return client.body
    }

    /// The fields of every answer.
    func fields(_ sink: any ResponseSink) {
        sink.field("X-Request-Id", requestID)
        // Where Anthropic's SDKs look for it.
        if dialect == .anthropic { sink.field("Request-Id", requestID) }
        echoRequestID(sink)
        sink.field("X-Mesh-Entry", entry)
        quotas?.write(to: sink, dialect)
        retirement?.write(to: sink)
    }

    /// The client's own name of its request.
    func echoRequestID(_ sink: any ResponseSink) {
        client.withHead { head, bytes in
            guard let range = head.first(.xRequestID), range.count <= 256 else { return }
            sink.field("X-Client-Request-Id", UnsafeRawBufferPointer(rebasing: bytes[range]))
        }
    }

}

/// A request that came over a connection.
final class HTTPCall: Call {
    let exchange: HTTPExchange
    /// Without the query, and without slips.
    lazy var path = exchange.path
    /// The value of `Access-Control-Allow-Origin`; nil if the request has no origin, or one that is not allowed.
    var allowedOrigin: String?

    init(_ exchange: HTTPExchange, requestID: String, entry: String) {
        self.exchange = exchange
        super.init(
            exchange.request, to: exchange, exchange.cancellation, on: exchange.worker, requestID: requestID, entry: entry,
            startedAt: exchange.startedAt)
    }

    fileprivate override func makeInFlight() -> InFlightRequest { exchange.inFlight }

    override func fields(_ sink: any ResponseSink) {
        super.fields(sink)
        writeAllowedOrigin(to: sink)
    }

    /// A byte order mark before it is left out: no server reads JSON that begins with one.
    override func readBody(limit: Int) async throws(HTTPSyntaxError) -> Range<Int> {
        let body = try await exchange.readBody(limit: limit)
        return exchange.headBytes[body].starts(with: [0xEF, 0xBB, 0xBF]) ? body.dropFirst(3) : body
    }

    func json(_ text: String, status: Int = 200) async {
        await exchange.respond(status: status, contentType: "application/json", body: text) {
            $0.field("Cache-Control", "no-store")
            self.fields($0)
        }
    }
}

/// What a line of a batch does where no slot is free.
enum BatchTurn {
    /// It is refused, and sent again later.
    case comesAgain
    /// It waits behind all that is not of a batch.
    case standsInLine
}

/// Our own names of requests: 32 hexadecimal digits, which are the trace's too. 12 tell the milliseconds since 1970, so that what is written
/// together is filed together; 80 bits are random.
enum RequestID {
    private final class Source {
        var generator: SplitMix64
        init() { generator = SplitMix64(seed: UInt64.random(in: 0 ... .max)) }
    }

    static func make(_ worker: WorkerContext) -> String {
        let source = worker.attachment(Source.self) { Source() }
        let milliseconds = mesh_realtime_ns() / 1_000_000
        let high = milliseconds << 16 | source.generator.next() >> 48
        return RequestNumber(high: high, low: source.generator.next()).text
    }
}
