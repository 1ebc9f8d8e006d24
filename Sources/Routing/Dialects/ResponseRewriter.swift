import Transport

/// Transforms or inspects a response on its way to the client. Each instance handles one response on one worker.
public protocol ResponseRewriter: AnyObject {
    /// Rewrites complete server-sent events and appends the result to `output`.
    func rewrite(events: UnsafeRawBufferPointer, into output: inout [UInt8])
    /// Rewrites a complete, non-streamed body.
    func rewrite(body: [UInt8], status: Int) -> [UInt8]
    /// Why a complete body could not be rewritten, in which case another site may be tried; nil on success.
    var fault: String? { get }
    /// Waits for work that must finish before the client receives the latest output, and may append its result to `output`.
    func finishPendingWork(_ output: inout [UInt8]) async
}

extension ResponseRewriter {
    public var fault: String? { nil }
    public func finishPendingWork(_ output: inout [UInt8]) async {}
}

/// A response with its rewriters applied, in order.
final class RewrittenResponse<Source: ResponseSource>: ResponseSource {
    private let source: Source
    private let rewriters: [any ResponseRewriter]
    private var buffer = ByteBuffer()
    private var boundaries = EventBoundaryScanner()
    /// The chunk returned last.
    private var output = ByteBuffer()
    private var isEnded = false
    /// Whether the stream has had an event with data.
    private var hasBegun = false
    let status: Int
    /// Read once, because a source's head is gone after its body has been read.
    let isEventStream: Bool

    init(_ source: Source, _ rewriters: [any ResponseRewriter]) {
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
        output.removeAll()
        while output.isEmpty {
            if isEnded { return nil }
            if let part = try await source.nextBodyPart(deadline: deadline) {
                buffer.append(part)
                if isEventStream { await passEvents() }
                guard buffer.count <= RelayLimits.maxRewrittenBytes else {
                    throw TransportError(
                        .connectionLost, "the response is larger than \(RelayLimits.maxRewrittenBytes) bytes")
                }
            } else {
                isEnded = true
                if !isEventStream { try await passBody() }
            }
        }
        return output.readable
    }

    private func passEvents() async {
        let completeBytes = boundaries.completeEvents(buffer.readable)
        guard completeBytes > 0 else { return }
        var events = Array(buffer.readable[..<completeBytes])
        buffer.consume(completeBytes)
        boundaries.consumed(completeBytes)
        // An error in place of the response is left to the relay, which needs its status.
        if !hasBegun, events.withUnsafeBytes(beginWithError) { return output.append(events) }
        for rewriter in rewriters where !events.isEmpty {
            var next: [UInt8] = []
            events.withUnsafeBytes { rewriter.rewrite(events: $0, into: &next) }
            await rewriter.finishPendingWork(&next)
            events = next
        }
        output.append(events)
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
        var body = Array(buffer.readable)
        buffer.removeAll()
        for rewriter in rewriters {
            body = rewriter.rewrite(body: body, status: status)
            if let fault = rewriter.fault { throw TransportError(.endOfStream, fault) }
            await rewriter.finishPendingWork(&body)
        }
        output.append(body)
    }
}
