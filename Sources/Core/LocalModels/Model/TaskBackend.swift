import Dialects
import Transport

/// Runs each request as a task at a remote endpoint. The module `Backends` implements it for Globus Compute.
package protocol TaskBackend: AnyObject, Sendable {
    /// UUID of the function that tasks run; nil until it is registered.
    var function: String? { get }
    /// The current wait before a task is submitted, in seconds.
    var queueSeconds: Double? { get }
    /// Whether a task keeps running after its client disconnects: a function that does not stop itself cannot be stopped.
    var outlivesClients: Bool { get }

    /// Why a task would fail now; nil if one may be submitted.
    ///
    /// - Parameter now: monotonic nanoseconds.
    func unavailableReason(of model: String, at site: String, requestID: String, now: UInt64) -> String?
    /// - Parameter slot: held until the task ends, even if its client is gone.
    func submit(_ order: TaskOrder, holding slot: HeldSlot?) throws(TaskRefusal) -> any SubmittedTask
    /// Submits a request for one token, which makes the endpoint start a job where it has none.
    func warmUp(onFailure: @escaping @Sendable (String) -> Void)
}

/// An inference request, as a task carries it.
package struct TaskOrder {
    package let path: StaticString
    /// The client's JSON, with the server's name for the model.
    package let body: String
    package let isStream: Bool
    /// Whether the node has given the body a `cache_salt`.
    package let hasSalt: Bool
    package let requestID: String
    package let trace: TraceContext?
    /// How much longer the client waits.
    package let deadlineSeconds: Double

    package init(
        path: StaticString, body: String, isStream: Bool, hasSalt: Bool = false, requestID: String, trace: TraceContext?,
        deadlineSeconds: Double
    ) {
        self.path = path
        self.body = body
        self.isStream = isStream
        self.hasSalt = hasSalt
        self.requestID = requestID
        self.trace = trace
        self.deadlineSeconds = deadlineSeconds
    }
}

/// Why a task could not be submitted.
package struct TaskRefusal: Error {
    package enum Kind: Sendable {
        case unsupported, overloaded, unreachable
    }

    package let kind: Kind
    /// The HTTP status for the client.
    package let status: Int
    package let message: String
    package let retryAfterSeconds: Int?

    package init(_ kind: Kind, status: Int, _ message: String, retryAfterSeconds: Int? = nil) {
        self.kind = kind
        self.status = status
        self.message = message
        self.retryAfterSeconds = retryAfterSeconds
    }
}

/// An in-flight task. Its use ends with `didComplete` or `abandon`.
package protocol SubmittedTask: Sendable {
    /// Delivers the response, whether it comes by callback or in the task's result.
    var response: ResponseChannel { get }
    /// What the caller is told if the task has failed after its response began.
    var wordsOfBreak: ServerWords? { get }
    /// Whether the service has accepted the task.
    var isAccepted: Bool { get }
    /// How long the service may take to accept the task when another site could run it, in nanoseconds.
    var acceptTimeout: UInt64 { get }
    /// Whether the task reports its start, so that `hasStarted` is reliable.
    var reportsStart: Bool { get }
    var hasStarted: Bool { get }
    /// The key=value fields that identify the task in messages.
    var logFields: String { get }

    /// The message for a task that no worker has picked up; nil for any other.
    func stallReason(at site: String) -> String?
    /// The client has received the whole response.
    func didComplete()
    /// Nobody reads the response any more.
    func abandon()
}

/// A slot that outlives its request, because an abandoned task keeps running.
package final class HeldSlot: Sendable {
    private let slot: Slot
    package init(_ slot: consuming Slot) { self.slot = slot }
}
