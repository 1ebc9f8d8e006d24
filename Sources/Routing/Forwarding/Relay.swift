import Base
import CLinux
import Glibc
import Gossip
import Transport

/// Carries one upstream's answer to the client.
struct Relay<Source: AnswerSource> {
    let request: InferenceRequest
    let source: Source
    /// Site that runs the request, for the error event.
    let site: String
    /// Knows why an attempt was ended where a block did it.
    let router: Router
    /// Set where it is one of this node's own.
    let server: InferenceServer?
    /// For the first byte of a stream; nil: no other than for the next.
    let wait: FirstByteWait?

    /// Nanoseconds between two pieces of the answer.
    var stall: UInt64 { router.timeouts.stall }
    var deadline: UInt64 { request.deadline }
    var dialect: Dialect { request.dialect }
    /// The client did not ask for what its stream took, and does not get it.
    var dropsUsage: Bool { request.usageSplice != nil }
    var loop: Loop { request.loop }
    var nextDeadline: UInt64 { min(loop.now &+ stall, deadline) }

    /// Relays an answer whose head has been read.
    ///
    /// - Parameter decorate: writes our own fields into the head.
    func run(decorate: (any ResponseSink) -> Void) async -> Attempt {
        let isStream = source.status == 200 && source.isEventStream
        if let answer = request.answer, answer.hasBegun { return await relayRest(of: answer, isStream: isStream) }
        if request.sink.headIsOut {
            guard isStream else { return await tellRefusal() }
        } else {
            request.sink.startAnswer(source.status)
            source.copyFields(to: request.sink, from: server?.party ?? .otherSite)
            decorate(request.sink)
            guard isStream else { return await relayBody() }
            request.sink.field("Cache-Control", "no-cache")
            request.sink.field("X-Accel-Buffering", "no")
        }
        if let answer = request.answer { return await relayEvents(of: answer, decorate) }
        return await relayEvents(decorate)
    }

    // MARK: One piece

    /// Gathers a small answer and sends it with its head in one go; a large one is passed on as it comes.
    @inline(never)
    private func relayBody() async -> Attempt {
        let announced = source.announcedLength
        request.inFlight.scratch.removeAll()
        var isWhole = false
        do throws(TransportError) {
            while request.inFlight.scratch.count <= RelayLimits.heldAnswerBytes {
                guard let part = try await source.nextBodyPart(deadline: nextDeadline) else {
                    isWhole = true
                    break
                }
                request.inFlight.scratch.append(part)
            }
        } catch {
            request.sink.retractAnswer()
            return failed(error)
        }
        if isWhole {
            // Without its length told, one that was cut ends like a whole one.
            if announced == nil, source.status == 200, !isWholeAnswer(request.inFlight.scratch.readable) {
                request.inFlight.scratch.removeAll()
                request.sink.retractAnswer()
                return failed(TransportError(.endOfStream, "it ended too early"))
            }
            source.lastHasCome()
            if request.mayGoLonger, ContextRefusal.isOne(status: source.status, request.inFlight.scratch.readable) {
                let failure = ContextRefusal.failure(status: source.status, request.inFlight.scratch.readable, site: site)
                request.inFlight.scratch.removeAll()
                request.sink.retractAnswer()
                return .failed(failure)
            }
            if request.lengths != 0, source.status == 200, let tokens = request.inFlight.notes.told.outputTokens {
                router.lengths.add(
                    min(tokens, AnswerNotes.mostTokens(in: request.inFlight.scratch.count)), to: request.lengths)
            }
            request.sink.endFields(.length(request.inFlight.scratch.count))
        } else {
            request.sink.endFields(announced.map { .length($0) } ?? .streamed)
        }
        do throws(TransportError) {
            try await request.sink.write(request.inFlight.scratch.readable)
            request.inFlight.scratch.removeAll()
            request.inFlight.scratch.releaseBlock()
        } catch { return .clientGone }
        return isWhole ? await finish() : await relayRest()
    }

    /// Anything but half an object, or nothing.
    private func isWholeAnswer(_ body: UnsafeRawBufferPointer) -> Bool {
        guard let first = body.first(where: { $0 != 32 && $0 != 10 && $0 != 13 && $0 != 9 }) else { return false }
        guard first == UInt8(ascii: "{") else { return true }
        var nothing = NoFields()
        return (try? JSONScanner.object(body, visitor: &nothing)) != nil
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
                // Not ended: the connection is closed, which shows the cut.
                return request.isAbandoned ? .clientGone : .interrupted(error.message)
            }
            guard let part else { return await finish() }
            do throws(TransportError) { try await request.sink.write(part) } catch { return .clientGone }
        }
    }

    /// A stream has come whole.
    func wrote(_ tokens: Int) {
        source.ended(tokens: tokens)
        if request.lengths != 0, tokens > 0 { router.lengths.add(tokens, to: request.lengths) }
    }

    func finish() async -> Attempt {
        do throws(TransportError) { try await request.sink.finishAnswer() } catch { return .clientGone }
        return .answered
    }

    func ended(_ error: TransportError) -> RoutingFailure? { router.ended(error, request.inFlight, site: site) }

    @inline(never)
    func failed(_ error: TransportError) -> Attempt {
        if request.isAbandoned { return .clientGone }
        if let failure = ended(error) { return .failed(failure) }
        return .failed(RoutingFailure(.unreachable, status: 502, "site \(site) broke off its answer: \(error.message)"))
    }

    // MARK: Events

    /// Passes on whole events, each as soon as it is whole; says in an event of its own when the stream breaks.
    @inline(never)
    private func relayEvents(_ decorate: (any ResponseSink) -> Void) async -> Attempt {
        request.inFlight.scratch.removeAll()
        var watch = StreamWatch(server?.rules ?? .openAI)
        if let first = watch {
            if let early = await holdFirstEvent(first, decorate) { return early }
        } else if let early = await holdFirstPart() {
            return early
        }
        do throws(TransportError) { try await beginEvents() } catch { return .clientGone }
        var isHeld = !request.inFlight.scratch.isEmpty
        var boundaries = EventBoundaryScanner()
        var observer = StreamObserver()
        defer { request.inFlight.notes.pieces = observer.tokens }
        var sentAny = false
        let forwarder = watch == nil ? makeForwarder() : nil
        while true {
            if let forwarder, sentAny, !observer.finished, request.inFlight.scratch.isEmpty {
                forwarder.observer = observer
                defer { observer = forwarder.observer }
                do throws(TransportError) { try await forwarder.run(source) } catch { return .clientGone }
            }
            let part: UnsafeRawBufferPointer?
            do throws(TransportError) {
                part =
                    isHeld
                    ? UnsafeRawBufferPointer(start: nil, count: 0) : try await source.nextBodyPart(deadline: nextDeadline)
            } catch {
                if request.isAbandoned { return .clientGone }
                if let failure = ended(error) {
                    return await interrupt(failure.message, code: failure.kind.rawValue, observer)
                }
                return await interrupt(error.message, code: code(of: error), observer)
            }
            guard let part else {
                // Whoever saw a break first, the server or another node, has said so in the stream.
                let saidError =
                    switch dialect {
                    case .anthropic: observer.hadErrorEvent
                    // Clients wait for `response.failed`.
                    case .responses: false
                    case .openAI, .first: observer.hadErrorObject
                    }
                if observer.finished || saidError {
                    if !saidError { wrote(observer.tokens) }
                    return await finish()
                }
                let code = watch == nil ? "upstream_incomplete" : "upstream_truncated"
                return await interrupt("the stream ended without its last event", code: code, observer)
            }
            do throws(TransportError) {
                if !isHeld, request.inFlight.scratch.isEmpty, boundaries.wholeEvents(part) == part.count {
                    boundaries.consumed(part.count)
                    let good = UnsafeRawBufferPointer(rebasing: part[..<(watch?.look(part) ?? part.count)])
                    let others = observer.otherData
                    observer.observe(good)
                    if observer.finished { source.lastHasCome() }
                    try await write(events: good, haveText: observer.otherData == others)
                    if let fault = watch?.fault { return await interrupt(fault.message, code: fault.code, observer) }
                    sentAny = true
                    continue
                }
            } catch { return .clientGone }
            // `wholeEvents` remembers how far it looked at the tail: the tail alone is kept.
            if isHeld || request.inFlight.scratch.isEmpty { boundaries = EventBoundaryScanner() }
            isHeld = false
            request.inFlight.scratch.append(part)
            let whole = boundaries.wholeEvents(request.inFlight.scratch.readable)
            if whole > 0 {
                var events = UnsafeRawBufferPointer(rebasing: request.inFlight.scratch.readable[..<whole])
                if let good = watch?.look(events) { events = UnsafeRawBufferPointer(rebasing: events[..<good]) }
                observer.observe(events)
                if observer.finished { source.lastHasCome() }
                do throws(TransportError) { try await write(events: events) } catch { return .clientGone }
                if let fault = watch?.fault { return await interrupt(fault.message, code: fault.code, observer) }
                request.inFlight.scratch.consume(whole)
                if request.inFlight.scratch.isEmpty { request.inFlight.scratch.release() }
                boundaries.consumed(whole)
                sentAny = true
            } else if !sentAny {
                // The head at least, so that the client sees that an answer has begun.
                do throws(TransportError) { try await request.sink.flush() } catch { return .clientGone }
            }
            let mostBytes = request.route.eventBytes
            if request.inFlight.scratch.count > mostBytes {
                return await interrupt(
                    "an event is larger than \(mostBytes) bytes", code: "upstream_event_too_large", observer
                )
            }
        }
    }

    /// nil unless the client has a connection of its own, and gets the events as they come.
    @inline(never)
    private func makeForwarder() -> EventForwarder? {
        guard request.wording.rewriters.isEmpty, let client = request.sink as? HTTPExchange else { return nil }
        // The request stays there until the stream ends, and nothing points into it now.
        client.stream.input.shrinkToFit()
        return EventForwarder(
            to: client, notes: request.inFlight.notes, stall: stall, deadline: deadline, dropsUsage: dropsUsage)
    }

    /// What a broken stream's event says of why.
    func code(of error: TransportError) -> String {
        switch error.code {
        case .timedOut: loop.now >= deadline ? "deadline_exceeded" : "upstream_stalled"
        case .expired: "certificate_ended"
        default: "upstream_lost"
        }
    }

    /// Ends a broken stream.
    @inline(never)
    private func interrupt(_ reason: String, code: String, _ observer: StreamObserver) async -> Attempt {
        request.inFlight.scratch.removeAll()
        do throws(TransportError) {
            let stream = BrokenStream(
                requestID: request.requestID, model: request.needs.model, events: observer.responseEvents)
            try await request.sink.sayInterrupted(
                StreamBreak(code: code, message: reason, site: site), tokens: observer.tokens, dialect, of: stream)
        } catch { return .clientGone }
        return .interrupted(reason)
    }
}

extension ResponseSink {
    /// Ends a broken stream as the contract has it: a typed error event and no `[DONE]`.
    ///
    /// - Parameter tokens: that the client has.
    func sayInterrupted(
        _ broken: StreamBreak, tokens: Int, _ dialect: Dialect, of stream: BrokenStream = BrokenStream()
    ) async throws(TransportError) {
        let message = jsonEscaped("The answer broke off at site \(broken.site): \(broken.message).")
        let error =
            #""message":"\#(message)","type":"mesh_stream_interrupted","param":null,"code":"\#(jsonEscaped(broken.code))","#
            + #""site":"\#(jsonEscaped(broken.site))","tokensDelivered":\#(tokens)"#
        try await write(dialect.lastEvent(error, of: stream))
        try await finishAnswer()
    }
}

enum RelayLimits {
    /// A tail of an event larger than this is no event.
    static let heldEventBytes = 1 << 20
    /// Events of images hold whole ones.
    static let heldImageEventBytes = 64 << 20
    /// Answers up to this are sent whole, so that one cut short can still be made good elsewhere.
    static let heldAnswerBytes = 65_536
}
