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
    var wordsOfBreak: ServerWords? { source.wordsOfBreak }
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
                if isEventStream, var pass = beginPass() {
                    if !rewriteAtOnce(&pass) { try await finish(&pass) }
                    end(pass)
                }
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

    /// Some complete events on their way through the rewriters.
    private struct Pass {
        let received: UnsafeRawBufferPointer
        /// How many rewriters have had them, and what the last one has written.
        var count = 0
        var events: [UInt8]?

        func withInput<Value>(_ body: (UnsafeRawBufferPointer) -> Value) -> Value {
            events?.withUnsafeBytes(body) ?? body(received)
        }

        func rewritten(by rewriter: any ResponseRewriter) -> Pass {
            var next: [UInt8] = []
            withInput { rewriter.rewrite(events: $0, into: &next) }
            return Pass(received: received, count: count + 1, events: next)
        }
    }

    private func beginPass() -> Pass? {
        let completeBytes = boundaries.completeEvents(buffer.readable)
        return completeBytes > 0 ? Pass(received: UnsafeRawBufferPointer(rebasing: buffer.readable[..<completeBytes])) : nil
    }

    private func end(_ pass: Pass) {
        output = pass.events?[...] ?? []
        buffer.consume(pass.received.count)
        boundaries.consumed(pass.received.count)
    }

    /// Goes on for as long as nothing has to be reserved or waited for, which for a token is to the end.
    ///
    /// - Returns: whether the pass is complete.
    private func rewriteAtOnce(_ pass: inout Pass) -> Bool {
        guard hasBegun else { return false }
        while pass.count < rewriters.count, pass.events?.isEmpty != true {
            let rewriter = rewriters[pass.count]
            guard pass.withInput({ $0.count + rewriter.repeatedBytes(after: $0) }) <= MemoryAccount.freeBytes else {
                return false
            }
            pass = pass.rewritten(by: rewriter)
            if rewriter.hasPendingWork { return false }
        }
        return true
    }

    @inline(never)
    private func finish(_ pass: inout Pass) async throws(TransportError) {
        let received = pass.received
        // An error in place of the response is left to the relay, which needs its status.
        if !hasBegun, await offLoop(.scanning(received.count), { self.beginWithError(received) }) {
            pass.events = Array(received)
            return
        }
        while true {
            if pass.count > 0, rewriters[pass.count - 1].hasPendingWork, var events = pass.events.take() {
                await rewriters[pass.count - 1].finishPendingWork(&events)
                pass.events = events
            }
            guard pass.count < rewriters.count, pass.events?.isEmpty != true else { return }
            let rewriter = rewriters[pass.count]
            let (count, repeated) = pass.withInput { ($0.count, rewriter.repeatedBytes(after: $0)) }
            pass = try await offLoop(.parsing(count + repeated)) { [pass] () throws(TransportError) in
                if count + repeated > MemoryAccount.freeBytes {
                    // An array that grows is copied.
                    try self.reserve((pass.events?.count ?? 0) + pass.withInput(rewriter.workingMemory) + 2 * repeated)
                }
                return pass.rewritten(by: rewriter)
            }
        }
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
        // An error in place of the response is left to the relay, which needs its status.
        let isError = buffer.count <= RelayLimits.maxRejectionBytes && StreamFault(body: buffer.readable) != nil
        buffer.release()
        for rewriter in rewriters where !isError {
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
