import Base
import CLinux
import Glibc
import Transport

/// What a relay does when a stream fails: before its first event another site may be tried, afterwards the client gets an error event.
extension Relay {
    /// Holds back the head until the first event shows that the request succeeded. An error event then becomes a normal error response, and
    /// another site can be tried.
    ///
    /// - Returns: nil if the stream is valid so far. The bytes read are in `scratch`.
    @inline(never)
    func holdFirstEvent(_ validator: StreamValidator, _ decorate: (any ResponseSink) -> Void) async -> Attempt? {
        var boundaries = EventBoundaryScanner()
        while true {
            do throws(TransportError) {
                guard let part = try await source.nextBodyPart(deadline: nextDeadline) else {
                    retract()
                    return failed(TransportError(.endOfStream, "the stream ended before its first event"))
                }
                request.inFlight.scratch.append(part)
            } catch {
                retract()
                return failed(error)
            }
            let completeBytes = boundaries.completeEvents(request.inFlight.scratch.readable)
            if completeBytes == 0, request.inFlight.scratch.count <= RelayLimits.maxEventBytes { continue }
            guard let first = StreamValidator(validator.rules) else { return nil }
            _ = first.validate(UnsafeRawBufferPointer(rebasing: request.inFlight.scratch.readable[..<completeBytes]))
            // Events without data, such as comments, are no reason to keep the client waiting.
            guard !first.sawData, let fault = first.fault else { return nil }
            request.inFlight.scratch.removeAll()
            retract()
            guard let error = fault.error, let server else {
                return failed(TransportError(.endOfStream, fault.message))
            }
            return await GatewayErrorAction(error, retryAfterSeconds: nil, site: site)
                .perform(server, request, site: site, fields: decorate)
        }
    }

    /// The outcome of a stream that fails before its first chunk.
    func failedWaiting(_ error: TransportError) -> Attempt {
        guard error.code == .timedOut, let wait, !request.isAbandoned, loop.now < deadline else { return failed(error) }
        return .failed(router.firstByteTimeoutFailure(wait, site: site, now: loop.now))
    }

    /// Handles a non-streamed response after a stream's head was sent. A client error is reported as an event, unless another site has a longer
    /// context. Any other response is a failure that may be retried at another site.
    @inline(never)
    func relayErrorAsEvent() async -> Attempt {
        var body: [UInt8] = []
        do throws(TransportError) {
            while body.count <= RelayLimits.maxBufferedBodyBytes,
                let part = try await source.nextBodyPart(deadline: nextDeadline)
            {
                body.append(contentsOf: part)
            }
        } catch { return failed(error) }
        let retriesWithLongerContext = body.withUnsafeBytes {
            request.canRetryWithLongerContext && ContextLengthError.matches(status: source.status, $0)
        }
        if retriesWithLongerContext {
            return .failed(body.withUnsafeBytes { ContextLengthError.failure(status: source.status, $0, site: site) })
        }
        guard (400..<500).contains(source.status) else {
            return .failed(
                RoutingFailure(.unreachable, status: 502, "site \(site) answered \(source.status) without a stream"))
        }
        do throws(TransportError) {
            try await request.sink.sendError(LateFailure(status: source.status, body: body, site: site), dialect)
        } catch { return .clientGone }
        return .answered
    }

    /// - Parameter error: nil if the stream's validator found the fault.
    @inline(never)
    func interrupt(_ stream: EventCutter, after error: TransportError?) async -> Attempt {
        let (observer, fault) = (stream.observer, stream.validator?.fault)
        guard let error else { return await interrupt(fault?.message ?? "", code: fault?.code ?? "", observer) }
        if request.isAbandoned { return .clientGone }
        if let failure = interruptionFailure(error) {
            return await interrupt(failure.message, code: failure.kind.rawValue, observer)
        }
        return await interrupt(error.message, code: code(of: error), observer)
    }

    @inline(never)
    func interruptAtLargeEvent(_ stream: EventCutter) async -> Attempt {
        await interrupt(
            "an event is larger than \(request.route.maxEventBytes) bytes", code: "upstream_event_too_large", stream.observer
        )
    }

    /// The error code for the last event of a broken stream.
    func code(of error: TransportError) -> String {
        switch error.code {
        case .timedOut: loop.now >= deadline ? "deadline_exceeded" : "upstream_stalled"
        case .expired: "certificate_ended"
        default: "upstream_lost"
        }
    }

    /// Ends a broken stream.
    @inline(never)
    func interrupt(_ reason: String, code: String, _ observer: StreamObserver) async -> Attempt {
        request.inFlight.scratch.removeAll()
        do throws(TransportError) {
            let stream = BrokenStream(
                requestID: request.requestID, model: request.needs.model, events: observer.responseEvents)
            try await request.sink.writeInterruption(
                StreamBreak(code: code, message: reason, site: site), tokens: observer.tokens, dialect, of: stream)
        } catch { return .clientGone }
        return .interrupted(reason)
    }
}

extension ResponseSink {
    /// Ends a broken stream as the API contract specifies: a typed error event and no `[DONE]`.
    ///
    /// - Parameter tokens: the number of tokens that the client has received.
    func writeInterruption(
        _ broken: StreamBreak, tokens: Int, _ dialect: Dialect, of stream: BrokenStream = BrokenStream()
    ) async throws(TransportError) {
        let message = jsonEscaped("The response was interrupted at site \(broken.site): \(broken.message).")
        let error =
            #""message":"\#(message)","type":"mesh_stream_interrupted","param":null,"code":"\#(jsonEscaped(broken.code))","#
            + #""site":"\#(jsonEscaped(broken.site))","tokensDelivered":\#(tokens)"#
        try await write(dialect.lastEvent(error, of: stream))
        try await finishResponse()
    }
}

/// Why a stream is invalid from some event on.
struct StreamFault: Equatable {
    /// The error code and message for the final event.
    var code: String
    var message: String
    /// The server's error event, or nil if the stream was truncated.
    var error: FirstError?
}

/// Checks a stream for the faults that its kind of server can produce.
final class StreamValidator {
    let rules: ResponseRules
    private var sawFinishReason = false
    /// Whether any response data has arrived.
    private(set) var sawData = false
    private(set) var fault: StreamFault?
    var hasFault: Bool { fault != nil }

    /// Returns nil if there is nothing to check.
    init?(_ rules: ResponseRules) {
        if rules == .openAI { return nil }
        self.rules = rules
    }

    /// Checks complete events.
    ///
    /// - Returns: the number of valid bytes. If that is less than all, `fault` has the reason.
    func validate(_ events: UnsafeRawBufferPointer) -> Int {
        var eventStart = 0
        var lineStart = 0
        while lineStart < events.count {
            let end = events[lineStart...].firstIndex(of: UInt8(ascii: "\n")) ?? events.count
            var line = UnsafeRawBufferPointer(rebasing: events[lineStart..<end])
            if line.last == UInt8(ascii: "\r") { line = UnsafeRawBufferPointer(rebasing: line.dropLast()) }
            lineStart = end + 1
            if line.isEmpty {
                eventStart = lineStart
                continue
            }
            fault = find(line)
            if fault != nil { return eventStart }
        }
        return events.count
    }

    private func find(_ line: UnsafeRawBufferPointer) -> StreamFault? {
        guard line.starts(with: "data:".utf8) else { return nil }
        let data = UnsafeRawBufferPointer(rebasing: line.dropFirst(line.count > 5 && line[5] == 32 ? 6 : 5))
        if data.elementsEqual("[DONE]".utf8) {
            guard rules.needsFinishReason, !sawFinishReason else { return nil }
            return StreamFault(
                code: "upstream_truncated", message: "the server ended the stream before the answer was finished")
        }
        if rules.hasErrorEvents, data.contains(text: "\"error\""),
            let error = (try? WireJSON.parse(Array(data))).flatMap({ FirstError(event: $0) })
        {
            return StreamFault(code: "upstream_error", message: error.message, error: error)
        }
        sawData = true
        if !sawFinishReason { sawFinishReason = hasFinishReason(data) }
        return nil
    }

    /// Whether any choice has a string `finish_reason`. Quotes inside strings are escaped, so a match can only be a member.
    private func hasFinishReason(_ data: UnsafeRawBufferPointer) -> Bool {
        var rest = data[...]
        let name: StaticString = "\"finish_reason\":"
        while let found = index(of: name, in: UnsafeRawBufferPointer(rebasing: rest)) {
            rest = rest.dropFirst(found + name.utf8CodeUnitCount)
            let value = rest.drop { $0 == 32 }
            if value.first == UInt8(ascii: "\"") { return true }
        }
        return false
    }

    private func index(of word: StaticString, in data: UnsafeRawBufferPointer) -> Int? {
        guard let base = data.baseAddress,
            let found = memmem(base, data.count, word.utf8Start, word.utf8CodeUnitCount)
        else { return nil }
        return UnsafeRawPointer(found) - base
    }
}

extension UnsafeRawBufferPointer {
    func contains(text: StaticString) -> Bool { memmem(baseAddress, count, text.utf8Start, text.utf8CodeUnitCount) != nil }
}
