import APITypes
import Base
import Dialects
import LocalModels
import Selection
import ServerProfiles
import Transport

/// What a relay does when a response fails: until the client has got something another site may be tried, afterwards it gets an error event.
extension Relay {
    /// Relays an error response, unless another attempt may do better.
    @inline(never)
    func relayError(_ decorate: (any ResponseSink) -> Void) async -> Attempt {
        var error = source.error
        if !request.sink.isHeadCommitted { startResponse(isStream: false, decorate) }
        // Of a server's failure, the start is enough.
        let isFailure = error.status >= 500 || error.status == 429
        let limit = isFailure ? RelayLimits.maxBufferedBodyBytes : RelayLimits.maxRejectionBytes
        do throws(TransportError) {
            let failureDeadline = loop.now &+ 5_000_000_000
            while error.body.count < limit,
                let part = try await source.nextBodyPart(deadline: isFailure ? failureDeadline : nextDeadline)
            {
                error.body.append(contentsOf: part)
            }
        } catch let cut {
            guard isFailure else {
                retract()
                return failed(cut)
            }
        }
        let isCut = error.body.count >= limit
        if let server { error.body = server.hidingSecrets(in: error.body) }
        if isCut { error.shorten() }
        if server != nil, let refusal = CertificateRefusal(status: error.status, body: error.body) {
            error.blameSite(site, for: refusal)
        }
        if let failure = await forwarder.failure(after: error, of: server, request, site: site) {
            retract()
            return .failed(failure)
        }
        source.didReceiveLastChunk()
        guard !request.sink.isHeadCommitted, error.cause != .promptTooLong else {
            retract()
            return await request.respond(status: error.status, body: error.body, site: site, fields: decorate)
        }
        let body = dialect.reshaped(error.body, status: error.status)
        request.sink.endFields(.length(body.count))
        do throws(TransportError) { try await request.sink.write(array: body) } catch { return .clientGone }
        return await finish()
    }

    /// Holds back the head until the beginning of the stream shows that the request succeeded. Until then another site can be tried, and an error
    /// event becomes an error response.
    ///
    /// - Returns: nil if the stream is valid so far. The bytes read are in `scratch`.
    @inline(never)
    func holdBeginning(_ decorate: (any ResponseSink) -> Void) async -> Attempt? {
        // On these routes a server may open a stream before it has checked the request. An invalid one then looks like a crash.
        let opensEarly = server != nil && request.attempt.form.route.isTranslated
        let awaitsText = opensEarly || request.hasOtherPlace && request.route.generatesText
        var hasBegun = false
        var boundaries = EventBoundaryScanner()
        var observer = StreamObserver()
        var checkedBytes = 0
        request.inFlight.scratch.removeAll()
        while request.inFlight.scratch.count <= RelayLimits.maxHeldBeginningBytes {
            do throws(TransportError) {
                guard let part = try await beginningPart(hasBegun: hasBegun) else {
                    throw TransportError(.endOfStream, "the stream ended before its first event")
                }
                request.inFlight.scratch.append(part)
            } catch { return await failedAtBeginning(error, hasOpened: checkedBytes > 0) }
            let completeBytes = boundaries.completeEvents(request.inFlight.scratch.readable)
            guard completeBytes > checkedBytes else { continue }
            let events = UnsafeRawBufferPointer(rebasing: request.inFlight.scratch.readable[checkedBytes..<completeBytes])
            checkedBytes = completeBytes
            if let fault = faultAtBeginning(events, awaitsText: awaitsText) { return await reject(fault, decorate) }
            if awaitsText || request.inFlight.prompt != nil { observer.observe(events) }
            if !awaitsText || observer.tokens > 0 || observer.finished { break }
            if !opensEarly, !hasBegun { recordBeginning() }
            hasBegun = !opensEarly
        }
        if observer.tokens > 0 { source.didReceiveText() }
        if !hasBegun { recordBeginning() }
        return nil
    }

    private func recordBeginning() {
        wait?.ended(now: loop.now)
        server?.didProgress(now: loop.now)
    }

    /// - Parameter hasBegun: whether the first byte has come, so that only a stall ends the wait.
    private func beginningPart(hasBegun: Bool) async throws(TransportError) -> UnsafeRawBufferPointer? {
        guard let wait, !hasBegun else { return try await source.nextBodyPart(deadline: nextDeadline) }
        var deadline = wait.deadline
        while true {
            do throws(TransportError) { return try await source.nextBodyPart(deadline: deadline) } catch {
                deadline = try forwarder.timer.extend(wait, of: request, after: error)
            }
        }
    }

    /// The fault among complete events, unless the response has begun before it.
    @inline(never)
    private func faultAtBeginning(_ events: UnsafeRawBufferPointer, awaitsText: Bool) -> StreamFault? {
        var found = StreamFault.first(in: events).map { (fault: $0.fault, offset: $0.range.lowerBound) }
        if found == nil, let validator = StreamValidator(server?.rules ?? .openAI) {
            let validBytes = validator.validate(events)
            found = validator.fault.map { ($0, validBytes) }
        }
        guard let found else { return nil }
        var before = StreamObserver()
        before.observe(UnsafeRawBufferPointer(rebasing: events[..<found.offset]))
        return before.tokens == 0 && (awaitsText || before.otherData == 0) ? found.fault : nil
    }

    /// Whether a whole response with status 200 is an error. Gateways send their head before the model has answered.
    @inline(never)
    func hasError(in body: UnsafeRawBufferPointer) -> Bool {
        request.inFlight.tap.hasErrorMember && source.status == 200 && StreamFault(body: body) != nil
    }

    /// The same for the start of a response that is too long to hold.
    @inline(never)
    func beginsWithError(_ start: UnsafeRawBufferPointer) -> Bool {
        guard request.inFlight.tap.hasErrorMember, source.status == 200 else { return false }
        let compact = start.lazy.filter { $0 > UInt8(ascii: " ") }
        return [#"{"error":{"#, #"{"error":""#].contains { compact.starts(with: $0.utf8) }
    }

    @inline(never)
    func rejectError(in body: UnsafeRawBufferPointer, _ decorate: (any ResponseSink) -> Void) async -> Attempt {
        await reject(StreamFault(body: body) ?? .aborted, decorate)
    }

    /// Handles a fault at the beginning of a stream, or in a whole response, like an error response.
    @inline(never)
    private func reject(_ reported: StreamFault, _ decorate: (any ResponseSink) -> Void) async -> Attempt {
        let fault = reported.hidingSecrets(of: server)
        request.inFlight.scratch.removeAll()
        retract()
        await adoptHistory(of: fault)
        guard let status = fault.status else { return failed(TransportError(.endOfStream, fault.message)) }
        if let server, let gateway = server.gateway,
            let error = (try? WireJSON.parse(fault.body)).flatMap({ ErrorBody(event: $0) })
        {
            return await GatewayErrorAction(error, of: gateway, retryAfterSeconds: nil, site: site)
                .perform(server, request, site: site, fields: decorate)
        }
        if let failure = await forwarder.failure(
            after: ServerError(status: status, body: fault.body), of: server, request, site: site)
        {
            return .failed(failure)
        }
        request.inFlight.tap.begin(isEventStream: false)
        return await request.respond(status: status, body: fault.body, site: site, fields: decorate)
    }

    /// - Parameter hasOpened: whether the server has sent events that were held back.
    @inline(never)
    private func failedAtBeginning(_ error: TransportError, hasOpened: Bool) async -> Attempt {
        request.inFlight.scratch.removeAll()
        retract()
        if request.isAbandoned { return .clientGone }
        if error.code == .timedOut, let wait, loop.now < deadline {
            request.attempt.hasTimedOut = true
            return .failed(forwarder.timer.timeoutFailure(wait, site: site, now: loop.now))
        }
        // A server that has crashed refuses the next connection. One that has not says why it rejects the translated request.
        if hasOpened, error.code == .connectionLost || error.code == .endOfStream, let model = request.attempt.model,
            await request.translateInstead(for: model)
        {
            return .failed(.adapted)
        }
        return failed(error)
    }

    /// Handles a non-streamed response to a client that already has the head of a stream.
    @inline(never)
    func failedWithoutStream() -> Attempt {
        .failed(RoutingFailure(.unreachable, status: 502, "site \(site) answered \(source.status) without a stream"))
    }

    // MARK: After the beginning

    @inline(never)
    func interrupt(_ stream: EventCutter, after error: TransportError) async -> Attempt {
        request.isAbandoned ? .clientGone : await interrupt(stream, streamBreak(after: error))
    }

    /// Takes over what another node reports with a break.
    func adoptHistory(of fault: StreamFault) async {
        if request.attempt.model == nil, let history = fault.history { await forwarder.crashes.adopt(history, for: request) }
    }

    /// Ends a stream at a fault that it has reported itself.
    @inline(never)
    func interrupt(_ stream: EventCutter, at reported: StreamFault) async -> Attempt {
        let fault = reported.hidingSecrets(of: server)
        await adoptHistory(of: fault)
        let broken = StreamBreak(fault, site: site)
        guard fault.endsStreamIn.contains(dialect) else { return await interrupt(stream, broken) }
        let renumbered = stream.faultEvent.flatMap { request.heartbeat?.pass($0) }
        if let renumbered, (try? await request.sink.write(array: renumbered)) == nil { return .clientGone }
        let attempt = await finish(after: renumbered == nil ? stream.faultEvent : nil)
        request.inFlight.scratch.removeAll()
        if case .clientGone = attempt { return attempt }
        return .interrupted(broken)
    }

    /// Ends a broken stream with an error event.
    @inline(never)
    func interrupt(_ stream: EventCutter, _ broken: StreamBreak) async -> Attempt {
        request.inFlight.scratch.removeAll()
        var broken = broken
        // This comes first, because the client may send the request again as soon as it has the event.
        if let server { broken = await forwarder.crashes.review(broken, at: server, request) }
        if request.inFlight.peer != nil, request.history.crashes.isSuspect { broken.history = request.history }
        do throws(TransportError) {
            if let held = stream.usageFilter?.takeHeldEvent() { try await request.sink.write(array: held) }
            let sent = BrokenStream(
                requestID: request.requestID, model: request.needs.model, events: stream.observer.responseEvents)
            try await request.writeInterruption(broken, tokens: stream.observer.tokens, of: sent)
        } catch { return .clientGone }
        return .interrupted(broken)
    }

    func streamBreak(after error: TransportError) -> StreamBreak {
        if let failure = interruptionFailure(error) { return StreamBreak(failure, site: site) }
        request.attempt.hasTimedOut = error.code == .timedOut
        let code =
            switch error.code {
            case .timedOut: loop.now >= deadline ? "deadline_exceeded" : "upstream_stalled"
            case .expired: "certificate_ended"
            case .memoryShortage: RoutingFailure.Kind.overloaded.rawValue
            default: "upstream_lost"
            }
        return StreamBreak(code: code, message: error.message, site: site, words: source.wordsOfBreak)
    }

    /// Why the incomplete event in `scratch` cannot be held; nil if it can.
    @inline(never)
    func breakAtHeldEvent() -> StreamBreak? {
        guard request.inFlight.scratch.count <= RelayLimits.maxEventBytes else {
            return StreamBreak(
                code: "upstream_event_too_large", message: "an event is larger than \(RelayLimits.maxEventBytes) bytes",
                site: site)
        }
        do { try request.inFlight.reserveScratch() } catch { return streamBreak(after: TransportError(error)) }
        return nil
    }
}

extension InferenceRequest {
    /// Gives the client a server's rejection, unless it is of a prompt for which another candidate may have room.
    func refuse(with error: ServerError, site: String, fields: (any ResponseSink) -> Void) async -> Attempt {
        if attempt.canRetryWithLongerContext, error.cause == .promptTooLong {
            return .failed(RoutingFailure(error, .promptTooLong, site: site))
        }
        return await respond(status: error.status, body: error.body, site: site, fields: fields)
    }

    /// Gives the client a server's final error: as its response or, if it has the head of a stream already, as the last event.
    func respond(status: Int, body: [UInt8], site: String, fields: (any ResponseSink) -> Void) async -> Attempt {
        if isAbandoned { return .clientGone }
        let isOverflow = ContextOverflow.isReported(status: status, body)
        let status = isOverflow ? 400 : status
        guard sink.isHeadCommitted || isOverflow && reportsOverflowInStream else {
            await sink.respond(
                status: status, contentType: "application/json", body: dialect.reshaped(body, status: status), fields: fields
            )
            return .answered
        }
        if !sink.isHeadCommitted { sink.beginStreamEarly(fields: fields) }
        lateStatus = status
        do throws(TransportError) {
            try await sendError(LateFailure(status: status, body: body, site: site))
        } catch { return .clientGone }
        return .answered
    }

    /// OpenAI reports a prompt that is too long for a streamed response as an event, and Codex compacts its history only after that.
    var reportsOverflowInStream: Bool { isStream && dialect == .responses && inFlight.peer == nil }

    /// Ends a broken stream as the API contract specifies: a typed error event and no `[DONE]`.
    ///
    /// - Parameter tokens: the number of tokens that the client has received.
    func writeInterruption(
        _ broken: StreamBreak, tokens: Int, of stream: BrokenStream = BrokenStream()
    ) async throws(TransportError) {
        let members =
            #","site":"\#(jsonEscaped(broken.site))","tokensDelivered":\#(tokens)"#
            + (broken.history.map { #","history":"\#($0.text)""# } ?? "")
        try await finishStream(
            with: dialect.lastEvent(
                message: broken.sentence(in: dialect), code: ServerWords(broken.code), members: members, of: stream))
    }
}
