import CLinux
import Synchronization

/// An HTTP client that runs libcurl on its own thread and can be used from any executor. It uses HTTP/2 if the server supports it.
///
/// Not for inference requests: `HTTPClientConnection` costs less than half as much, but supports neither proxies nor HTTP/2.
public final class WebClient: Sendable {
    public let settings: WebClientSettings
    private let thread: WebThread
    private let calls = Atomic<Int>(0)

    public init(_ settings: WebClientSettings = WebClientSettings()) {
        self.settings = settings
        thread = WebThread(settings)
        thread.start()
    }

    deinit { thread.stop() }

    /// Number of queued and in-flight calls. Tests use it to detect leaks.
    var callsInFlight: Int { calls.load(ordering: .relaxed) }

    /// Sends a request. Redirects are not followed, and cancelling the task aborts the call.
    ///
    /// Any HTTP status is returned as a response. A request with a body is never retried automatically, even if its connection fails.
    public func send(_ request: WebRequest) async throws(WebError) -> WebResponse {
        defer {
            calls.subtract(1, ordering: .relaxed)
            // The thread stops with this object, so keep it alive until the response arrives.
            withExtendedLifetime(self) {}
        }
        guard calls.add(1, ordering: .relaxed).newValue <= settings.maxCalls else {
            throw WebError(
                .tooManyCalls, "more than \(settings.maxCalls) calls to other services at once", mayHaveArrived: false)
        }
        guard !Task.isCancelled else { throw WebError.cancelled(mayHaveArrived: false) }
        let destination = try WebDestination(request.url)
        let handle = WebCallHandle(deadline: mesh_monotonic_ns() + UInt64(WebLimits.seconds(request.timeoutSeconds) * 1e9))
        let thread = thread
        let outcome = await withTaskCancellationHandler {
            await withUnsafeContinuation { continuation in
                thread.add(WebCall(request: request, destination: destination, handle: handle, continuation: continuation))
            }
        } onCancel: {
            thread.cancel(handle)
        }
        return try outcome.get()
    }
}

/// The configuration of a `WebClient`.
public struct WebClientSettings: Sendable {
    /// A PEM file of trusted roots that replaces the system's.
    public var caFile: String?
    /// An HTTP CONNECT proxy, `http://host:port`. Proxy environment variables are ignored even if this is nil.
    public var proxy: String?
    /// Hosts reached without the proxy, as libcurl's `CURLOPT_NOPROXY` reads them.
    public var noProxy: String?
    /// The node-wide proxy, used for the hosts that it covers if `proxy` is nil.
    public var nodeProxy: HTTPProxy?
    public var connectSeconds: Double = 10
    public var userAgent: String = "meshnode"
    /// Maximum connections to one host.
    public var connectionsPerHost: Int = 8
    /// Maximum queued and in-flight calls. Further calls fail.
    public var maxCalls: Int = 1024

    public init() {}
}

/// Fixed limits that apply to every call.
enum WebLimits {
    /// Upper bound on any request's timeout.
    static let timeoutSeconds = 86_400.0
    static func seconds(_ wanted: Double) -> Double { wanted > 0 ? min(wanted, timeoutSeconds) : 0 }
    /// Maximum number of response headers.
    static let maxResponseFields = 256
    /// Maximum size of a response head, in bytes.
    static let maxResponseHeadBytes = 64 << 10
    /// Maximum connections across all hosts.
    static let connections = 256
    /// Maximum idle connections retained for reuse.
    static let idleConnections = 64
    /// Idle time after which a connection is not reused.
    static let idleSeconds = 60
    /// The same for connections through a proxy, which closes idle ones.
    static let proxiedIdleSeconds = 45
    /// Maximum length of libcurl's message in an error.
    static let maxReasonCharacters = 200
}

/// A request to an external service, such as Globus Auth, Compute or Groups.
public struct WebRequest: Sendable {
    public var method: String
    /// `http` or `https`, absolute, without user and password.
    public var url: String
    /// Values are not logged: they hold secrets.
    public var fields: [(name: String, value: String)]
    public var body: [UInt8]?
    /// Streams the request body instead of `body`.
    public var source: (any WebBodySource)?
    /// Streams the response body instead of buffering it.
    public var sink: (any WebResponseSink)?
    /// Aborts the call after this long without traffic in either direction; nil disables the check.
    public var stallSeconds: Int?
    /// Timeout for the whole call, up to the last byte of the response.
    public var timeoutSeconds: Double
    /// Maximum size of the response body.
    public var maxResponseBytes: Int

    public init(
        method: String = "GET", url: String, fields: [(name: String, value: String)] = [], body: [UInt8]? = nil,
        timeoutSeconds: Double = 30, maxResponseBytes: Int = 16 << 20
    ) {
        self.method = method
        self.url = url
        self.fields = fields
        self.body = body
        self.timeoutSeconds = timeoutSeconds
        self.maxResponseBytes = maxResponseBytes
    }
}

/// A complete response.
public struct WebResponse: Sendable {
    public var status: Int
    /// Names in lower case.
    public var fields: [(name: String, value: String)]
    public var body: [UInt8]

    public init(status: Int, fields: [(name: String, value: String)], body: [UInt8]) {
        self.status = status
        self.fields = fields
        self.body = body
    }

    /// The value of the first header with the given lowercase name.
    public func field(_ name: String) -> String? { fields.first { $0.name == name }?.value }
}

/// Supplies a streamed request body. It is called on the web thread and blocks it, so it suits commands, which make one call at a time, but not
/// nodes.
public protocol WebBodySource: Sendable {
    /// The total size; if nil, the body is sent chunked.
    var byteCount: Int? { get }
    /// Reads bytes into the buffer.
    ///
    /// - Returns: the number of bytes read, 0 at the end, or nil on failure, which aborts the call.
    func read(into room: UnsafeMutableRawBufferPointer) -> Int?
}

/// Receives a streamed response body. Like `WebBodySource`, it blocks the web thread.
public protocol WebResponseSink: Sendable {
    /// Whether to stream the body of this response. Otherwise it is buffered, subject to the size limit.
    func accepts(_ head: WebResponse) -> Bool
    /// - Returns: false to abort the call.
    func take(_ piece: UnsafeRawBufferPointer) -> Bool
}
