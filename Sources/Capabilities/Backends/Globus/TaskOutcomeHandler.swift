import Base
import Dialects
import Globus
import Routing
import Transport
import Trust

/// Turns a task's outcome into a response, unless a callback has already delivered one.
///
/// A callback normally finishes the response it began. The outcome only settles what is still open, for example when the function died.
struct TaskOutcomeHandler {
    let style: FunctionStyle
    let isStream: Bool
    /// Whether the client's deadline is shorter than the endpoint's, in which case a timeout is not the endpoint's fault.
    let hasShortDeadline: Bool
    let log: @Sendable (String) -> Void

    func settle(_ outcome: ComputeOutcome, _ callback: Callback) {
        switch outcome {
        case .result(let serialized, _):
            do throws(WireError) {
                let value = try TaskResult.decode(serialized)
                switch style {
                case .meshnode: settleOurs(value, callback)
                case .first: settleFirst(value, callback)
                }
            } catch {
                fail(callback, 502, "globus_bad_result", "the Globus task's result cannot be read: \(error.message)")
            }
        case .failed(let text, _): settleFailure(RemoteFailure(exceptionText: text), callback)
        case .released: break
        case .lost(let reason): fail(callback, 502, "globus_task_lost", reason, isEndpointFault: true)
        case .deadline:
            // If the function never ran, the endpoint is at fault; if it ran, the request simply took too long.
            fail(
                callback, 504, "deadline_exceeded", "the Globus task did not end in time; it may still run at the endpoint",
                isEndpointFault: !callback.hasStarted && !hasShortDeadline)
        case .refused(let refusal):
            fail(
                callback, refusal.status, "globus_\(refusal.code.rawValue)", refusal.message,
                retry: refusal.retryAfterSeconds,
                isEndpointFault: refusal.isEndpointFault)
        }
    }

    // MARK: Our function

    private func settleOurs(_ value: WireValue, _ callback: Callback) {
        switch value["status"]?.text {
        case "returned":
            callback.reportJob(in: value)
            if let reason = value["why"]?.text {
                log("a function returned its response without streaming: \(callback.fields) reason=\(reason)")
            }
            let body =
                value["body"]?.text.map { Array($0.utf8) }
                ?? value["bodyBase64"]?.text.flatMap { Base64.decode($0) } ?? []
            let status = value["http"]?.integer
            let head = FunctionResponseHead.head(
                status: status, contentType: value["contentType"]?.text, retryAfter: value["retryAfter"]?.integer,
                isBuffered: isStream && status == 200)
            guard let head else {
                return fail(callback, 502, "globus_bad_result", "the function returned no valid HTTP status")
            }
            deliver(callback, head, body)
        case "streamed":
            // The last frame precedes the result, so a response that is still open was truncated in transit.
            callback.response.end(TransportError(.connectionLost, "the end of the response was lost in transit"))
        case "aborted":
            // The function was stopped by this node, or by whatever else listens at the callback address.
            let reason = value["why"]?.text ?? "the function was asked to stop"
            if callback.hasStarted {
                callback.response.end(TransportError(.cancelled, reason))
            } else {
                fail(
                    callback, 502, "globus_callback_refused",
                    "the function could not deliver its response to this node: \(reason)",
                    isEndpointFault: true)
            }
        case "failed":
            callback.fail(
                TaskFailure(
                    functionCode: value["code"]?.text ?? "upstream_failed",
                    message: value["message"]?.text ?? "the function could not reach its inference server"))
        default: fail(callback, 502, "globus_bad_result", "the function returned an unexpected result")
        }
    }

    // MARK: FIRST's function

    private func settleFirst(_ value: WireValue, _ callback: Callback) {
        let result: FIRSTResult
        do throws(WireError) {
            result = try FIRSTResult(value)
        } catch { return fail(callback, 502, "globus_bad_result", error.message) }
        let end = callback.takeHeldEnd()
        switch result {
        case .whole(let body):
            deliver(callback, ResponseChannel.Head(status: 200, contentType: "application/json"), Array(body.utf8))
        case .streamed(let report):
            if let failure = report.failure { return settleFailure(failure, callback) }
            guard report.isWhole else {
                let lost = (report.chunks ?? 0) - (report.chunksSent ?? 0)
                let message =
                    lost > 0
                    ? "\(lost) of \(report.chunks ?? 0) response chunks were lost between the function and this node"
                    : "the function could not send the whole response"
                return fail(callback, 502, "upstream_truncated", message)
            }
            guard callback.response.hasHead else {
                return fail(
                    callback, 502, "globus_stream_lost", "the function ended its stream but no data reached this node")
            }
            callback.report(.answered(byCallback: true))
            _ = callback.response.offer(end)
            callback.response.end()
        }
    }

    private func settleFailure(_ failure: RemoteFailure, _ callback: Callback) {
        if let status = failure.upstreamStatus, (400...599).contains(status) {
            if status == 401 { return callback.fail(.refusedKey) }
            callback.report(.answered(byCallback: false))
            return callback.fail(with: failure, status: status)
        }
        switch failure.kind {
        case .jobFailed:
            callback.fail(
                TaskFailure(
                    status: 503, code: "globus_job_failed", message: failure.summary, fault: .setup,
                    retryAfterSeconds: Int(TaskHistory.setupRetrySeconds)))
        case .workerLost, .managerLost, .notPermitted, .startFailed, .serializerRefused:
            fail(callback, 502, "globus_task_failed", "the Globus task failed: \(failure.summary)", isEndpointFault: true)
        case .resultTooLarge: fail(callback, 502, "globus_task_failed", "the Globus task failed: \(failure.summary)")
        case .raised, .other:
            callback.fail(
                TaskFailure(
                    status: 502, code: "globus_task_failed", message: "the Globus task failed",
                    words: ServerWords(failure.summary)))
        }
    }

    // MARK: The channel

    private func deliver(_ callback: Callback, _ head: ResponseChannel.Head, _ body: [UInt8]) {
        if callback.begin(head) {
            _ = callback.response.offer(body)
            callback.response.end()
        } else {
            callback.response.end(TransportError(.connectionLost, "the Globus task ended before the response was complete"))
        }
    }

    /// Fails the response: with an error status, or in the stream if it has already begun.
    private func fail(
        _ callback: Callback, _ status: Int, _ code: String, _ message: String, retry: Int? = nil,
        isEndpointFault: Bool = false
    ) {
        callback.fail(
            TaskFailure(
                status: status, code: code, message: message, fault: isEndpointFault ? .site : .request,
                retryAfterSeconds: retry))
    }
}

/// Why a task produced no response.
struct TaskFailure: Sendable, Equatable {
    /// Who is at fault. Only failures that no user can cause count against a site, so that one user cannot make a model unavailable to others.
    enum Fault: Sendable {
        case request
        /// The site is at fault. This may be transient, so it takes several in a row to fail the model.
        case site
        /// The site's job or configuration is at fault. Every task would fail the same way, and each could submit another job.
        case setup
    }

    var status: Int
    var code: String
    /// The log, the model's state and other users may show it.
    var message: String
    /// What the function or its server has said about this request.
    var words: ServerWords?
    var fault = Fault.request
    var retryAfterSeconds: Int?

    /// The whole reason, for the task of a start or of a check. Those carry no user's text.
    var messageForOwnRequest: String {
        let error = ErrorBody(status: status, message: ServerWords(message, quoting: words))
        return ErrorBody.messageForOwnRequest(status: status, body: error.openAI(type: code))
    }

    static let refusedKey = TaskFailure(
        status: 502, code: "upstream_unauthorized", message: "the server refuses the site's own key", fault: .setup)
}

extension TaskFailure {
    /// A failure that our function reports, in its `E` frame or its result.
    init(functionCode code: String, message: String) {
        let fault: Fault =
            switch code {
            case "missing_key", "server_not_allowed", "server_failed": .setup
            case "upstream_unreachable": .site
            default: .request
            }
        self.init(
            status: code == "upstream_timeout" ? 504 : code == "server_failed" ? 503 : 502, code: String(code.prefix(64)),
            message: String(message.prefix(1024)), fault: fault,
            retryAfterSeconds: code == "server_failed" ? Int(TaskHistory.setupRetrySeconds) : nil)
        // The other faults are found before the server has the request.
        guard fault == .request else { return }
        words = ServerWords(self.message)
        self.message = code == "upstream_timeout" ? "the inference server is too slow" : "the function has no whole answer"
    }
}
