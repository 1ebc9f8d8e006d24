import Glibc

/// Periodically signals to a client that its response is still pending.
final class KeepAliveTimer: TimerNode {
    /// Set only while keep-alives are wanted. A weak reference would slow down every retain and release of the exchange.
    var exchange: HTTPExchange?
    var interval: UInt64 = 0
    /// Response bytes sent as of the previous check.
    var sentBefore = 0

    override func expired() { exchange?.sendKeepAlive() }
}

extension HTTPExchange {
    /// Sends a keep-alive after every `interval` nanoseconds of silence, so that proxies do not close the connection as idle: `102` (RFC 2518
    /// §10.1) before the response, or a comment between the events of a stream. Stops when the response ends. Only for clients that accept
    /// interim responses, that is, other nodes.
    public func startKeepAlives(every interval: UInt64) {
        let timer = keepAliveTimer ?? KeepAliveTimer()
        keepAliveTimer = timer
        timer.exchange = self
        timer.interval = interval
        timer.sentBefore = bytesSent
        worker.loop.arm(timer, at: worker.loop.now &+ interval)
    }

    func stopKeepAlives() {
        guard let keepAliveTimer else { return }
        worker.loop.disarm(keepAliveTimer)
        keepAliveTimer.exchange = nil
    }

    func sendKeepAlive() {
        guard let keepAliveTimer, responseState != .done, stream.isOpen else { return }
        // Never interleave with a partial write. A slow reader still has data to read and needs no keep-alive.
        if !stream.isWriting, stream.isSocketWritable,
            let keepAliveBytes = keepAliveBytes(sentBefore: keepAliveTimer.sentBefore)
        {
            // Part of it may have been sent, so the stream is unusable.
            guard stream.sendNow(keepAliveBytes) else { return stream.fail(.connectionLost) }
        }
        keepAliveTimer.sentBefore = bytesSent
        worker.loop.arm(keepAliveTimer, at: worker.loop.now &+ keepAliveTimer.interval)
    }

    /// The keep-alive that can be sent now, if any.
    private func keepAliveBytes(sentBefore: Int) -> StaticString? {
        // The response head may be in the output buffer, but none of it has been sent.
        if responseState != .body || (bytesSent == 0 && !stream.output.isEmpty) { return Self.processing }
        guard respondsWithEvents, isChunked, stream.output.isEmpty, bytesSent == sentBefore else { return nil }
        return Self.comment
    }

    /// An HTTP chunk that holds an empty event-stream comment.
    private static let comment: StaticString = "3\r\n:\n\n\r\n"

    /// Sends one interim response now.
    public func sendInterim() async throws(TransportError) {
        precondition(responseState == .none, "an interim response must precede the final response")
        stream.output.append(Self.processing)
        try await stream.flush()
    }

    private static let processing: StaticString = "HTTP/1.1 102 Processing\r\n\r\n"
}
