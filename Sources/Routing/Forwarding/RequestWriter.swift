import APITypes
import Base
import Gossip
import LocalModels
import Selection
import Transport

/// Writes a request to an upstream. The head is rebuilt from the parsed headers, and the body is sent in slices with the model name replaced.
enum RequestWriter {
    /// Larger bodies are sent to a peer only after its `100 Continue`, unless the attempt `sendsAtOnce`.
    static let expectAbove = 65_536

    /// What is left to send after the output buffer.
    enum Remainder {
        case nothing, body
        /// The body, once the peer has answered `100 Continue`.
        case bodyAfterContinue
    }

    /// Begins the head of a request to an inference server.
    static func start(
        _ request: InferenceRequest, to server: InferenceServer, authorization: String?, _ connection: HTTPClientConnection
    ) {
        if request.route == .tasks {
            request.startTask(at: server, connection)
        } else if let paths = server.routePaths {
            connection.startRequest("POST", paths[Int(request.attempt.form.route.rawValue)])
        } else {
            connection.startRequest("POST", request.attempt.form.route.path)
        }
        if let headers = server.headers {
            headers.write(to: connection, authorization: authorization)
        } else if let authorization {
            connection.field("Authorization", authorization)
        }
        request.id.withBytes { connection.field("X-Request-Id", $0) }
        if let rank = request.attempt.rank { connection.field("X-Data-Parallel-Rank", rank) }
    }

    /// Begins the head of a request to a node's mesh port.
    ///
    /// - Parameter identity: our signed assertion of the user's identity.
    static func start(
        _ request: InferenceRequest, to peer: Candidate, queues: Bool, identity: [UInt8]?, _ connection: HTTPClientConnection
    ) {
        connection.startRequest("POST", request.attempt.form.route.path)
        request.id.withBytes { connection.field("Meshnode-Request-Id", $0) }
        connection.field("Meshnode-Model", peer.variant.id)
        connection.field("Meshnode-User", request.user)
        PeerFields.write(request, queues: queues, to: connection)
        identity?.withUnsafeBytes { connection.field("Meshnode-Identity", $0) }
        let data = request.needs.data
        if !data.classes.isEmpty { connection.field("Meshnode-Data-Class", data.classes.joined(separator: ", ")) }
        if data.sites != nil { connection.field("Meshnode-Stay", "1") }
    }

    /// Ends the head, and copies a small body behind it.
    static func finish(
        _ request: InferenceRequest, to connection: HTTPClientConnection, _ destination: UpstreamCall.Destination,
        _ receiver: HeaderForwarding.Party, _ headers: HeaderForwarding, fixed: FixedHeaders? = nil
    ) -> Remainder {
        let (body, name, changes) = (request.bodyBytes, request.attempt.form.modelRange, request.attempt.form.changes)
        let model = request.attempt.requestName ?? destination.model
        let difference = request.attempt.transfer?.difference?.bytes.bytes
        let length = difference?.count ?? changes.reduce(body.count - name.count + model.utf8.count) { $0 + $1.growth }
        copyFields(
            of: request.inFlight.client, isForm: request.route.isForm, to: connection, request.trace, headers, receiver,
            fixed: fixed)
        connection.field("Content-Length", length)
        // A request reserves its quota when it leaves the queue. That costs a round trip, which only an answer's time outweighs.
        let awaitsQuota = destination.queues && request.quota != nil && request.route.generatesText
        let isHeldBack = awaitsQuota || length > expectAbove && !request.attempt.sendsAtOnce
        let expectsContinue = destination.server == nil && isHeldBack
        if expectsContinue { connection.field("Expect", "100-continue") }
        connection.endFields()
        guard !expectsContinue else { return .bodyAfterContinue }
        guard difference == nil, body.count <= expectAbove else { return .body }
        var at = 0
        func copy(before range: Range<Int>) {
            connection.stream.output.append(UnsafeRawBufferPointer(rebasing: body[at..<range.lowerBound]))
            at = range.upperBound
        }
        if changes.isEmpty {
            copy(before: name)
            connection.stream.output.append(model)
        } else {
            for splice in changes.with(BodySplice(name, Array(model.utf8))) {
                copy(before: splice.range)
                connection.stream.output.append(splice.bytes)
            }
        }
        copy(before: body.count..<body.count)
        return .nothing
    }

    /// Sends the output buffer and, unless it must wait for `100 Continue`, a body that is not in it.
    static func send(
        _ remainder: Remainder, of request: InferenceRequest, to connection: HTTPClientConnection,
        _ destination: UpstreamCall.Destination
    ) async throws(TransportError) {
        guard remainder == .body else { return try await connection.stream.flush() }
        if let difference = request.attempt.transfer?.difference {
            return try await send(difference.bytes.bytes, with: [], to: connection)
        }
        try await send(
            request.bodyBytes,
            with: request.attempt.form.allChanges(model: request.attempt.requestName ?? destination.model), to: connection)
    }

    private static func send(
        _ body: UnsafeRawBufferPointer, with splices: [BodySplice], to connection: HTTPClientConnection
    ) async throws(TransportError) {
        var at = 0
        for splice in splices {
            try await put(UnsafeRawBufferPointer(rebasing: body[at..<splice.range.lowerBound]), connection)
            connection.stream.output.append(splice.bytes)
            at = splice.range.upperBound
        }
        try await put(UnsafeRawBufferPointer(rebasing: body[at...]), connection)
        try await connection.stream.flush()
    }

    private static func put(_ slice: UnsafeRawBufferPointer, _ connection: HTTPClientConnection) async throws(TransportError)
    {
        if slice.count <= expectAbove {
            connection.stream.output.append(slice)
        } else {
            try await connection.stream.flush(then: slice)
        }
    }

    /// Copies the client headers that concern the receiver. Never copies the token, cookies or node-to-node headers.
    ///
    /// Only a form keeps its content type. Any other body was read as JSON, whatever the client declared: `curl -d` declares a form, which vLLM
    /// rejects.
    @inline(never)
    private static func copyFields(
        of client: RequestBytes, isForm: Bool, to connection: HTTPClientConnection, _ trace: RequestTrace?,
        _ headers: HeaderForwarding, _ receiver: HeaderForwarding.Party, fixed: FixedHeaders?
    ) {
        if !isForm { connection.stream.output.append("Content-Type: application/json\r\n" as StaticString) }
        let bytes = client.bytes
        for field in client.head.fields {
            switch field.name {
            case .traceparent where trace != nil: continue
            case .contentType where !isForm: continue
            case .contentType, .accept, .userAgent, .traceparent, .other:
                let name = UnsafeRawBufferPointer(rebasing: bytes[field.nameRange])
                if field.name == .other,
                    !headers.passes(name, to: receiver) || client.head.isHopByHop(field, in: bytes)
                {
                    continue
                }
                if let fixed, fixed.replaces(name) { continue }
                if trace?.isNew == true, equalsFolded(name, "tracestate") { continue }
                connection.field(name: name, value: UnsafeRawBufferPointer(rebasing: bytes[field.valueRange]))
            default: continue
            }
        }
        trace?.context.withValue { connection.field("traceparent", $0) }
    }
}

extension HTTPClientConnection {
    fileprivate func startRequest(_ method: StaticString, _ path: StaticString) {
        startRequest(method, UnsafeRawBufferPointer(start: path.utf8Start, count: path.utf8CodeUnitCount))
    }
}
