import Base
import CLinux
import Dialects
import Globus
import Transport
import Trust

/// The channel through which one task's function sends back its response, authenticated by a secret that only this task was given.
final class Callback: Sendable {
    /// A version 4 UUID that identifies the task in the callback URL.
    let name: String
    /// 43 characters of base64url: 256 bits.
    let secret: String
    let response = ResponseChannel()
    fileprivate let userEndpoint: String
    /// Model, endpoint and request, for messages.
    let fields: String
    let report: @Sendable (TaskEvent) -> Void

    private struct State {
        var startAction: (@Sendable () -> Void)?
        var isClaimed = false
        var hasStarted = false
        var isStalled = false
        var failure: TaskFailure?
        var wordsOfBreak: ServerWords?
        /// The last events of FIRST's function, held back: `[DONE]` must not be sent until the task's result confirms that nothing was lost.
        var heldEnd: [UInt8] = []
        var isDone = false
        var doneAction: (@Sendable () -> Void)?
    }
    private let state = Locked(State())

    fileprivate init(
        name: String, secret: String, userEndpoint: String, fields: String, report: @escaping @Sendable (TaskEvent) -> Void
    ) {
        self.name = name
        self.secret = secret
        self.userEndpoint = userEndpoint
        self.fields = fields
        self.report = report
    }

    /// Starts the response with the inference server's head.
    ///
    /// - Returns: false if no one will read the body.
    func begin(_ head: ResponseChannel.Head) -> Bool {
        // A 401 concerns the site's key, because the server never sees a user's token.
        guard head.status != 401 else {
            fail(.refusedKey)
            return false
        }
        report(.answered(byCallback: hasStarted))
        return response.begin(head)
    }

    /// Fails the response: with an error status if nothing was sent yet, otherwise in the stream. Only the first failure counts.
    func fail(_ failure: TaskFailure) {
        let isFirst = state.withLock { state in
            defer { state.failure = state.failure ?? failure }
            return state.failure == nil
        }
        guard isFirst else { return }
        report(.failed(failure))
        let head = ResponseChannel.Head(
            status: failure.status, contentType: "application/json", retryAfterSeconds: failure.retryAfterSeconds,
            isEndpointFault: failure.fault != .request)
        let words: ServerWords = "\(ServerWords(failure.message, quoting: failure.words)) (\(fields))"
        let body = ErrorBody(status: failure.status, code: ServerWords(failure.code), message: words).json
        end(with: head, body, orBreak: "\(failure.message) (\(fields))", saying: words)
    }

    /// Fails the response with the exception of FIRST's function, and with the server's own body if that has one.
    func fail(with exception: RemoteFailure, status: Int) {
        let words = ServerWords(exception.summary)
        let body =
            exception.upstreamBody.map { Array($0.utf8) }
            ?? ErrorBody(status: status, code: "upstream_error", message: words).json
        let head = ResponseChannel.Head(status: status, contentType: "application/json")
        end(with: head, body, orBreak: "the function has failed with the status \(status)", saying: words)
    }

    /// Sends an error response, or breaks the one that has begun.
    private func end(with head: ResponseChannel.Head, _ body: [UInt8], orBreak reason: String, saying words: ServerWords) {
        guard response.begin(head) else {
            state.withLock { $0.wordsOfBreak = $0.wordsOfBreak ?? words }
            response.end(TransportError(.connectionLost, reason))
            return
        }
        _ = response.offer(body)
        response.end()
    }

    var wordsOfBreak: ServerWords? { state.withLock { $0.wordsOfBreak } }

    /// - Parameter value: the function's first frame, or its result.
    func reportJob(in value: WireValue) {
        if let workers = value["workers"]?.integer, workers > 0 { report(.workersCounted(workers)) }
        if let job = value["endingJob"]?.text { report(.jobIsEnding(printable(job.utf8))) }
    }

    var failure: TaskFailure? { state.withLock { $0.failure } }

    /// Releases the waiting client because no worker has picked up the Globus task.
    func didStall() {
        state.withLock { $0.isStalled = true }
        response.end(TransportError(.cancelled, "no worker has picked up the Globus task"))
    }

    var isStalled: Bool { state.withLock { $0.isStalled } }

    /// Whether this is the task's secret; compared in constant time.
    func matchesSecret(_ presented: UnsafeRawBufferPointer) -> Bool {
        constantTimeEqual(Array(presented), Array(secret.utf8))
    }

    /// Claims the callback. Returns true only for the first connection, which delivers the response.
    func claim() -> Bool {
        state.withLock { state in
            defer { state.isClaimed = true }
            return !state.isClaimed
        }
    }

    /// Sets the action to run when the function starts; runs it immediately if the function has already started.
    func onStart(_ action: @escaping @Sendable () -> Void) {
        let hasStarted = state.withLock {
            if !$0.hasStarted { $0.startAction = action }
            return $0.hasStarted
        }
        if hasStarted { action() }
    }

    /// Records that the function is running.
    func didStart() {
        let action = state.withLock { state in
            state.hasStarted = true
            return state.startAction.take()
        }
        action?()
        report(.started)
    }

    var hasStarted: Bool { state.withLock { $0.hasStarted } }

    /// Holds back the last event of a FIRST stream until the task's result arrives.
    func holdEnd(_ event: [UInt8]) { state.withLock { $0.heldEnd = event } }

    /// Records that the function has sent everything; only the task's result is outstanding.
    func didFinish(_ event: [UInt8]) {
        let action = state.withLock { state in
            state.heldEnd = event
            state.isDone = true
            return state.doneAction.take()
        }
        action?()
    }

    /// True after `didFinish`; no more data is accepted.
    var isDone: Bool { state.withLock { $0.isDone } }

    /// Sets the action to run when the function reports that it is done.
    func onDone(_ action: @escaping @Sendable () -> Void) { state.withLock { $0.doneAction = action } }

    func takeHeldEnd() -> [UInt8] {
        state.withLock { state in
            defer { state.heldEnd = [] }
            return state.heldEnd
        }
    }
}

extension ErrorBody {
    /// The body of a response that is made here, but handled like a server's.
    fileprivate var json: [UInt8] {
        openAI(type: status == 429 ? "rate_limit_error" : status < 500 ? "invalid_request_error" : "server_error")
    }
}

/// The pending callbacks, by name.
final class CallbackTable: Sendable {
    private let pending = Locked<[String: Callback]>([:])
    /// When a running task last ended at each user endpoint, in monotonic nanoseconds.
    private let lastEnded = Locked<[String: UInt64]>([:])

    /// Creates a callback with a new name and secret. Close it when the task has ended.
    func make(at userEndpoint: String, fields: String, report: @escaping @Sendable (TaskEvent) -> Void) -> Callback {
        add(
            Callback(
                name: UUIDText.random(), secret: Random.token(), userEndpoint: userEndpoint, fields: fields, report: report))
    }

    /// Registers the callback of a task that `meshnode globus check` submits.
    func expect(name: String, secret: String, report: @escaping @Sendable (TaskEvent) -> Void) -> Callback {
        add(Callback(name: name, secret: secret, userEndpoint: "", fields: "request=\(name)", report: report))
    }

    private func add(_ callback: Callback) -> Callback {
        pending.withLock { $0[callback.name] = callback }
        return callback
    }

    func find(_ name: String) -> Callback? { pending.withLock { $0[name] } }

    func close(_ callback: Callback) {
        if callback.hasStarted {
            lastEnded.withLock {
                // Bound the table, because peers' offers also name user endpoints.
                if $0.count >= 1024 { $0.removeAll() }
                $0[callback.userEndpoint] = mesh_monotonic_ns()
            }
        }
        pending.withLock { _ = $0.removeValue(forKey: callback.name) }
    }

    /// Whether a task of any model is running at a user endpoint, or ended there within `seconds`.
    func hasWorked(at userEndpoint: String, withinSeconds seconds: Double) -> Bool {
        if let ended = lastEnded.withLock({ $0[userEndpoint] }), Double(mesh_monotonic_ns() - ended) < seconds * 1e9 {
            return true
        }
        return pending.withLock { $0 }.values.contains {
            $0.userEndpoint == userEndpoint && $0.hasStarted && $0.response.isOpen
        }
    }

    /// The number of pending callbacks.
    var count: Int { pending.withLock { $0.count } }
}

/// UUIDs as text (RFC 9562).
enum UUIDText {
    /// A random version 4 UUID, from OpenSSL's generator.
    static func random() -> String {
        var bytes = Random.bytes(16)
        bytes[6] = bytes[6] & 0x0f | 0x40
        bytes[8] = bytes[8] & 0x3f | 0x80
        let digits = Array(Digest.hex(bytes))
        var text = ""
        for (index, digit) in digits.enumerated() {
            if index == 8 || index == 12 || index == 16 || index == 20 { text.append("-") }
            text.append(digit)
        }
        return text
    }
}

/// Sanitizes the response head that a function reports, so that it is safe to send to a client.
enum FunctionResponseHead {
    /// Builds the head of a response that a function streams or returns.
    ///
    /// - Parameters:
    ///   - contentType: Used if it has at most 256 printable ASCII characters; JSON otherwise.
    ///   - retryAfter: Seconds, clamped to one hour.
    /// - Returns: nil unless the status is a final HTTP status, 200 to 599.
    static func head(status: Int?, contentType: String?, retryAfter: Int?, isBuffered: Bool = false)
        -> ResponseChannel.Head?
    {
        guard let status, (200...599).contains(status) else { return nil }
        return ResponseChannel.Head(
            status: status, contentType: text(contentType) ?? "application/json",
            retryAfterSeconds: retryAfter.map { min(max($0, 0), 3600) }, isBuffered: isBuffered)
    }

    private static func text(_ text: String?) -> String? {
        guard let text, !text.isEmpty, text.utf8.count <= 256, text.utf8.allSatisfy({ $0 >= 0x20 && $0 < 0x7f }) else {
            return nil
        }
        return text
    }
}
