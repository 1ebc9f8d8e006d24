import Dialects
import Transport

/// A response with its rewriters applied, in order.
final class RewrittenResponse<Source: ResponseSource>: ResponseSource {
    private let source: Source
    private let rewriters: [any ResponseRewriter]
    private var buffer = ByteBuffer()
    private var boundaries = EventBoundaryScanner()
    /// The output that is handed out last, and a copy of the piece returned from it.
    private var output: ArraySlice<UInt8> = []
    private var piece = ByteBuffer()
    /// The memory of the buffer, the output and the rewriters.
    private let reservation: Reservation
    private var isEnded = false
    /// Whether the stream has had an event with data.
    private var hasBegun = false
    let status: Int
    /// Read once, because a source's head is gone after its body has been read.
    let isEventStream: Bool

    init(_ source: Source, _ rewriters: [any ResponseRewriter], charging memory: MemoryAccount) {
        reservation = Reservation(memory)
        self.source = source
        self.rewriters = rewriters
        status = source.status
        isEventStream = source.isEventStream
    }

    var announcedLength: Int? { nil }
    func copyFields(to sink: any ResponseSink, from sender: HeaderForwarding.Party) {
        source.copyFields(to: sink, from: sender)
    }
    func didReceiveText() { source.didReceiveText() }
    func didReceiveLastChunk() { source.didReceiveLastChunk() }
    func ended(tokens: Int) { source.ended(tokens: tokens) }

    func nextBodyPart(deadline: UInt64) async throws(TransportError) -> UnsafeRawBufferPointer? {
        while output.isEmpty {
            if isEnded { return nil }
            if let part = try await source.nextBodyPart(deadline: deadline) {
                guard buffer.count + part.count <= RelayLimits.maxEventBytes else {
                    throw TransportError(.connectionLost, "the response is larger than \(RelayLimits.maxEventBytes) bytes")
                }
                buffer.append(part)
                if isEventStream { try await passEvents() }
            } else {
                isEnded = true
                if !isEventStream { try await passBody() }
            }
            try reserve(output.count)
        }
        piece.removeAll()
        output.prefix(Self.maxPieceBytes).withUnsafeBytes { piece.append($0) }
        output = output.count > Self.maxPieceBytes ? output.dropFirst(Self.maxPieceBytes) : []
        return piece.readable
    }

    private static var maxPieceBytes: Int { 256 << 10 }

    /// Reserves what is held, and some more. Steps of 64 KiB keep the budget's lock off the path of each token.
    private func reserve(_ more: Int) throws(TransportError) {
        let bytes = rewriters.reduce(buffer.capacity + more) { $0 + $1.heldBytes }
        do { try reservation.resize(to: (bytes + 0xFFFF) & ~0xFFFF) } catch { throw TransportError(error) }
    }

    private func passEvents() async throws(TransportError) {
        let completeBytes = boundaries.completeEvents(buffer.readable)
        guard completeBytes > 0 else { return }
        let received = UnsafeRawBufferPointer(rebasing: buffer.readable[..<completeBytes])
        defer {
            buffer.consume(completeBytes)
            boundaries.consumed(completeBytes)
        }
        // An error in place of the response is left to the relay, which needs its status.
        if !hasBegun, await offLoop(.scanning(completeBytes), { self.beginWithError(received) }) {
            return output = Array(received)[...]
        }
        var events: [UInt8]?
        for rewriter in rewriters where events?.isEmpty != true {
            let input = events
            func withInput<Value>(_ body: (UnsafeRawBufferPointer) -> Value) -> Value {
                input?.withUnsafeBytes(body) ?? body(received)
            }
            let (count, repeated) = withInput { ($0.count, rewriter.repeatedBytes(after: $0)) }
            var next = try await offLoop(.parsing(count + repeated)) { () throws(TransportError) in
                if count + repeated > MemoryAccount.freeBytes {
                    // An array that grows is copied.
                    try self.reserve((input?.count ?? 0) + withInput(rewriter.workingMemory) + 2 * repeated)
                }
                var next: [UInt8] = []
                withInput { rewriter.rewrite(events: $0, into: &next) }
                return next
            }
            await rewriter.finishPendingWork(&next)
            events = next
        }
        output = events?[...] ?? []
    }

    private func beginWithError(_ events: UnsafeRawBufferPointer) -> Bool {
        var rest = EventData(events)
        while let event = rest.next() {
            guard event.data != nil else { continue }
            hasBegun = true
            return StreamFault(event) != nil
        }
        return false
    }

    private func passBody() async throws(TransportError) {
        var body = try await offLoop(.scanning(buffer.count)) { () throws(TransportError) in
            try self.reserve(self.buffer.count)
            return Array(self.buffer.readable)
        }
        buffer.release()
        for rewriter in rewriters {
            body = try await offLoop(.parsing(body.count + rewriter.heldBytes)) { [body] () throws(TransportError) in
                if body.count + rewriter.heldBytes > MemoryAccount.freeBytes {
                    try self.reserve(body.count + body.withUnsafeBytes(rewriter.workingMemory))
                }
                return rewriter.rewrite(body: body, status: self.status)
            }
            if let fault = rewriter.fault { throw TransportError(.endOfStream, fault) }
            await rewriter.finishPendingWork(&body)
        }
        output = body[...]
    }
}
