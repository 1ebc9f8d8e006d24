import Glibc

/// Periodically signals to a client that its response is still pending.
final class KeepAliveTimer: TimerNode {
    /// Set only while keep-alives are wanted. A weak reference would slow down every retain and release of the exchange.
    var exchange: HTTPExchange?
    var interval: UInt64 = 0

    override func expired() { exchange?.sendKeepAlive() }
}

extension HTTPExchange {
    /// Sends a keep-alive after every `interval` nanoseconds of silence, so that proxies do not close the connection as idle: `102` (RFC 2518
    /// §10.1) before the response, or a comment between the events of a stream. Stops when the response ends. Only other nodes accept interim
    /// responses: for any other client, commit the head first.
    public func startKeepAlives(every interval: UInt64) {
        let timer = keepAliveTimer ?? KeepAliveTimer()
        keepAliveTimer = timer
        timer.exchange = self
        timer.interval = interval
        worker.loop.arm(timer, at: lastSentAt &+ interval)
    }

    func stopKeepAlives() {
        guard let keepAliveTimer else { return }
        worker.loop.disarm(keepAliveTimer)
        keepAliveTimer.exchange = nil
    }

    func sendKeepAlive() {
        guard let keepAliveTimer, responseState != .done, stream.isOpen else { return }
        if lastSentAt &+ keepAliveTimer.interval <= worker.loop.now {
            // Never interleave with a partial write. A slow reader still has data to read and needs no keep-alive.
            if !stream.isWriting, stream.isSocketWritable, !writeKeepAlive() { return stream.fail(.connectionLost) }
            lastSentAt = worker.loop.now
        }
        worker.loop.arm(keepAliveTimer, at: lastSentAt &+ keepAliveTimer.interval)
    }

    /// Returns false if only a part was sent, which leaves the stream unusable.
    private func writeKeepAlive() -> Bool {
        // An open head may be in the output buffer, but none of it has been sent.
        guard responseState == .body else { return stream.sendNow(Self.processing) }
        guard respondsWithEvents, (try? stream.flushNow()) == true else { return true }
        return stream.sendNow(isChunked ? "3\r\n:\n\n\r\n" : ":\n\n")
    }

    /// Sends `100 Continue`, unless reading the body has done so.
    public func sendContinue() async throws(TransportError) {
        guard !body.sentContinue, responseState == .none else { return }
        body.sentContinue = true
        stream.output.append("HTTP/1.1 100 Continue\r\n\r\n")
        try await stream.flush()
    }

    /// Sends one interim response now.
    public func sendInterim() async throws(TransportError) {
        precondition(responseState == .none, "an interim response must precede the final response")
        stream.output.append(Self.processing)
        try await stream.flush()
    }

    private static let processing: StaticString = "HTTP/1.1 102 Processing\r\n\r\n"
}
