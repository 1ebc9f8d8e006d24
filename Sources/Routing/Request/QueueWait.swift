import Transport

/// An attempt that waits in a queue, and may leave it for another site.
final class QueueWait {
    unowned let request: InferenceRequest
    /// In monotonic nanoseconds.
    let since: UInt64
    /// Whether the attempt was ended so that the request can move.
    var isInterrupted = false

    init(_ request: InferenceRequest) {
        self.request = request
        since = request.loop.now
    }
}
