import Dialects
import LocalModels
import Selection
import Transport

/// Streams that another site may continue: a break is not reported to the client here.
extension Relay {
    /// Relays the events of the first site, or of one that continues the response.
    ///
    /// The head is sent with the first event, so an earlier failure can be retried elsewhere without the client noticing.
    @inline(never)
    func relayEvents(of partial: PartialResponse, _ decorate: (any ResponseSink) -> Void) async -> Attempt {
        if let early = await holdBeginning(decorate) { return early }
        let validator = partial.isHeadSent ? nil : StreamValidator(server?.rules ?? .openAI)
        var boundaries = EventBoundaryScanner()
        while true {
            let completeBytes = boundaries.completeEvents(request.inFlight.scratch.readable)
            if completeBytes > 0 {
                var events = UnsafeRawBufferPointer(rebasing: request.inFlight.scratch.readable[..<completeBytes])
                if let validBytes = validator?.validate(events) {
                    events = UnsafeRawBufferPointer(rebasing: events[..<validBytes])
                }
                let fault = partial.take(events) ?? validator?.fault
                request.inFlight.scratch.consume(completeBytes)
                boundaries.consumed(completeBytes)
                if partial.hasText { source.didReceiveText() }
                if partial.isFinished { source.didReceiveLastChunk() }
                do throws(TransportError) { try await send(partial) } catch { return .clientGone }
                if let fault = fault?.hidingSecrets(of: server) {
                    await adoptHistory(of: fault)
                    return streamBroke(partial, StreamBreak(fault, site: site))
                }
            }
            if let broken = breakAtHeldEvent() { return streamBroke(partial, broken) }
            do throws(TransportError) {
                guard let part = try await source.nextBodyPart(deadline: nextDeadline) else { break }
                request.inFlight.scratch.append(part)
            } catch {
                if request.isAbandoned { return .clientGone }
                if partial.isFinished { break }
                return streamBroke(partial, streamBreak(after: error), interruptionFailure(error))
            }
        }
        if partial.isFinished { return await finish(partial) }
        return streamBroke(
            partial, StreamBreak(code: "upstream_incomplete", message: "the stream ended without its last event", site: site)
        )
    }

    private func finish(_ partial: PartialResponse) async -> Attempt {
        if request.lengths != 0 { forwarder.state.lengths.add(partial.tokens, to: request.lengths) }
        return await finish()
    }

    private func send(_ partial: PartialResponse) async throws(TransportError) {
        guard !partial.output.isEmpty else { return }
        if !partial.isHeadSent {
            partial.isHeadSent = true
            try await beginEvents()
        }
        try await request.sink.write(array: partial.output)
        partial.sent()
    }

    private func streamBroke(_ partial: PartialResponse, _ broken: StreamBreak, _ failure: RoutingFailure? = nil) -> Attempt
    {
        request.inFlight.scratch.removeAll()
        if partial.hasOutputFromCurrentSite { return .broken(broken) }
        retract()
        var interruption = RoutingFailure(
            .unreachable, status: 502, "site \(site) interrupted its response: \(broken.message)")
        interruption.words = broken.words
        return .failed(failure ?? interruption)
    }
}
