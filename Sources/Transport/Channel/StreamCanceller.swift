/// Cancels a stream's pending operations from any thread.
///
/// `@unchecked Sendable`: only the reference crosses threads; the stream is accessed only on its own loop. The reference is weak so that it does
/// not retain a closed connection.
public final class StreamCanceller: @unchecked Sendable {
    private weak var stream: Stream?
    private let loop: Loop

    /// Must be called on the stream's loop.
    public init(_ stream: Stream) {
        self.stream = stream
        loop = stream.loop
    }

    /// Fails the stream asynchronously.
    public func cut() {
        Task(executorPreference: loop) { self.cutNow() }
    }

    private func cutNow() {
        loop.assertCurrent()
        stream?.fail(TransportError(.cancelled, "the operation was cancelled"))
    }
}
