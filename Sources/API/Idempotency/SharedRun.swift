import APITypes
import Base
import Gossip
import LocalModels
import Routing
import Selection
import Synchronization
import Transport
import Trust

extension NodeAPI {
    private static let maxKeyBytes = 255

    /// Serves a request that has an `Idempotency-Key` from the single run shared by all requests with that key.
    ///
    /// - Returns: false if the request must be handled normally.
    @inline(never)
    func runIdempotently(_ call: HTTPCall, _ work: InferenceWork) async throws(APIError) -> Bool {
        let exchange = call.exchange
        guard exchange.request.head.first(.idempotencyKey) != nil, let requests = self.idempotency,
            let caller = call.caller
        else { return false }
        let keys = exchange.texts(.idempotencyKey)
        guard let key = keys.first, keys.count == 1, (1...Self.maxKeyBytes).contains(key.utf8.count) else {
            throw APIError(
                400, code: "invalid_header", parameter: "Idempotency-Key",
                "Idempotency-Key must be one value of 1 to \(Self.maxKeyBytes) bytes")
        }
        let body: Range<Int>
        do throws(HTTPSyntaxError) {
            body = try await call.readBody(limit: settings.bodyLimit)
        } catch { throw APIError(error) }
        let name = IdempotentRequests.Name(
            caller: caller.user.accountSubject, apiKey: caller.key?.id, path: exchange.path, key: key)
        let bytes = UnsafeRawBufferPointer(rebasing: exchange.headBytes[body])
        let digest = await offLoop(.scanning(body.count)) { Digest.sha256(bytes) }
        guard let claim = try await claimAtSite(name, body: digest, in: requests, for: call) else { return true }
        switch claim {
        case .full: return false
        case .bodyMismatch:
            throw APIError(
                422, code: "idempotency_key_reused", parameter: "Idempotency-Key",
                "this Idempotency-Key was used for another request: a retry has the same body, a new request a new key")
        case .first(let response, let reader):
            let run = IdempotentRequests.Run(name: name, response: response)
            let shared = SharedRun(
                caller: caller, requestID: call.id, kind: call.kind, canonicalRoute: call.canonicalRoute, work: work)
            let copy = try? await offLoop(.scanning(body.count)) { () throws(MemoryShortage) in
                IdempotentRequests.RequestBox(try exchange.request.copy(body: body))
            }
            guard let copy else {
                requests.forget(name, response)
                response.end(isComplete: false)
                return false
            }
            requests.start(run, copy, on: exchange.worker.index) { await self.execute(shared, $0, to: $1, $2, on: $3) }
            try await relay(response, reader, to: exchange) { call.writeOwnFields() }
        case .replay(let response, let reader):
            requests.replayed.add(1, ordering: .relaxed)
            try await relay(response, reader, to: exchange) { call.writeOwnFields(isReplayed: true) }
        }
        return true
    }

    /// Streams the shared response to one client, from its beginning.
    ///
    /// - Parameter ownFields: writes the headers that differ between its clients.
    func relay(_ response: SharedResponse, _ reader: Int, to exchange: HTTPExchange, ownFields: () -> Void)
        async throws(APIError)
    {
        defer { response.leave(reader, now: exchange.worker.loop.now) }
        do throws(TransportError) {
            while true {
                switch response.next(reader, wantsHead: !exchange.isHeadCommitted) {
                case .head(let head):
                    exchange.begin(head, ownFields: ownFields)
                    guard head.isEventStream else { continue }
                    // A reader waits only between whole events.
                    exchange.respondsWithEvents = true
                    exchange.startKeepAlives(every: meshState.timeouts.streamKeepAlive)
                    try await exchange.flush()
                case .bytes(let chunk): try await exchange.write(array: chunk)
                case .end: return try await exchange.finishResponse()
                case .wait(let waiter):
                    guard await waiter.wait(for: exchange.cancellation, deadline: .max) == .granted else { return }
                case .interrupted:
                    // Leave the response unfinished: closing the connection signals the truncation.
                    if exchange.isHeadCommitted || exchange.clientIsGone { return }
                    throw TransportError(.connectionLost, "the request did not run to completion")
                }
            }
        } catch {
            if exchange.isHeadCommitted || exchange.clientIsGone { return }
            throw APIError(502, type: "server_error", code: "mesh_upstream_failed", error.message, retryAfterSeconds: 1)
        }
    }
}

/// The one run of a request that several clients may wait for.
private struct SharedRun: Sendable {
    let caller: Caller
    let requestID: RequestID
    let kind: RouteKind
    let canonicalRoute: InferenceRoute?
    let work: InferenceWork
}

extension NodeAPI {
    private func execute(
        _ run: SharedRun, _ client: RequestBytes, to sink: SharedSink, _ cancellation: RequestCancellation,
        on worker: WorkerContext
    ) async {
        let call = Call(
            client, to: sink, cancellation, on: worker, id: run.requestID, entry: entry, startedAt: worker.loop.now)
        call.caller = run.caller
        call.kind = run.kind
        call.canonicalRoute = run.canonicalRoute
        call.isShared = true
        await serve(call, run.work)
    }
}

extension HTTPExchange {
    /// Writes the head of a shared response.
    func begin(_ head: SharedResponse.Head, ownFields: () -> Void) {
        startResponse(head.status)
        for field in head.fields {
            field.name.withUnsafeBytes { name in field.value.withUnsafeBytes { self.field(name: name, value: $0) } }
        }
        ownFields()
        endFields(head.length.map { .length($0) } ?? .streamed)
    }
}

extension HTTPCall {
    /// Writes the headers that a shared response lacks.
    func writeOwnFields(isReplayed: Bool = false) {
        echoRequestID(exchange)
        writeAllowedOrigin(to: exchange)
        if isReplayed { exchange.field("Idempotent-Replayed", "true") }
    }
}
