import Base
import CCurl
import CLinux
import Glibc
import Synchronization

/// The thread that drives libcurl's multi handle, and its inbox for other threads.
final class WebThread: Sendable {
    enum Command: Sendable {
        case add(WebCall)
        case cancel(WebCallHandle)
        case stop
    }

    private let settings: WebClientSettings
    private let inbox = Locked<[Command]>([])
    private let isRunning = Locked(false)
    /// Only used on the web thread, except for `curl_multi_wakeup`, which is thread-safe. Freed in `deinit`, once no thread can reach this
    /// object.
    private nonisolated(unsafe) let multi: UnsafeMutableRawPointer?

    /// Initializes libcurl once per process, before any other use.
    private static let library: Bool = curl_global_init(Int(CURL_GLOBAL_DEFAULT)) == CURLE_OK

    init(_ settings: WebClientSettings) {
        self.settings = settings
        multi = Self.library ? curl_multi_init() : nil
        guard let multi else { return }
        _ = mesh_multi_long(multi, CURLMOPT_MAX_HOST_CONNECTIONS, max(1, settings.connectionsPerHost))
        _ = mesh_multi_long(multi, CURLMOPT_MAX_TOTAL_CONNECTIONS, WebLimits.connections)
        _ = mesh_multi_long(multi, CURLMOPT_MAXCONNECTS, WebLimits.idleConnections)
    }

    deinit { if let multi { curl_multi_cleanup(multi) } }

    /// Starts the thread if it is not running. Returns false if the multi handle or the thread could not be created.
    @discardableResult
    func start() -> Bool {
        isRunning.withLock { isRunning in
            if !isRunning, multi != nil { isRunning = startThread(name: "web") { self.run() } }
            return isRunning
        }
    }

    func stop() { send(.stop) }

    func add(_ call: WebCall) {
        guard !start() else { return send(.add(call)) }
        let error = WebError(.unreachable, "no thread or memory is left for libcurl", mayHaveArrived: false)
        call.finish(.failure(error))
    }

    func cancel(_ handle: WebCallHandle) {
        handle.cancel()
        send(.cancel(handle))
    }

    private func send(_ command: Command) {
        inbox.withLock { $0.append(command) }
        if let multi { curl_multi_wakeup(multi) }
    }

    private func run() {
        // libcurl may write to a closed socket, which must not kill the process.
        var pipe = sigset_t()
        sigemptyset(&pipe)
        sigaddset(&pipe, SIGPIPE)
        pthread_sigmask(SIG_BLOCK, &pipe, nil)
        guard let multi else { return }
        let transfers = WebTransfers(multi, settings)
        while true {
            for command in inbox.withLock({ exchange(&$0, with: []) }) {
                switch command {
                case .add(let call): transfers.add(call)
                case .cancel(let handle): transfers.cancel(handle)
                case .stop: return transfers.end()
                }
            }
            transfers.perform()
            curl_multi_poll(multi, nil, 0, transfers.waitMilliseconds(), nil)
        }
    }
}

/// The set of in-flight calls. Confined to the web thread.
final class WebTransfers {
    private let multi: UnsafeMutableRawPointer
    private let settings: WebClientSettings
    private var active: [UnsafeMutableRawPointer: WebTransfer] = [:]
    /// A lower bound on the earliest deadline of all calls, in monotonic nanoseconds.
    private var firstDeadline = UInt64.max
    /// Maximum idle sleep in milliseconds. New work wakes the thread earlier.
    private static let maxWaitMilliseconds: UInt64 = 60_000

    init(_ multi: UnsafeMutableRawPointer, _ settings: WebClientSettings) {
        self.multi = multi
        self.settings = settings
    }

    func add(_ call: WebCall) {
        guard !call.handle.isCancelled else { return call.finish(.failure(.cancelled(mayHaveArrived: false))) }
        guard let transfer = WebTransfer(call) else { return call.finish(.failure(.noMemory)) }
        if let error = transfer.prepare(settings) { return call.finish(.failure(error)) }
        guard curl_multi_add_handle(multi, transfer.easy) == CURLM_OK else { return call.finish(.failure(.noMemory)) }
        active[transfer.easy] = transfer
        firstDeadline = min(firstDeadline, call.handle.deadline)
    }

    func cancel(_ handle: WebCallHandle) {
        guard let transfer = active.values.first(where: { $0.call.handle === handle }) else { return }
        finish(transfer, .failure(.cancelled(mayHaveArrived: transfer.hasStartedSending)))
    }

    /// Performs pending I/O and finishes completed or expired calls.
    func perform() {
        var running: Int32 = 0
        curl_multi_perform(multi, &running)
        var left: Int32 = 0
        while let message = curl_multi_info_read(multi, &left) {
            guard message.pointee.msg == CURLMSG_DONE, let easy = message.pointee.easy_handle, let transfer = active[easy]
            else { continue }
            // The message is gone once its handle is removed.
            finish(transfer, transfer.outcome(of: mesh_message_result(message)))
        }
        let now = mesh_monotonic_ns()
        if now >= firstDeadline { expire(now) }
    }

    func waitMilliseconds() -> Int32 {
        let now = mesh_monotonic_ns()
        guard firstDeadline > now else { return 0 }
        // Round up, since waking early would only cause another wait.
        return Int32(min(Self.maxWaitMilliseconds, (firstDeadline - now) / 1_000_000 + 1))
    }

    func end() {
        for transfer in active.values {
            finish(transfer, .failure(.cancelled(mayHaveArrived: transfer.hasStartedSending)))
        }
    }

    /// Enforces deadlines. libcurl's own timeout does not run while a call waits for a connection.
    private func expire(_ now: UInt64) {
        for transfer in active.values where transfer.call.handle.deadline <= now {
            let message =
                "\(transfer.call.destination.name) did not send a complete response within \(transfer.call.request.timeoutSeconds) s"
            finish(transfer, .failure(WebError(.timedOut, message, mayHaveArrived: transfer.hasStartedSending)))
        }
        firstDeadline = active.values.reduce(UInt64.max) { min($0, $1.call.handle.deadline) }
    }

    private func finish(_ transfer: WebTransfer, _ outcome: WebOutcome) {
        curl_multi_remove_handle(multi, transfer.easy)
        active[transfer.easy] = nil
        transfer.call.finish(outcome)
    }
}

typealias WebOutcome = Result<WebResponse, WebError>

/// The state of a call that the waiting task and the web thread share.
final class WebCallHandle: Sendable {
    /// Monotonic nanoseconds.
    let deadline: UInt64
    private let cancelled = Atomic<Bool>(false)

    init(deadline: UInt64) { self.deadline = deadline }

    func cancel() { cancelled.store(true, ordering: .relaxed) }
    var isCancelled: Bool { cancelled.load(ordering: .relaxed) }
}

/// A call submitted to the web thread.
struct WebCall: Sendable {
    let request: WebRequest
    let destination: WebDestination
    let handle: WebCallHandle
    /// Resumed once, by the thread.
    let continuation: UnsafeContinuation<WebOutcome, Never>

    func finish(_ outcome: WebOutcome) { continuation.resume(returning: outcome) }
}
