import Glibc

/// Periodically signals to a client that its response is still pending.
final class KeepAliveTimer: TimerNode {
    /// Set only while keep-alives are wanted. A weak reference would slow down every retain and release of the exchange.
    var exchange: HTTPExchange?
    var interval: UInt64 = 0
    /// Whether the client is a node, and whether it has yet to hear that its request has arrived.
    var isForNode = false
    var owesAcknowledgment = false
    var makeEvent: (() -> [UInt8]?)?

    override func expired() { exchange?.sendKeepAlive() }
}

extension HTTPExchange {
    /// Sends a keep-alive after every `interval` nanoseconds of silence, so that proxies do not close the connection as idle: `102` (RFC 2518
    /// §10.1) before the response, or a comment between the events of a stream. Stops when the response ends. Only other nodes accept interim
    /// responses: for any other client, commit the head first.
    public func startKeepAlives(every interval: UInt64) { startKeepAlives(every: interval, isForNode: false) }

    /// - Parameter isForNode: the client is a node. Its request is then acknowledged after half a second, and cancelled if its host vanishes.
    public func startKeepAlives(every interval: UInt64, isForNode: Bool) {
        let timer = keepAliveTimer ?? KeepAliveTimer()
        keepAliveTimer = timer
        timer.exchange = self
        timer.interval = interval
        (timer.isForNode, timer.owesAcknowledgment) = (isForNode, isForNode)
        worker.loop.arm(timer, at: lastSentAt &+ (isForNode ? min(interval, Acknowledgment.nanoseconds / 4) : interval))
    }

    /// Adds an event to each keep-alive of a stream, where `makeEvent` returns one. Set nil before the next request.
    public func setKeepAliveEvents(_ makeEvent: (() -> [UInt8]?)?) {
        let timer = keepAliveTimer ?? KeepAliveTimer()
        keepAliveTimer = timer
        timer.makeEvent = makeEvent
    }

    func stopKeepAlives() {
        guard let keepAliveTimer else { return }
        worker.loop.disarm(keepAliveTimer)
        keepAliveTimer.exchange = nil
        if stream.isProbing { stream.setProbing(false) }
    }

    func sendKeepAlive() {
        guard let timer = keepAliveTimer, responseState != .done, stream.isOpen else { return }
        let now = worker.loop.now
        if timer.owesAcknowledgment && !isHeadCommitted || lastSentAt &+ timer.interval <= now {
            // Never interleave with a partial write. A slow reader still has data to read and needs no keep-alive.
            if !stream.isWriting, stream.isSocketWritable, !writeKeepAlive() { return stream.fail(.connectionLost) }
            lastSentAt = now
        }
        var next = lastSentAt &+ timer.interval
        if timer.isForNode {
            stream.setProbing(true)
            let limit = Stream.lostAfterMilliseconds
            if now &- startedAt >= limit * 1_000_000, stream.unansweredMilliseconds >= limit {
                return stream.abandon(TransportError(.unresponsive, "its host has not answered for \(limit / 1000) s"))
            }
            (timer.owesAcknowledgment, next) = (false, min(next, now &+ 1_000_000_000))
        }
        worker.loop.arm(timer, at: next)
    }

    /// Returns false if only a part was sent, which leaves the stream unusable.
    private func writeKeepAlive() -> Bool {
        // An open head may be in the output buffer, but none of it has been sent.
        guard responseState == .body else { return stream.sendNow(Self.processing) }
        guard respondsWithEvents, (try? stream.flushNow()) == true else { return true }
        if let event = keepAliveTimer?.makeEvent?() {
            // What is not sent now stays in the buffer.
            _ = (Array(":\n\n".utf8) + event).withUnsafeBytes(writeNow)
            return true
        }
        return stream.sendNow(isChunked ? "3\r\n:\n\n\r\n" : ":\n\n")
    }

    /// Sends `100 Continue`, unless reading the body has done so.
    ///
    /// - Parameter again: whether to send it even then.
    public func sendContinue(again: Bool = false) async throws(TransportError) {
        guard again || !body.sentContinue, responseState == .none else { return }
        body.sentContinue = true
        stream.output.append("HTTP/1.1 100 Continue\r\n\r\n")
        try await stream.flush()
    }

    /// An interim response to another node.
    public enum Notice: Int {
        /// The server has died under the request, and another gets it. The code is that of Early Hints (RFC 8297).
        case crashed = 103
        /// The request waits, until `100 Continue`. HTTP has no code for this, and clients ignore those that they do not know.
        case waiting = 199
    }

    /// Sends a notice if that needs no waiting, and the response has not begun.
    public func send(_ notice: Notice) {
        guard !isHeadCommitted, stream.isOpen, !stream.isWriting, stream.isSocketWritable else { return }
        let head: StaticString = notice == .crashed ? "HTTP/1.1 103 Early Hints\r\n\r\n" : "HTTP/1.1 199 Waiting\r\n\r\n"
        if !stream.sendNow(head) { stream.fail(.connectionLost) }
    }

    /// Sends one interim response now.
    public func sendInterim() async throws(TransportError) {
        precondition(responseState == .none, "an interim response must precede the final response")
        stream.output.append(Self.processing)
        try await stream.flush()
    }

    private static let processing: StaticString = "HTTP/1.1 102 Processing\r\n\r\n"
}
