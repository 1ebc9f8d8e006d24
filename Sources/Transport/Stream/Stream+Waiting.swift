import CLinux
import Glibc

/// Waits for bytes, and for room for them.
extension Stream {
    /// Waits until bytes may have come.
    func waitReadable() async throws(TransportError) {
        try checkOpen()
        while !canRead {
            try checkReadDeadline()
            await waitForBytes()
            try checkOpen()
        }
        timedOutReading = false
    }

    /// Throws once after `readDeadline` has ended a wait.
    func checkReadDeadline() throws(TransportError) {
        guard timedOutReading else { return }
        timedOutReading = false
        throw TransportError.timedOut
    }

    /// Suspends until bytes may have come, the stream has failed, or `readDeadline` has passed.
    @inline(__always)
    func waitForBytes() async {
        precondition(readWaiter == nil, "two tasks read one stream")
        await withUnsafeContinuation { waiter in
            readWaiter = waiter
            rearm()
        }
    }

    /// Waits until bytes may be sent.
    func waitWritable() async throws(TransportError) {
        try checkOpen()
        writeDeadline = loop.now &+ writeTimeout
        while !canWrite {
            if timedOutWriting {
                timedOutWriting = false
                throw TransportError(.timedOut, "the peer took no data for \(writeTimeout / 1_000_000_000) s")
            }
            precondition(writeWaiter == nil, "two tasks write one stream")
            await withUnsafeContinuation { waiter in
                writeWaiter = waiter
                rearm()
            }
            try checkOpen()
        }
        timedOutWriting = false
    }

    /// Ends the connection when what was sent is not acknowledged for this long: a firewall forgot it, or a machine is gone.
    public func limitSilence(milliseconds: Int32) {
        _ = mesh_setsockopt(descriptor, Int32(IPPROTO_TCP), TCP_USER_TIMEOUT, milliseconds)
    }

    /// Waits until the peer's TCP has acknowledged all that was flushed, for `writeTimeout` at most.
    public func waitAcknowledged() async throws(TransportError) {
        let (alarm, deadline) = (Alarm(loop: loop), loop.now &+ writeTimeout)
        while true {
            try checkOpen()
            if mesh_unacknowledged(descriptor) == 0 { return }
            if peerHungUp { throw .connectionLost }
            guard loop.now < deadline else {
                throw TransportError(.timedOut, "nothing was acknowledged for \(writeTimeout / 1_000_000_000) s")
            }
            await alarm.sleep(nanoseconds: 10_000_000)
        }
    }

    /// Waits until bytes may have come at this stream or, where there is one, at another, one of them has failed, or `deadline`
    /// (monotonic nanoseconds) has passed. The next read shows which.
    public func waitForNews(or other: Stream?, until deadline: UInt64) async {
        readDeadline = deadline
        other?.readDeadline = deadline
        if let other {
            precondition(other !== self && other.loop === loop)
            await Self.waitForNews(self, other)
        } else {
            do throws(TransportError) { try await waitReadable() } catch {}
        }
        for stream in [self, other] {
            stream?.readDeadline = .max
            stream?.timedOutReading = false
        }
    }

    /// Waits until either of two streams may have new bytes, has failed, or its deadline has passed.
    static func waitForNews(_ first: Stream, _ second: Stream) async {
        for stream in [first, second] where stream.canRead || stream.failure != nil || !stream.isOpen { return }
        await withUnsafeContinuation { waiter in
            first.readWaiter = waiter
            second.readWaiter = waiter
            first.rival = second
            second.rival = first
            first.rearm()
            second.rearm()
        }
    }
}
