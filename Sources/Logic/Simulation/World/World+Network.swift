import Gossip

// Simulates an exchange end to end: the request, its handling and the reply, or their failure.

extension World {
    /// Sends a machine's request.
    mutating func send(
        _ message: Message, from: Int, exchange: ExchangeID?, to contact: Contact, timeoutSeconds: Double
    ) {
        let to = SimulatedNode.index(in: contact.address) ?? -1
        let bytes = scenario.settings.requestBytes(message)
        let deadline = now + VirtualTime.nanoseconds(timeoutSeconds)
        if exchange != nil {
            nodes[from].pending += 1
            if nodes[from].pending > scenario.settings.maximumPendingExchanges {
                // A machine stops counting long-overdue exchanges, even if its delayed shell has not reported them.
                nodes[from].pending = 1 + flights.awaited(by: from, epoch: nodes[from].epoch, at: now)
            }
            nodes[from].sent.exchanges += 1
            if let text = sendLimits.sent(
                message, bytes: bytes, by: from, isRequest: true, pending: nodes[from].pending, now: now)
            {
                fail(.limitExceeded, "\(nodes[from].id) \(text)")
            }
        }
        if let trace { trace(TraceLine(at: now, .request(nodes[from].id, contact, message, bytes: bytes))) }
        let slot = flights.add(
            Flight(
                from: Int32(from), to: Int32(to), epoch: nodes[from].epoch, message: message, exchange: exchange,
                deadline: deadline))
        guard to >= 0, to < nodes.count else { return drop(slot) }
        dispatch(slot, bytes: bytes)
    }

    /// Routes a request through the network.
    private mutating func dispatch(_ slot: Int, bytes: Int) {
        let from = Int(flights[slot].from)
        let to = Int(flights[slot].to)
        let path = network.pathSeconds(from, to, seed: seed)
        let pathTime = VirtualTime.nanoseconds(path)
        // 1. Establish a connection.
        guard connectivity.canRequest(from, to), nodes[to].isRunning || !nodes[to].isSilent else {
            links.close(from, to)
            return drop(slot)
        }
        guard nodes[to].isRunning else { return reset(slot, at: now + 2 * pathTime) }
        var delay: UInt64 = 0
        if !network.datagrams {
            guard accepts(from, to), accepts(to, from) else { return reset(slot, at: now + 4 * pathTime) }
            let isReused = links.use(
                from, to, dialer: nodes[from].epoch, listener: nodes[to].epoch, now: now,
                keptFor: VirtualTime.nanoseconds(network.idleLinkSeconds))
            if isReused {
                flights[slot].connectionEpoch = nodes[to].epoch
            } else {
                countHandshake(from, to)
                switch network.handshake(pathSeconds: path, &random) {
                case .arrives(let after): delay = after
                case .breaks(let after): return reset(slot, at: now + after)
                case .vanishes: return drop(slot)
                }
            }
        }
        // 2. Transmit the message.
        guard let sendDelay = transmission(bytes, by: from, until: flights[slot].deadline) else { return drop(slot) }
        delay += sendDelay
        count(bytes, by: from)
        if network.exchangeFailure > 0, random.unit() < network.exchangeFailure { return drop(slot) }
        switch network.delivery(bytes: bytes, pathSeconds: path, &random) {
        case .arrives(let after):
            scheduleArrival(.request, slot, at: now + delay + after)
            if network.duplication > 0, random.unit() < network.duplication {
                duplicate(slot, after: delay + after + pathTime)
            }
        case .breaks(let after): reset(slot, at: now + delay + after)
        case .vanishes: drop(slot)
        }
    }

    /// A request has reached its receiver.
    mutating func handleRequest(_ event: Event) {
        guard flights.holds(event) else { return }
        let slot = Int(event.flight)
        let to = Int(event.subject)
        let from = Int(flights[slot].from)
        guard connectivity.canRequest(from, to) else { return drop(slot) }
        let hasRestarted = flights[slot].connectionEpoch.map { $0 != nodes[to].epoch } ?? false
        guard nodes[to].isRunning, !hasRestarted else {
            if !nodes[to].isRunning, nodes[to].isSilent { return drop(slot) }
            return reset(slot, at: now + VirtualTime.nanoseconds(network.pathSeconds(from, to, seed: seed)))
        }
        flights[slot].connectionEpoch = nodes[to].epoch
        guard admitOrDefer(event, to) else { return }
        flights[slot].isInTransit = false
        guard let message = roundTrip(flights[slot].message) else {
            return reset(slot, at: now + VirtualTime.nanoseconds(network.pathSeconds(from, to, seed: seed)))
        }
        var response: Message?
        let peer = nodes[from].id
        act(to) { machine, context in
            let result = machine.onExchange(
                message, from: peer, now: context.now, wallSeconds: context.wallSeconds, authority: context.authority)
            response = result.reply
            return result.directives
        }
        respond(slot, with: response)
    }

    private mutating func respond(_ slot: Int, with response: Message?) {
        let from = Int(flights[slot].from)
        let to = Int(flights[slot].to)
        let path = network.pathSeconds(from, to, seed: seed)
        guard var response else { return reset(slot, at: now + VirtualTime.nanoseconds(path)) }
        if nodes[to].misbehaviour == .withhold { response = response.withholding }
        let bytes = scenario.settings.replyBytes(response)
        if let text = sendLimits.sent(response, bytes: bytes, by: to, isRequest: false, pending: nodes[to].pending, now: now)
        {
            fail(.limitExceeded, "\(nodes[to].id) \(text)")
        }
        if let trace { trace(TraceLine(at: now, .answer(nodes[to].id, nodes[from].id, response, bytes: bytes))) }
        guard flights[slot].isAwaited else {
            count(bytes, by: to)
            return flights.settle(slot)
        }
        guard let delay = transmission(bytes, by: to, until: flights[slot].deadline) else { return drop(slot) }
        count(bytes, by: to)
        guard connectivity.isOpen(to, from) else { return drop(slot) }
        flights[slot].message = response
        switch network.delivery(bytes: bytes, pathSeconds: path, &random) {
        case .arrives(let after): scheduleArrival(.reply, slot, at: now + delay + after)
        case .breaks(let after): reset(slot, at: now + delay + after)
        case .vanishes: drop(slot)
        }
    }

    /// Handles a reply that has reached the requester.
    mutating func handleReply(_ event: Event) {
        guard flights.holds(event), flights[Int(event.flight)].isAwaited else { return }
        let slot = Int(event.flight)
        let from = Int(flights[slot].from)
        guard isSenderStillRunning(slot) else { return end(slot) }
        guard event.isProcessed || connectivity.isOpen(Int(flights[slot].to), from) else { return drop(slot) }
        guard admitOrDefer(event, from) else { return }
        let exchange = flights[slot].exchange
        let peer = nodes[Int(flights[slot].to)].id
        let message = roundTrip(flights[slot].message)
        end(slot)
        guard let exchange else { return }
        act(from) { machine, context in
            guard let message else {
                return machine.onExchangeFailed(exchange, now: context.now, wallSeconds: context.wallSeconds)
            }
            return machine.onReply(
                exchange: exchange, message, from: peer, now: context.now, wallSeconds: context.wallSeconds,
                authority: context.authority)
        }
    }

    /// Handles a connection reset or a timeout.
    mutating func handleFailure(_ event: Event) {
        guard flights.holds(event), flights[Int(event.flight)].isAwaited else { return }
        let slot = Int(event.flight)
        let from = Int(flights[slot].from)
        guard isSenderStillRunning(slot) else { return end(slot) }
        if nodes[from].isPaused { return nodes[from].inbox.append(event) }
        if nodes[from].busyUntil > now, !event.isProcessed {
            return postpone(event, to: nodes[from].busyUntil, isProcessed: true)
        }
        links.close(from, Int(flights[slot].to))
        let exchange = flights[slot].exchange
        end(slot)
        guard let exchange else { return }
        if let trace { trace(TraceLine(at: now, .failure(nodes[from].id, exchange, isTimeout: event.kind == .timeout))) }
        act(from) { machine, context in
            machine.onExchangeFailed(exchange, now: context.now, wallSeconds: context.wallSeconds)
        }
    }

    // MARK: - Completion

    private func isSenderStillRunning(_ slot: Int) -> Bool {
        let from = Int(flights[slot].from)
        return nodes[from].isRunning && nodes[from].epoch == flights[slot].epoch
    }

    /// Completes an exchange whose sender has been notified or is gone.
    private mutating func end(_ slot: Int) {
        let from = Int(flights[slot].from)
        if flights[slot].exchange != nil, nodes[from].epoch == flights[slot].epoch {
            nodes[from].pending = max(nodes[from].pending - 1, 0)
        }
        flights[slot].isAwaited = false
        flights.settle(slot)
    }

    /// Drops the message, so that the sender times out.
    private mutating func drop(_ slot: Int) {
        flights[slot].isInTransit = false
        armTimeout(slot)
        flights.settle(slot)
    }

    /// Closes the connection. The sender learns of it at `moment`, unless it times out first.
    private mutating func reset(_ slot: Int, at moment: UInt64) {
        links.close(Int(flights[slot].from), Int(flights[slot].to))
        flights[slot].isInTransit = false
        guard flights[slot].isAwaited else { return flights.settle(slot) }
        guard moment < flights[slot].deadline else { return armTimeout(slot) }
        queue.push(
            Event(.reset, at: moment, subject: Int(flights[slot].from), flight: slot, tag: flights[slot].tag))
    }

    private mutating func scheduleArrival(_ kind: Event.Kind, _ slot: Int, at moment: UInt64) {
        let flight = flights[slot]
        let subject = kind == .request ? flight.to : flight.from
        if moment > flight.deadline { armTimeout(slot) }
        if kind == .request || moment <= flight.deadline {
            queue.push(Event(kind, at: moment, subject: Int(subject), flight: slot, tag: flight.tag))
        }
    }

    mutating func armTimeout(_ slot: Int) {
        guard flights[slot].isAwaited, !flights[slot].hasTimeout else { return }
        flights[slot].hasTimeout = true
        let deadline = max(flights[slot].deadline, now)
        queue.push(
            Event(.timeout, at: deadline, subject: Int(flights[slot].from), flight: slot, tag: flights[slot].tag))
    }

    /// Delivers a duplicate of the request, whose reply is discarded.
    private mutating func duplicate(_ slot: Int, after delay: UInt64) {
        var copy = flights[slot]
        copy.isAwaited = false
        let other = flights.add(copy)
        queue.push(
            Event(.request, at: now + delay, subject: Int(copy.to), flight: other, tag: flights[other].tag))
    }

    // MARK: - Helpers

    /// Whether one node accepts the other's certificate.
    func accepts(_ node: Int, _ other: Int) -> Bool {
        let certificate = nodes[other].certificate
        return nodes[node].trust.trusts(certificate.root)
            && certificate.notAfter + SimulatedAuthority.leewaySeconds >= nodes[node].clock.seconds(at: now)
    }

    /// Round-trips a message through the wire format; nil if it cannot be encoded or decoded.
    private mutating func roundTrip(_ message: Message) -> Message? {
        guard encodes else { return message }
        guard message.canBeEncoded else { return nil }
        let bytes = message.encode()
        if bytes.count != message.encodedByteCount {
            fail(.codec, "a message has \(bytes.count) bytes but predicted \(message.encodedByteCount)")
        }
        do throws(CodecError) {
            let decoded = try Message.decode(bytes)
            if decoded != message { fail(.codec, "a message differs after it was written and read") }
            return decoded
        } catch {
            fail(.codec, "a message cannot be read: \(error)")
            return nil
        }
    }

    /// Nanoseconds until the uplink has sent the bytes; nil if that is after the requester's deadline, in which case nothing is sent.
    private mutating func transmission(_ bytes: Int, by node: Int, until deadline: UInt64) -> UInt64? {
        guard let bandwidth = network.bandwidthBytesPerSecond, bandwidth > 0 else { return 0 }
        let free = max(now, nodes[node].uplinkFreeAt) + VirtualTime.nanoseconds(Double(bytes) / bandwidth)
        guard free <= deadline else { return nil }
        nodes[node].uplinkFreeAt = free
        return free - now
    }

    private mutating func count(_ bytes: Int, by node: Int) {
        nodes[node].sent.payload += UInt64(bytes)
        nodes[node].sent.wire += UInt64(bytes + network.wireBytesPerMessage)
        tracker.traffic += UInt64(bytes)
    }

    private mutating func countHandshake(_ from: Int, _ to: Int) {
        let half = UInt64(network.handshakeBytes / 2)
        for node in [from, to] {
            nodes[node].sent.handshakes += half
            nodes[node].sent.wire += half + UInt64(3 * network.wireBytesPerMessage)
        }
    }
}

extension Message {
    /// Whether the message fits the wire format. One made by a hostile member may not.
    var canBeEncoded: Bool {
        guard claims.count <= WireLimits.claims, encodedByteCount <= WireLimits.messageBytes else { return false }
        guard case .delta(let delta) = body else { return true }
        return delta.items.count <= WireLimits.items && delta.items.allSatisfy { $0.token.count <= WireLimits.tokenBytes }
    }

    /// The message with its records removed.
    var withholding: Message {
        guard case .delta(var delta) = body else { return self }
        var message = self
        delta.items = []
        message.body = .delta(delta)
        return message
    }
}
