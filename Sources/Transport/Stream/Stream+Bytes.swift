import CLinux
import Glibc

/// Bytes in and out.
extension Stream {
    /// Received in one go at most, so that one fast peer does not take a loop to itself.
    static let readBytes = 65_536

    /// Receives what there is into `input`: the number of bytes added, 0 at the peer's end of stream.
    ///
    /// - Parameter wanted: the least room to offer.
    public func fill(_ wanted: Int = 1024) async throws(TransportError) -> Int {
        while true {
            if let received = try fillNow(wanted) { return received }
            if tls?.mustSendFirst == true {
                try await waitWritable()
            } else {
                try checkReadDeadline()
                await waitForBytes()
            }
        }
    }

    /// Receives what there is into `input`, without waiting.
    ///
    /// - Returns: the number of bytes added, 0 at the peer's end of stream; nil: there is nothing just now.
    func fillNow(_ wanted: Int = 1024) throws(TransportError) -> Int? {
        try checkOpen()
        let received: Int?
        if let tls { received = try receiveSecure(tls, wanted) } else { received = canRead ? try receive(wanted) : nil }
        if received != nil { timedOutReading = false } else { input.releaseBlock() }
        return received
    }

    private func receive(_ wanted: Int) throws(TransportError) -> Int? {
        let space = input.room(wanted)
        let room = min(space.count, Self.readBytes)
        while true {
            let received = recv(descriptor, space.baseAddress, room, 0)
            if received >= 0 {
                // The socket is empty, and epoll reports its next byte.
                if received > 0, received < room, !peerHungUp { canRead = false }
                input.commit(received)
                return received
            }
            switch mesh_errno() {
            case EAGAIN:
                canRead = false
                return nil
            case EINTR: continue
            default: throw TransportError(.connectionLost, "receiving failed: \(systemMessage())")
            }
        }
    }

    /// Sends all of `output`.
    @inline(__always)
    public func flush() async throws(TransportError) {
        while try !flushNow() { try await waitToSend() }
    }

    /// Sends as much of `output` as the socket takes, without waiting.
    ///
    /// - Returns: true if all is sent.
    func flushNow() throws(TransportError) -> Bool {
        while !output.isEmpty {
            guard let sent = try send(output.readable) else { return false }
            output.consume(sent)
        }
        output.releaseBlock()
        return true
    }

    /// Sends `output` and then `bytes`, without copying them: they must stay where they are until this returns.
    public func flush(then bytes: UnsafeRawBufferPointer) async throws(TransportError) {
        try await flush()
        var position = 0
        while position < bytes.count {
            if let sent = try send(UnsafeRawBufferPointer(rebasing: bytes[position...])) {
                position += sent
            } else {
                try await waitToSend()
            }
        }
    }

    /// Waits after `send` has sent nothing. TLS may have to receive first.
    @inline(never)
    private func waitToSend() async throws(TransportError) {
        isWriting = true
        defer { isWriting = false }
        if tls?.mustReceiveFirst == true { try await waitReadable() } else { try await waitWritable() }
    }

    /// - Returns: the number of bytes sent; nil: the socket takes none just now.
    private func send(_ bytes: UnsafeRawBufferPointer) throws(TransportError) -> Int? {
        try checkOpen()
        if let tls { return try sendSecure(tls, bytes) }
        while true {
            let sent = Glibc.send(descriptor, bytes.baseAddress, bytes.count, Int32(MSG_NOSIGNAL))
            if sent >= 0 { return sent }
            switch mesh_errno() {
            case EAGAIN:
                canWrite = false
                return nil
            case EINTR: continue
            default: throw TransportError(.connectionLost, "sending failed: \(systemMessage())")
            }
        }
    }

    /// The socket takes a few bytes at once.
    var takesMore: Bool {
        var wanted = pollfd(fd: descriptor, events: Int16(POLLOUT), revents: 0)
        return poll(&wanted, 1, 0) == 1 && wanted.revents & Int16(POLLOUT) != 0
    }

    /// Sends a few bytes at once, before what stands in `output`; false if something is on its way out, or the socket does not take
    /// all of them: nothing can follow then.
    func sendNow(_ text: StaticString) -> Bool {
        guard isOpen, failure == nil, !isWriting else { return false }
        let bytes = UnsafeRawBufferPointer(start: text.utf8Start, count: text.utf8CodeUnitCount)
        return (try? send(bytes)) == bytes.count
    }

    /// Ends our direction and discards for a while what still comes, so that the peer can read our last words: closing a socket
    /// with unread bytes resets the connection.
    public func closeLingering() async {
        shutDownSecure()
        shutdown(descriptor, Int32(SHUT_WR))
        readDeadline = loop.now &+ 1_000_000_000
        var left = 1 << 20
        input.removeAll()
        do {
            while left > 0 {
                let received = try await fill()
                if received == 0 { break }
                left -= received
                input.removeAll()
            }
        } catch {}
        close()
    }
}
