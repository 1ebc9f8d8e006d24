import APITypes
import Dialects
import Glibc
import LocalModels
import Selection
import Transport

/// Relays one upstream response to the client.
///
/// Noncopyable, because the compiler would keep a copy for each call in the frame of a waiting stream.
struct Relay<Source: ResponseSource>: ~Copyable {
    let request: InferenceRequest
    let source: Source
    /// Site that runs the request, for the error event.
    let site: String
    let forwarder: Forwarder
    /// Set if the upstream is one of this node's own servers.
    let server: InferenceServer?
    /// The timeout for the first byte of a stream, or nil to use the stall timeout.
    let wait: FirstByteWait?

    /// Maximum time between two chunks of the response, in nanoseconds.
    var stall: UInt64 { forwarder.state.timeouts.stall }
    var deadline: UInt64 { request.deadline }
    var dialect: Dialect { request.dialect }
    var loop: Loop { request.loop }
    var nextDeadline: UInt64 { min(loop.now &+ stall, deadline) }

    /// Relays a response whose head has been read.
    ///
    /// - Parameter decorate: writes our own fields into the head.
    @inline(never)
    func run(decorate: (any ResponseSink) -> Void) async -> Attempt {
        let isStream = source.status == 200 && source.isEventStream && request.route != .tasks
        if request.sink.isHeadCommitted {
            guard isStream else { return failedWithoutStream() }
        } else {
            startResponse(isStream: isStream, decorate)
            guard isStream else {
                guard let body = source.takeCompleteBody(limit: RelayLimits.maxBufferedBodyBytes) else {
                    return await relayBody(decorate)
                }
                if hasError(in: body) { return await rejectError(in: body, decorate) }
                if let failure = endHead(before: body) { return failure }
                let progress = request.sink.finishNow(body: body)
                return progress == .done ? .answered : await finish(after: progress == .declined ? body : nil)
            }
        }
        if let partial = request.partialResponse { return await relayEvents(of: partial, decorate) }
        return await relayEvents(decorate)
    }

    /// Relays a response that the client gets in another dialect.
    @inline(never)
    func runRewritten(decorate: (any ResponseSink) -> Void) async -> Attempt {
        let rewritten = RewrittenResponse(source, request.attempt.form.rewriters, charging: request.inFlight.client.memory)
        return await Relay<RewrittenResponse<Source>>(
            request: request, source: rewritten, site: site, forwarder: forwarder, server: server,
            wait: wait
        ).run(decorate: decorate)
    }

    @inline(never)
    func startResponse(isStream: Bool, _ decorate: (any ResponseSink) -> Void) {
        let sink = request.sink
        sink.startResponse(source.status)
        source.copyFields(to: sink, from: server?.party ?? .otherSite)
        if isStream { sink.respondsWithEvents = true }
        decorate(sink)
        guard isStream else { return }
        sink.field("Cache-Control", "no-cache")
        sink.field("X-Accel-Buffering", "no")
    }

    // MARK: Non-streamed responses

    /// A response that may be an error is read as far as any rejection, since it may quote the request.
    private var maxBufferedBytes: Int {
        if request.inFlight.tap.hasErrorMember { return RelayLimits.maxRejectionBytes }
        return request.route == .speech ? 0 : RelayLimits.maxBufferedBodyBytes
    }

    /// Buffers a small response and sends it with its head in one write. A large one, and audio, is forwarded as it arrives.
    @inline(never)
    private func relayBody(_ decorate: (any ResponseSink) -> Void) async -> Attempt {
        let announced = source.announcedLength
        request.inFlight.scratch.removeAll()
        var isComplete = false
        do throws(TransportError) {
            while request.inFlight.scratch.count <= maxBufferedBytes {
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
            if hasError(in: request.inFlight.scratch.readable) {
                return await rejectError(in: request.inFlight.scratch.readable, decorate)
            }
            if let failure = endHead(before: request.inFlight.scratch.readable) {
                request.inFlight.scratch.removeAll()
                return failure
            }
        } else if beginsWithError(request.inFlight.scratch.readable) {
            request.inFlight.scratch.removeAll()
            request.sink.retractResponse()
            return failed(TransportError(.limitExceeded, "its server has sent an error that is too long to read"))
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
        if request.inFlight.tap.wasAborted {
            request.sink.retractResponse()
            return failed(TransportError(.endOfStream, StreamFault.aborted.message))
        }
        if request.lengths != 0, source.status == 200, let tokens = request.inFlight.tap.reportedUsage.outputTokens {
            forwarder.state.lengths.add(min(tokens, ResponseTap.maxTokenCount(in: body.count)), to: request.lengths)
        }
        request.sink.endFields(.length(body.count))
        return nil
    }

    /// False if the body is empty or an incomplete JSON object.
    private func isCompleteBody(_ body: UnsafeRawBufferPointer) -> Bool {
        guard request.inFlight.tap.mayBeJSON else { return true }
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
                return request.isAbandoned ? .clientGone : .interrupted(streamBreak(after: error))
            }
            guard let part else { return await finish() }
            do throws(TransportError) { try await request.sink.write(part) } catch { return .clientGone }
        }
    }

    /// Records the token count of a completed stream.
    func recordTokenCount(_ tokens: Int) {
        source.ended(tokens: tokens)
        if request.lengths != 0, tokens > 0 { forwarder.state.lengths.add(tokens, to: request.lengths) }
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
        request.inFlight.interruptionFailure(error, site: site)
    }

    @inline(never)
    func failed(_ error: TransportError) -> Attempt {
        if request.isAbandoned { return .clientGone }
        if let failure = interruptionFailure(error) { return .failed(failure) }
        if error.code == .memoryShortage {
            return .failed(RoutingFailure(.overloaded, status: 503, error.message, retryAfterSeconds: 2))
        }
        return .failed(RoutingFailure(.unreachable, status: 502, "site \(site) interrupted its response: \(error.message)"))
    }

    // MARK: Events

    /// Forwards each event as soon as it is complete. Sends an error event if the stream breaks.
    @inline(never)
    private func relayEvents(_ decorate: (any ResponseSink) -> Void) async -> Attempt {
        if let early = await holdBeginning(decorate) { return early }
        do throws(TransportError) { try await beginEvents() } catch { return .clientGone }
        let stream = EventCutter(request, StreamValidator(server?.rules ?? .openAI))
        defer { request.inFlight.tap.textEvents = stream.observer.tokens }
        let eventForwarder = stream.validator == nil ? makeForwarder(stream) : nil
        var hasBufferedBytes = stream.holdsBytes
        while true {
            if let eventForwarder, stream.isBetweenEvents {
                do throws(TransportError) { try await eventForwarder.run(source) } catch { return .clientGone }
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

    /// Sends the events that a part completes. Returns nil unless the stream ends there.
    ///
    /// - Parameter part: nil for the bytes that were held back with the head.
    @inline(never)
    private func relay(_ part: UnsafeRawBufferPointer?, of stream: EventCutter) async -> Attempt? {
        do throws(TransportError) {
            if request.inFlight.scratch.isEmpty ? stream.cut(part) : await cutHeldEvent(part, of: stream) {
                if stream.observer.tokens > 0 { source.didReceiveText() }
                if stream.observer.finished { source.didReceiveLastChunk() }
                try await write(stream)
                if let fault = stream.fault { return await interrupt(stream, at: fault) }
                stream.didSend()
            }
        } catch { return .clientGone }
        guard let broken = breakAtHeldEvent() else { return nil }
        return await interrupt(stream, broken)
    }

    @inline(never)
    private func cutHeldEvent(_ part: UnsafeRawBufferPointer?, of stream: EventCutter) async -> Bool {
        await offLoop(.scanning(request.inFlight.scratch.count)) { stream.cut(part) }
    }

    /// Writes the events that were cut last.
    @inline(__always)
    private func write(_ stream: EventCutter) async throws(TransportError) {
        if let filtered = stream.usageFilter?.filter(stream.events, haveText: stream.haveText)
            ?? request.heartbeat?.pass(stream.events)
        {
            if !filtered.isEmpty { try await request.sink.write(array: filtered) }
        } else if !stream.events.isEmpty {
            try await request.sink.write(stream.events)
        }
    }

    /// Ends a stream whose upstream has ended it.
    @inline(never)
    private func endEvents(_ stream: EventCutter) async -> Attempt {
        guard stream.observer.finished else {
            let code = stream.validator != nil ? "upstream_truncated" : "upstream_incomplete"
            return await interrupt(
                stream, StreamBreak(code: code, message: "the stream ended without its last event", site: site))
        }
        recordTokenCount(stream.observer.tokens)
        return await finish()
    }

    /// Prepares to send events: ends the head or, if the client has got one before this attempt, sends the routing headers as a comment.
    func beginEvents() async throws(TransportError) {
        request.earlyHead = nil
        if !request.sink.isHeadCommitted {
            if request.inFlight.peer != nil, let model = request.attempt.model {
                request.sink.reportLoad(of: model, withWork: request.prompt != nil)
            }
            request.sink.endFields(.streamed)
        }
        // Another node has its link's keep-alives.
        if request.inFlight.peer == nil { request.sink.startKeepAlives(every: forwarder.state.timeouts.streamKeepAlive) }
        if let originComment = request.attempt.originComment { try await request.sink.write(originComment) }
    }

    /// Discards the response head if it was not sent yet.
    func retract() {
        if !request.sink.isHeadCommitted { request.sink.retractResponse() }
    }

    /// Returns nil unless the client has its own connection and receives the events unchanged.
    @inline(never)
    private func makeForwarder(_ stream: EventCutter) -> EventForwarder? {
        guard request.attempt.form.rewriters.isEmpty, let client = request.sink as? HTTPExchange else { return nil }
        // The request stays in this buffer until the stream ends, and nothing points into it now.
        client.stream.input.shrinkToFit()
        return EventForwarder(stream, to: client, tap: request.inFlight.tap, stall: stall, deadline: deadline)
    }
}
