/// Waiting for the socket to become readable or writable.
extension Stream {
    /// Waits until the socket may be readable.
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

    /// Suspends until the socket may be readable, the stream fails, or `readDeadline` passes.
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
                throw TransportError(.timedOut, "the peer accepted no data for \(writeTimeout / 1_000_000_000) s")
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

    /// Waits until this stream or `other` may be readable, either fails, or `deadline` (monotonic nanoseconds) passes. The next read shows which.
    public func waitForActivity(or other: Stream?, until deadline: UInt64) async {
        readDeadline = deadline
        other?.readDeadline = deadline
        if let other {
            precondition(other !== self && other.loop === loop)
            await Self.waitForActivity(self, other)
        } else {
            do throws(TransportError) { try await waitReadable() } catch {}
        }
        for stream in [self, other] {
            stream?.readDeadline = .max
            stream?.timedOutReading = false
        }
    }

    /// Waits until either of two streams may have new bytes, has failed, or its deadline has passed.
    static func waitForActivity(_ first: Stream, _ second: Stream) async {
        for stream in [first, second] where stream.canRead || stream.failure != nil || !stream.isOpen { return }
        await withUnsafeContinuation { waiter in
            first.readWaiter = waiter
            second.readWaiter = waiter
            first.pairedStream = second
            second.pairedStream = first
            first.rearm()
            second.rearm()
        }
    }
}
