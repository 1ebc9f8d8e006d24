import Base
import CLinux
import Trust
public import Transport

/// What one task's function may call back with: its answer, proven by a secret that only this task was given.
public final class Callback: Sendable {
    /// UUID version 4; names the task in the callback's address.
    public let name: String
    /// 43 characters of base64url: 256 bits.
    let secret: String
    public let answer = AnswerChannel()
    fileprivate let userEndpoint: String
    /// Model, endpoint and request, for messages.
    let fields: String
    let report: @Sendable (TaskEvent) -> Void

    private struct State {
        var startAction: (@Sendable () -> Void)?
        var isTaken = false
        var hasStarted = false
        var isStalled = false
        var failure: TaskFailure?
        /// Events of FIRST's function kept back: `[DONE]` is not true before the task's result says that nothing was lost.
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

    /// Begins the answer with the inference server's head.
    ///
    /// - Returns: false if nobody takes its body.
    public func begin(_ head: AnswerChannel.Head) -> Bool {
        // The server never sees a user's token.
        guard head.status != 401 else {
            fail(.refusedKey)
            return false
        }
        report(.answered(byCallback: hasStarted))
        return answer.begin(head)
    }

    /// Ends the answer: with a status of its own where nothing was sent yet, else in the stream. Only the first failure counts.
    public func fail(_ failure: TaskFailure) {
        let isFirst = state.withLock { state in
            defer { state.failure = state.failure ?? failure }
            return state.failure == nil
        }
        guard isFirst else { return }
        report(.failed(failure))
        let message = "\(failure.message) (\(fields))"
        answer.fail(
            AnswerChannel.Head(
                status: failure.status, contentType: "application/json", retryAfterSeconds: failure.retryAfterSeconds,
                isPlaceFault: failure.fault != .request),
            body: OpenAIError.body(message, code: failure.code, status: failure.status), else: message)
    }

    var failure: TaskFailure? { state.withLock { $0.failure } }

    /// No worker takes the task: its client stops waiting.
    func didStall() {
        state.withLock { $0.isStalled = true }
        answer.end(TransportError(.cancelled, "no worker has taken the task"))
    }

    var isStalled: Bool { state.withLock { $0.isStalled } }

    /// Whether this is the task's secret; in constant time.
    public func admits(_ given: UnsafeRawBufferPointer) -> Bool {
        constantTimeEqual(Array(given), Array(secret.utf8))
    }

    /// True for the one connection that brings the answer.
    public func take() -> Bool {
        state.withLock { state in
            defer { state.isTaken = true }
            return !state.isTaken
        }
    }

    /// Sets what is done when the function has shown that it runs; at once if it has already.
    func onStart(_ action: @escaping @Sendable () -> Void) {
        let hasStarted = state.withLock {
            if !$0.hasStarted { $0.startAction = action }
            return $0.hasStarted
        }
        if hasStarted { action() }
    }

    /// The function runs.
    public func started() {
        let action = state.withLock { state in
            state.hasStarted = true
            let action = state.startAction
            state.startAction = nil
            return action
        }
        action?()
        report(.started)
    }

    public var hasStarted: Bool { state.withLock { $0.hasStarted } }

    /// Keeps the last event of a FIRST stream until the task's result has come.
    public func holdEnd(_ event: [UInt8]) { state.withLock { $0.heldEnd = event } }

    /// The function says that it has sent all: only its task's result is missing.
    public func done(_ event: [UInt8]) {
        let action = state.withLock { state in
            state.heldEnd = event
            state.isDone = true
            let action = state.doneAction
            state.doneAction = nil
            return action
        }
        action?()
    }

    /// True after `done`: nothing more is taken.
    public var isDone: Bool { state.withLock { $0.isDone } }

    /// Sets what is done when the function has said that it is done.
    func onDone(_ action: @escaping @Sendable () -> Void) { state.withLock { $0.doneAction = action } }

    func takeHeldEnd() -> [UInt8] {
        state.withLock { state in
            defer { state.heldEnd = [] }
            return state.heldEnd
        }
    }
}

/// The callbacks that are awaited, by their names.
public final class CallbackTable: Sendable {
    private let open = Locked<[String: Callback]>([:])
    /// When a running task last ended at each user endpoint; monotonic nanoseconds.
    private let lastEnded = Locked<[String: UInt64]>([:])

    public init() {}

    /// A new name and secret; to be closed when the task has ended.
    func make(at userEndpoint: String, fields: String, report: @escaping @Sendable (TaskEvent) -> Void) -> Callback {
        add(
            Callback(
                name: UUIDText.random(), secret: Random.token(), userEndpoint: userEndpoint, fields: fields, report: report))
    }

    /// Awaits the answer of a task that `meshnode globus check` submits.
    public func expect(name: String, secret: String, report: @escaping @Sendable (TaskEvent) -> Void) -> Callback {
        add(Callback(name: name, secret: secret, userEndpoint: "", fields: "request=\(name)", report: report))
    }

    private func add(_ callback: Callback) -> Callback {
        open.withLock { $0[callback.name] = callback }
        return callback
    }

    public func find(_ name: String) -> Callback? { open.withLock { $0[name] } }

    public func close(_ callback: Callback) {
        if callback.hasStarted {
            lastEnded.withLock {
                // Peers' offers name user endpoints too.
                if $0.count >= 1024 { $0.removeAll() }
                $0[callback.userEndpoint] = mesh_monotonic_ns()
            }
        }
        open.withLock { _ = $0.removeValue(forKey: callback.name) }
    }

    /// Whether a task of any model runs at a user endpoint, or has just ended there.
    func hasWorked(at userEndpoint: String, withinSeconds seconds: Double) -> Bool {
        if let ended = lastEnded.withLock({ $0[userEndpoint] }), Double(mesh_monotonic_ns() - ended) < seconds * 1e9 {
            return true
        }
        return open.withLock { $0 }.values.contains { $0.userEndpoint == userEndpoint && $0.hasStarted && $0.answer.isOpen }
    }

    /// Awaited just now.
    public var count: Int { open.withLock { $0.count } }
}

/// UUIDs as text (RFC 9562).
enum UUIDText {
    /// Version 4: random, by OpenSSL's generator.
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
