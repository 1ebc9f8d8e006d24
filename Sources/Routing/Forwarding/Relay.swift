import Base
import Glibc
import Gossip
import Transport

/// Relays one upstream response to the client.
///
/// Noncopyable, because the compiler would keep a copy for each call in the frame of a waiting stream.
struct Relay<Source: ResponseSource>: ~Copyable {
    let request: InferenceRequest
    let source: Source
    /// Site that runs the request, for the error event.
    let site: String
    /// Provides the failure of an attempt that a block ended.
    let router: Router
    /// Set if the upstream is one of this node's own servers.
    let server: InferenceServer?
    /// The timeout for the first byte of a stream, or nil to use the stall timeout.
    let wait: FirstByteWait?

    /// Maximum time between two chunks of the response, in nanoseconds.
    var stall: UInt64 { router.timeouts.stall }
    var deadline: UInt64 { request.deadline }
    var dialect: Dialect { request.dialect }
    /// Whether the usage event is dropped because the client did not ask for it.
    var dropsUsage: Bool { request.usageSplice != nil }
    var loop: Loop { request.loop }
    var nextDeadline: UInt64 { min(loop.now &+ stall, deadline) }

    /// Relays a response whose head has been read.
    ///
    /// - Parameter decorate: writes our own fields into the head.
    @inline(never)
    func run(decorate: (any ResponseSink) -> Void) async -> Attempt {
        let isStream = source.status == 200 && source.isEventStream
        if let partial = request.partialResponse, partial.isHeadSent {
            return await relayRest(of: partial, isStream: isStream)
        }
        if request.sink.isHeadCommitted {
            guard isStream else { return await relayErrorAsEvent() }
        } else {
            startResponse(isStream: isStream, decorate)
            guard isStream else {
                guard let body = source.takeCompleteBody(limit: RelayLimits.maxBufferedBodyBytes) else {
                    return await relayBody()
                }
                if let failure = endHead(before: body) { return failure }
                let progress = request.sink.finishNow(body: body)
                return progress == .done ? .answered : await finish(after: progress == .declined ? body : nil)
            }
        }
        if let partial = request.partialResponse { return await relayEvents(of: partial, decorate) }
        return await relayEvents(decorate)
    }

    /// Relays an error, or a response that the client gets in another dialect.
    @inline(never)
    func runRewritten(decorate: (any ResponseSink) -> Void) async -> Attempt {
        let rewriters = source.status >= 400 ? [ErrorRewriter(request.dialect)] : request.upstreamForm.rewriters
        return await Relay<RewrittenResponse<Source>>(
            request: request, source: RewrittenResponse(source, rewriters), site: site, router: router, server: server,
            wait: wait
        ).run(decorate: decorate)
    }

    @inline(never)
    private func startResponse(isStream: Bool, _ decorate: (any ResponseSink) -> Void) {
        let sink = request.sink
        sink.startResponse(source.status)
        source.copyFields(to: sink, from: server?.party ?? .otherSite)
        decorate(sink)
        guard isStream else { return }
        sink.field("Cache-Control", "no-cache")
        sink.field("X-Accel-Buffering", "no")
    }

    // MARK: Non-streamed responses

    /// Buffers a small response and sends it with its head in one write. A large one is forwarded as it arrives.
    @inline(never)
    private func relayBody() async -> Attempt {
        let announced = source.announcedLength
        request.inFlight.scratch.removeAll()
        var isComplete = false
        do throws(TransportError) {
            while request.inFlight.scratch.count <= RelayLimits.maxBufferedBodyBytes {
                guard let part = try await source.nextBodyPart(deadline: nextDeadline) else {
                    isComplete = true
                    break
                }
                request.inFlight.scratch.append(part)
            }
        } catch {
            request.sink.retractResponse()
            return failed(error)
        }
        if isComplete {
            // Without a declared length, a truncated response ends like a complete one.
            if announced == nil, source.status == 200, !isCompleteBody(request.inFlight.scratch.readable) {
                request.inFlight.scratch.removeAll()
                request.sink.retractResponse()
                return failed(TransportError(.endOfStream, "the response was truncated"))
            }
            if let failure = endHead(before: request.inFlight.scratch.readable) {
                request.inFlight.scratch.removeAll()
                return failure
            }
        } else {
            request.sink.endFields(announced.map { .length($0) } ?? .streamed)
        }
        do throws(TransportError) {
            try await request.sink.write(request.inFlight.scratch.readable)
            request.inFlight.scratch.removeAll()
            request.inFlight.scratch.releaseBlock()
        } catch { return .clientGone }
        return isComplete ? await finish() : await relayRest()
    }

    /// Ends the head of a response whose whole body has arrived, or retracts it and returns why another site should be tried.
    @inline(never)
    private func endHead(before body: UnsafeRawBufferPointer) -> Attempt? {
        source.didReceiveLastChunk()
        if request.canRetryWithLongerContext, ContextLengthError.matches(status: source.status, body) {
            request.sink.retractResponse()
            return .failed(ContextLengthError.failure(status: source.status, body, site: site))
        }
        if request.lengths != 0, source.status == 200, let tokens = request.inFlight.tap.reportedUsage.outputTokens {
            router.lengths.add(min(tokens, ResponseTap.maxTokenCount(in: body.count)), to: request.lengths)
        }
        request.sink.endFields(.length(body.count))
        return nil
    }

    /// False if the body is empty or an incomplete JSON object.
    private func isCompleteBody(_ body: UnsafeRawBufferPointer) -> Bool {
        guard let first = body.first(where: { $0 != 32 && $0 != 10 && $0 != 13 && $0 != 9 }) else { return false }
        guard first == UInt8(ascii: "{") else { return true }
        var visitor = NoFields()
        return (try? JSONScanner.object(body, visitor: &visitor)) != nil
    }

    private struct NoFields: JSONFieldVisitor {
        mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) {}
    }

    private func relayRest() async -> Attempt {
        while true {
            let part: UnsafeRawBufferPointer?
            do throws(TransportError) {
                part = try await source.nextBodyPart(deadline: nextDeadline)
            } catch {
                // The response is left unfinished, so closing the connection signals the truncation.
                return request.isAbandoned ? .clientGone : .interrupted(error.message)
            }
            guard let part else { return await finish() }
            do throws(TransportError) { try await request.sink.write(part) } catch { return .clientGone }
        }
    }

    /// Records the token count of a completed stream.
    func recordTokenCount(_ tokens: Int) {
        source.ended(tokens: tokens)
        if request.lengths != 0, tokens > 0 { router.lengths.add(tokens, to: request.lengths) }
    }

    /// - Parameter body: bytes to send first.
    @inline(never)
    func finish(after body: UnsafeRawBufferPointer? = nil) async -> Attempt {
        do throws(TransportError) {
            if let body { try await request.sink.write(body) }
            try await request.sink.finishResponse()
        } catch { return .clientGone }
        return .answered
    }

    func interruptionFailure(_ error: TransportError) -> RoutingFailure? {
        router.interruptionFailure(error, request.inFlight, site: site)
    }

    @inline(never)
    func failed(_ error: TransportError) -> Attempt {
        if request.isAbandoned { return .clientGone }
        if let failure = interruptionFailure(error) { return .failed(failure) }
        return .failed(RoutingFailure(.unreachable, status: 502, "site \(site) interrupted its response: \(error.message)"))
    }

    // MARK: Events

    /// Forwards each event as soon as it is complete. Sends an error event if the stream breaks.
    @inline(never)
    private func relayEvents(_ decorate: (any ResponseSink) -> Void) async -> Attempt {
        let stream = EventCutter(request.inFlight, StreamValidator(server?.rules ?? .openAI))
        if let early = await begin(stream, decorate) { return early }
        defer { request.inFlight.tap.textEvents = stream.observer.tokens }
        let forwarder = stream.validator == nil ? makeForwarder(stream) : nil
        var hasBufferedBytes = stream.holdsBytes
        while true {
            if let forwarder, stream.isBetweenEvents {
                do throws(TransportError) { try await forwarder.run(source) } catch { return .clientGone }
            }
            var part: UnsafeRawBufferPointer?
            if !hasBufferedBytes {
                do throws(TransportError) { part = try await source.nextBodyPart(deadline: nextDeadline) } catch {
                    return await interrupt(stream, after: error)
                }
                if part == nil { return await endEvents(stream) }
            }
            hasBufferedBytes = false
            if let end = await relay(part, of: stream) { return end }
        }
    }

    /// Waits for the beginning of a stream and ends the head. Returns nil unless the attempt ends there.
    @inline(never)
    private func begin(_ stream: EventCutter, _ decorate: (any ResponseSink) -> Void) async -> Attempt? {
        request.inFlight.scratch.removeAll()
        let early =
            if let validator = stream.validator { await holdFirstEvent(validator, decorate) } else { await holdFirstPart() }
        if let early { return early }
        do throws(TransportError) { try await beginEvents() } catch { return .clientGone }
        return nil
    }

    /// Sends the events that a part completes. Returns nil unless the stream ends there.
    ///
    /// - Parameter part: nil for the bytes that were held back with the head.
    @inline(never)
    private func relay(_ part: UnsafeRawBufferPointer?, of stream: EventCutter) async -> Attempt? {
        do throws(TransportError) {
            if stream.cut(part) {
                if stream.observer.finished { source.didReceiveLastChunk() }
                try await write(events: stream.events, haveText: stream.haveText)
                if stream.validator?.hasFault == true { return await interrupt(stream, after: nil) }
                stream.didSend()
            } else if !stream.hasSent {
                // Flush the head, so that the client sees that the response has started.
                try await request.sink.flush()
            }
        } catch { return .clientGone }
        return request.inFlight.scratch.count > request.route.maxEventBytes ? await interruptAtLargeEvent(stream) : nil
    }

    /// Ends a stream whose upstream has ended it.
    @inline(never)
    private func endEvents(_ stream: EventCutter) async -> Attempt {
        let observer = stream.observer
        // The server or another node may already have reported an error in the stream.
        let hasReportedError =
            switch dialect {
            case .anthropic: observer.hadErrorEvent
            // Clients wait for `response.failed`.
            case .responses: false
            case .openAI, .first: observer.hadErrorObject
            }
        guard observer.finished || hasReportedError else {
            let code = stream.validator != nil ? "upstream_truncated" : "upstream_incomplete"
            return await interrupt("the stream ended without its last event", code: code, observer)
        }
        if !hasReportedError { recordTokenCount(observer.tokens) }
        return await finish()
    }

    /// Returns nil unless the client has its own connection and receives the events unchanged.
    @inline(never)
    private func makeForwarder(_ stream: EventCutter) -> EventForwarder? {
        guard request.upstreamForm.rewriters.isEmpty, let client = request.sink as? HTTPExchange else { return nil }
        // The request stays in this buffer until the stream ends, and nothing points into it now.
        client.stream.input.shrinkToFit()
        return EventForwarder(
            stream, to: client, tap: request.inFlight.tap, stall: stall, deadline: deadline, dropsUsage: dropsUsage)
    }
}

enum RelayLimits {
    /// Maximum size of a buffered incomplete event.
    static let maxEventBytes = 1 << 20
    /// The same limit for image events, which contain whole images.
    static let maxImageEventBytes = 64 << 20
    /// Responses up to this size are buffered, so that a truncated one can be retried elsewhere.
    static let maxBufferedBodyBytes = 65_536
}

extension Relay {
    /// Holds back the head until the first bytes of the stream are in `scratch`. Until then, another site can be tried.
    ///
    /// - Returns: nil once they have arrived.
    @inline(never)
    func holdFirstPart() async -> Attempt? {
        do throws(TransportError) {
            if let part = try await firstPart() {
                request.inFlight.scratch.append(part)
                return nil
            }
            retract()
            return failed(TransportError(.endOfStream, "the stream ended before its first event"))
        } catch {
            retract()
            return failedWaiting(error)
        }
    }

    /// The first chunk of a stream.
    func firstPart() async throws(TransportError) -> UnsafeRawBufferPointer? {
        guard let wait else { return try await source.nextBodyPart(deadline: nextDeadline) }
        var part: UnsafeRawBufferPointer?
        do throws(TransportError) { part = try await source.nextBodyPart(deadline: wait.deadline) } catch {
            if router.shouldGiveUp(error, wait, now: loop.now) { throw error }
            part = try await source.nextBodyPart(deadline: wait.finalDeadline)
        }
        wait.ended(now: loop.now)
        return part
    }

    /// Prepares to send events: ends the head or, if the client got one while a model was starting, sends the routing headers as a comment.
    func beginEvents() async throws(TransportError) {
        guard request.sink.isHeadCommitted else {
            request.sink.endFields(.streamed)
            request.sink.respondsWithEvents = true
            return
        }
        if let originComment = request.originComment { try await request.sink.write(originComment) }
    }

    /// Discards the response head if it was not sent yet.
    func retract() {
        if !request.sink.isHeadCommitted { request.sink.retractResponse() }
    }
}

/// Cuts the parts of a stream into whole events, and checks and counts them. An incomplete event waits in the request's scratch buffer.
final class EventCutter {
    let validator: StreamValidator?
    fileprivate(set) var observer = StreamObserver()
    /// The valid events of the last `cut`, and whether each of them carries text.
    private(set) var events = UnsafeRawBufferPointer(start: nil, count: 0)
    private(set) var haveText = false
    private(set) var hasSent = false
    private let inFlight: InFlightRequest
    private var boundaries = EventBoundaryScanner()
    /// How many bytes of the scratch buffer the last `cut` covers.
    private var cutBytes = 0

    init(_ inFlight: InFlightRequest, _ validator: StreamValidator?) {
        self.inFlight = inFlight
        self.validator = validator
    }

    var holdsBytes: Bool { !inFlight.scratch.isEmpty }
    /// Whether the stream has begun, has not ended, and no event is incomplete.
    var isBetweenEvents: Bool { hasSent && !observer.finished && !holdsBytes }

    /// Finds the events that a part completes, and returns whether there are any. Call `didSend` once they are sent.
    ///
    /// - Parameter part: nil to cut what the scratch buffer holds.
    @inline(never)
    func cut(_ part: UnsafeRawBufferPointer?) -> Bool {
        if let part, !holdsBytes, boundaries.completeEvents(part) == part.count {
            boundaries.consumed(part.count)
            (events, cutBytes) = (part, 0)
        } else {
            // `completeEvents` remembers how much of the tail it has scanned, and only the tail is kept.
            if part == nil || !holdsBytes { boundaries = EventBoundaryScanner() }
            if let part { inFlight.scratch.append(part) }
            cutBytes = boundaries.completeEvents(inFlight.scratch.readable)
            guard cutBytes > 0 else { return false }
            events = UnsafeRawBufferPointer(rebasing: inFlight.scratch.readable[..<cutBytes])
        }
        if let valid = validator?.validate(events) { events = UnsafeRawBufferPointer(rebasing: events[..<valid]) }
        let others = observer.otherData
        observer.observe(events)
        haveText = observer.otherData == others
        return true
    }

    @inline(never)
    func didSend() {
        hasSent = true
        guard cutBytes > 0 else { return }
        inFlight.scratch.consume(cutBytes)
        if !holdsBytes { inFlight.scratch.release() }
        boundaries.consumed(cutBytes)
    }
}

/// Sends the ordinary events of a stream to an HTTP client directly from the event loop. A token costs one `recv` and one `send`, and wakes no
/// task. It declines anything that `Relay` must inspect: a partial event, the last event, or one that may have to be dropped.
final class EventForwarder: BodyForwarder {
    var nextDeadline: UInt64 { min(client.stream.now &+ stall, deadline) }
    private let stream: EventCutter
    private let client: HTTPExchange
    private let tap: ResponseTap
    private let stall: UInt64
    private let deadline: UInt64
    private let dropsUsage: Bool

    /// - Parameters:
    ///   - stall: maximum time between two chunks, in nanoseconds.
    ///   - deadline: the deadline for the whole stream, in monotonic nanoseconds.
    init(
        _ stream: EventCutter, to client: HTTPExchange, tap: ResponseTap, stall: UInt64, deadline: UInt64, dropsUsage: Bool
    ) {
        self.stream = stream
        self.client = client
        self.tap = tap
        self.stall = stall
        self.deadline = deadline
        self.dropsUsage = dropsUsage
    }

    /// Forwards events until the relay is needed, then flushes them to the client.
    ///
    /// - Throws: if the client has disconnected.
    func run(_ source: some ResponseSource) async throws(TransportError) {
        await source.forward(to: self)
        try await client.flush()
    }

    func forward(_ part: UnsafeRawBufferPointer) -> Forwarding {
        var boundaries = EventBoundaryScanner()
        guard boundaries.completeEvents(part) == part.count else { return .declined }
        let observer = stream.observer
        var after = observer
        after.observe(part)
        let isText = after.otherData == observer.otherData && after.tokens > observer.tokens
        guard !after.finished, !dropsUsage || after.otherData == observer.otherData else { return .declined }
        stream.observer = after
        if isText { tap.observe(text: part, now: client.stream.now) } else { tap.observe(part, now: client.stream.now) }
        return client.writeNow(part) ? .done : .blocked
    }
}
