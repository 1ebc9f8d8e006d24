import Gossip
import Routing
import Storage
import Synchronization
import Transport

/// Runs the lines of one batch, each as a request of the user who created the batch.
final class BatchCaller: Sendable {
    private let api: NodeAPI
    private let job: BatchJob
    private let hasLogged = Atomic<Bool>(false)

    /// Interval between two checks whether the batch still runs, in nanoseconds.
    private static let lookEvery: UInt64 = 250_000_000

    init(_ job: BatchJob, _ api: NodeAPI) {
        self.api = api
        self.job = job
    }

    /// - Parameters:
    ///   - text: the text that contains `line`.
    ///   - isWanted: called four times a second. When it returns false, the request is cancelled.
    /// - Throws: the error that kept the request from a complete response.
    func answer(
        _ line: BatchLine, _ text: [UInt8], standsInLine: Bool, isLastTry: Bool, on worker: WorkerContext,
        isWanted: @escaping () -> Bool
    ) async throws(TransportError) -> LineAnswer {
        let cancellation = RequestCancellation(loop: worker.loop)
        let sink = LineSink(cancellation)
        let call = Call(
            try client(line, text), to: sink, cancellation, on: worker, requestID: RequestID.make(worker), entry: api.entry,
            startedAt: worker.loop.now)
        call.route = Route(rawValue: Int(line.route.rawValue))
        call.batch = standsInLine ? .standsInLine : .comesAgain
        call.isLastTry = isLastTry
        let ticker = Ticker(loop: worker.loop, every: Self.lookEvery) {
            if isWanted() { return true }
            cancellation.receiverLeft()
            return false
        }
        defer { ticker.stop() }
        do throws(APIError) {
            let caller = try job.caller(api.facts.keys, at: api.router.me, nowSeconds: NodeAPI.nowSeconds)
            try api.checkBlocks(caller)
            call.caller = caller
        } catch {
            if error.code == BatchJob.waitsForMaker, !hasLogged.exchange(true, ordering: .relaxed) {
                api.control.log(.warning, "\(job.id) waits: \(error.message)")
            }
            await error.send(sink, .openAI) { call.fields($0) }
            return try sink.answer()
        }
        await api.answer(call, InferenceWork(route: line.route))
        return try sink.answer()
    }

    private func client(_ line: BatchLine, _ text: [UInt8]) throws(TransportError) -> RequestBytes {
        let path = line.route.path
        var request = RequestText(UnsafeBufferPointer(start: path.utf8Start, count: path.utf8CodeUnitCount))
        request.field("Content-Type".utf8, "application/json".utf8)
        for (name, value) in job.manifest.fields { request.field(name.utf8, value.utf8) }
        text.withUnsafeBytes { request.end(body: UnsafeRawBufferPointer(rebasing: $0[line.body])) }
        do throws(HTTPSyntaxError) { return try RequestBytes(request) } catch {
            throw TransportError(.protocolViolation, error.reason)
        }
    }
}

/// Collects the response to one line of a batch.
private final class LineSink: ResponseSink {
    private(set) var status = 0
    private(set) var headIsOut = false
    var answersWithEvents = false
    private let cancellation: RequestCancellation
    private var fields: [(name: String, value: String)] = []
    private var body: [UInt8] = []
    private var isWhole = false
    private var fault: TransportError?

    init(_ cancellation: RequestCancellation) { self.cancellation = cancellation }

    /// The complete response.
    ///
    /// - Throws: the error that interrupted it.
    func answer() throws(TransportError) -> LineAnswer {
        guard isWhole else {
            throw fault ?? cancellation.reason ?? TransportError(.connectionLost, "the answer broke off")
        }
        func told(_ name: String) -> String? { fields.first { $0.name == name }?.value }
        return LineAnswer(
            status: status, requestID: told("x-request-id") ?? "", site: told("x-mesh-site") ?? "",
            retryAfterSeconds: told("retry-after").flatMap { Int($0) }, isFinal: told("x-should-retry") == "false",
            body: body)
    }

    func startAnswer(_ status: Int) { self.status = status }

    func field(name: UnsafeRawBufferPointer, value: UnsafeRawBufferPointer) {
        fields.append((String(decoding: name, as: UTF8.self).lowercased(), String(decoding: value, as: UTF8.self)))
    }

    func retractAnswer() {
        status = 0
        fields = []
    }

    func endFields(_ framing: AnswerFraming) { headIsOut = true }
    func flush() async throws(TransportError) {}

    func write(_ bytes: UnsafeRawBufferPointer) async throws(TransportError) {
        if let reason = cancellation.reason { throw reason }
        guard body.count + bytes.count <= LineAnswer.bytesAllowed else {
            let error = TransportError(.limitExceeded, "the answer has more than \(LineAnswer.bytesAllowed) bytes")
            fault = error
            throw error
        }
        body.append(contentsOf: bytes)
    }

    func finishAnswer() async throws(TransportError) { isWhole = true }
    func abort(_ error: TransportError) { cancellation.receiverLeft() }
    func sayProcessing(every interval: UInt64) {}
}

extension BatchJob {
    /// Code of an error that ends when the batch's maker is seen again, or their token is configured.
    static let waitsForMaker = "batch_waits_for_maker"

    /// Whose request each line is. Asked before each, since what the maker may do can end at any time: their API key or static token,
    /// their membership of groups, their role.
    ///
    /// - Parameter me: the node that runs the batch.
    func caller(_ keys: KeyStore?, at me: NodeID, nowSeconds: UInt64) throws(APIError) -> Caller {
        guard let maker else {
            throw APIError(403, type: "permission_error", code: "access_denied", "it is not known who made the batch")
        }
        let identity = maker.current.user.identity
        guard let keys else { return Caller(user: maker.current.user, role: .user) }
        var token = token
        if identity.isStatic, manifest.key == nil, KeptID(id)?.keeper != me {
            // Taken over from another node, whose static tokens this one may not have yet.
            guard let known = keys.staticToken(identity.staticName) else {
                throw waits("the static token \(identity.staticName) that made it is not in this node's configuration")
            }
            token = token ?? known
        }
        do throws(AccessRefusal) { try keys.checkRole(of: identity, nowSeconds: nowSeconds) } catch {
            if error.part == .authenticationAge { throw waits(error.description) }
        }
        let found =
            manifest.key.map { keys.identify(id: $0, nowSeconds: nowSeconds) }
            ?? keys.identify(maker, token: token, nowSeconds: nowSeconds)
        switch found {
        case .caller(let caller): return caller
        case .refused(let refusal):
            if refusal.code == "key_sleeps" { throw waits(refusal.message) }
            throw APIError(refusal.status, type: "permission_error", code: refusal.code, refusal.message)
        default:
            throw APIError(
                403, type: "permission_error", code: "key_revoked", "the API key that made the batch is no longer good")
        }
    }

    private func waits(_ message: String) -> APIError {
        APIError(503, type: "server_error", code: Self.waitsForMaker, message)
    }
}
