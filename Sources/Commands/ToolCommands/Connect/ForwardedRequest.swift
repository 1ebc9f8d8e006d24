import APITypes
import Base
import ClientCommands
import CommandLine
import Configuration
import Dialects
import OperatingSystem
import Transport
import Trust

/// One request through `meshnode connect`, with failover from node to node. Confined to its event loop.
final class ForwardedRequest {
    private enum Outcome {
        case done
        /// The node will not serve this user.
        case refused(APIError)
        /// The stream cannot be continued, at this node or another.
        case cannotContinue
    }

    private struct Fields: JSONFieldVisitor {
        let bytes: UnsafeRawBufferPointer
        var model: String?
        var isStream = false

        mutating func field(key: Range<Int>, value: Range<Int>, kind: JSONKind) {
            if kind == .bool, bytes[key].elementsEqual("stream".utf8) { isStream = bytes[value].elementsEqual("true".utf8) }
            if kind == .string, value.count <= 512, bytes[key].elementsEqual("model".utf8) {
                model = JSONScanner.text(bytes, in: value.dropFirst().dropLast())
            }
        }
    }

    let model: String?
    private(set) var tried: [EntryNode] = []
    private let exchange: HTTPExchange
    /// Nil for an upload, which is passed on as it arrives.
    private let bodyRange: Range<Int>?
    private var hasBegunUpload = false
    private let method: StaticString
    private let dialect: Dialect
    private let chooser: NodeChooser
    private let tokens: ConnectTokens
    private let relay: any StreamRelay
    /// Whether the request is safe to resend: true for inference and reads. Resending an upload or a batch would create a duplicate.
    private let isRepeatable: Bool
    /// The generated idempotency key. Streams get none, because with one they would keep running after the user cancels them.
    private let idempotencyKey: String?
    /// Whether the latest attempt obtained a connection.
    private var wasSent = false
    /// The site that began the stream.
    private var originSite: String?

    private static let maximumAttempts = 8
    /// Responses up to this size are buffered until complete, so that failover is still possible.
    private static let bufferedResponseBytes = 1 << 20
    private static let keepAliveNanoseconds: UInt64 = 15_000_000_000
    /// How long an upload waits for a node to accept or refuse it, in nanoseconds. A proxy may say neither.
    private static let continueNanoseconds: UInt64 = 3_000_000_000
    /// Error codes that concern this user at one node, so that another node may be tried. Data rules are never bypassed this way.
    private static let refusalCodes: Set<String> = [
        "access_denied", "role_too_low", "user_blocked", "key_blocked", "isolated", "authentication_unavailable",
        "identity_not_vouched", "identity_not_usable",
    ]

    init(
        _ exchange: HTTPExchange, body: Range<Int>?, _ dialect: Dialect, _ chooser: NodeChooser, _ tokens: ConnectTokens,
        relayType: any StreamRelay.Type
    )
        throws(APIError)
    {
        switch exchange.request.head.method {
        case .get: method = "GET"
        case .head: method = "HEAD"
        case .post: method = "POST"
        case .delete: method = "DELETE"
        default:
            throw APIError(
                405, code: "method_not_allowed", "use GET, HEAD, POST or DELETE", allow: "GET, HEAD, POST, DELETE")
        }
        var fields = Fields(bytes: UnsafeRawBufferPointer(rebasing: exchange.headBytes[body ?? 0..<0]))
        // Validation of the body is left to the node.
        _ = try? JSONScanner.object(fields.bytes, visitor: &fields)
        (self.exchange, bodyRange, self.dialect, self.chooser, self.tokens) = (exchange, body, dialect, chooser, tokens)
        model = fields.model
        // These endpoints take multipart forms, in which the scan above finds no model.
        let isMedia = exchange.path.hasPrefix("/v1/audio/") || exchange.path.hasPrefix("/v1/images/")
        isRepeatable = model != nil || isMedia || exchange.request.head.method != .post
        let needsKey = model != nil && !fields.isStream && exchange.request.head.first(.idempotencyKey) == nil
        idempotencyKey = needsKey ? ConnectKey.prefix + Random.token() : nil
        let resumes = exchange.text(.meshResume) != nil && exchange.path.hasSuffix("/chat/completions")
        relay = relayType.init(dialect, resumable: resumes ? fields.bytes : nil)
    }

    private var body: UnsafeRawBufferPointer { UnsafeRawBufferPointer(rebasing: exchange.headBytes[bodyRange ?? 0..<0]) }
    private var pool: ConnectionPool { exchange.worker.pool }

    func run() async {
        chooser.inFlightCount += 1
        defer { chooser.inFlightCount -= 1 }
        guard let error = await tryNodes(), !exchange.clientIsGone else { return }
        guard exchange.isHeadCommitted else { return await error.send(exchange, dialect) { _ in } }
        guard exchange.respondsWithEvents else { return exchange.abort(TransportError(.connectionLost, error.message)) }
        if !relay.isOver { try? await exchange.write(array: relay.lastEvent(code: "upstream_lost", error.message)) }
        try? await exchange.finishResponse()
    }

    /// - Returns: the error to send if no node served the request.
    private func tryNodes() async -> APIError? {
        // Data class labels are defined by the user's own site, so such requests stay there. A stray header may be a misspelt label.
        let mustStayAtHomeSite =
            exchange.request.head.first(.meshDataClass) != nil || exchange.request.head.hasStrayMeshField
        var exhausted: Set<String> = []
        var (refusal, connectionError): (APIError?, APIError?)
        var unknownKey: APIError?
        while tried.count < Self.maximumAttempts,
            let node = await chooser.choose(where: {
                !exhausted.contains($0.url) && (!mustStayAtHomeSite || chooser.isHome($0))
            }
            )
        {
            let isSecondTry = tried.contains { $0 === node }
            if isSecondTry { exhausted.insert(node.url) }
            let token: String
            do throws(CommandFailure) { token = try await tokens.token(for: node.url) } catch {
                exhausted.insert(node.url)
                refusal = refusal ?? APIError(loginFailure: error)
                continue
            }
            tried.append(node)
            do throws(TransportError) {
                switch try await attempt(node, token, fresh: isSecondTry || !isRepeatable) {
                case .done: return nil
                case .cannotContinue: return connectionError
                case .refused(var error):
                    if hasBegunUpload { return error }
                    if error.status == 401, !isSecondTry, await tokens.replace(token, for: node.url) { continue }
                    if error.status == 401 {
                        error.message +=
                            tokens.explicitToken == nil
                            ? "; run: meshnode login --force --node \(chooser.federation.homeURL)"
                            : "; start meshnode connect with another token"
                    }
                    if !mustStayAtHomeSite { node.rejectsUserUntil = pool.loop.now + 60_000_000_000 }
                    exhausted.insert(node.url)
                    // The key may be that of another node, if this one has never taken it.
                    if error.code == "invalid_key", !node.hasAcceptedToken {
                        unknownKey = error
                    } else {
                        refusal = refusal ?? error
                    }
                }
            } catch {
                if exchange.clientIsGone || !exchange.stream.isOpen { return nil }
                // Every node would send the same, after running the request again.
                if error.code == .limitExceeded, wasSent {
                    return APIError(502, type: "server_error", code: "upstream_event_too_large", error.message)
                }
                if error.code == .unresponsive, !mustStayAtHomeSite,
                    chooser.nodes.contains(where: { $0 !== node && chooser.exclusion(of: $0) == nil })
                {
                    exhausted.insert(node.url)
                }
                // If only the connection broke, retry the same node: it knows the idempotency key.
                if !wasSent || isSecondTry || error.code == .protocolViolation { chooser.recordFailure(node, error.message) }
                connectionError = APIError(
                    502, type: "server_error", code: "node_lost", "the connection to \(node.name) broke: \(error.message)")
                let canContinue =
                    !exchange.isHeadCommitted || exchange.respondsWithEvents && (relay.events == 0 || relay.canResume)
                guard canContinue, isRepeatable || !wasSent else { return connectionError }
            }
        }
        let isHomeNodeDown = chooser.nodes.contains { chooser.isHome($0) && $0.problem != nil }
        if !isHomeNodeDown { refusal = refusal ?? unknownKey }
        let reasons =
            chooser.nodes.compactMap { node in chooser.exclusion(of: node).map { "\(node.name): \($0)" } }
            + (unknownKey == nil ? [] : ["the others do not know this key"])
        return refusal
            ?? APIError(
                503, type: "server_error", code: "no_node",
                "no node of \(chooser.federation.name) can be used: \(reasons.listed); see: meshnode connect status",
                retryAfterSeconds: 2)
    }

    // MARK: Single attempt

    private func attempt(_ node: EntryNode, _ token: String, fresh: Bool)
        async throws(TransportError) -> Outcome
    {
        wasSent = false
        let resumption = relay.events > 0 ? try await continuation(at: node, token) : nil
        guard relay.events == 0 || resumption != nil else { return .cannotContinue }
        let connection = try await pool.acquire(node.upstream, fresh: fresh, for: exchange.cancellation)
        let id = ObjectIdentifier(connection)
        node.inFlight[id] = (connection.stream, pool.loop.now)
        defer {
            node.inFlight[id] = nil
            pool.release(connection, for: exchange.cancellation)
        }
        wasSent = true
        if isRepeatable { connection.expect(.transport) }
        writeHead(to: connection, node, token, resumption)
        let status: Int
        if bodyRange == nil {
            status = try await upload(over: connection) { node.inFlight[id]?.lastContactAt = pool.loop.now }
        } else {
            status = try await sendBody(resumption?.body, over: connection)
        }
        guard connection.head.first(.xMeshEntry) != nil || [413, 431].contains(status) else {
            throw TransportError(.protocolViolation, "something else answers there, with status \(status)")
        }
        let fields = connection.endToEndFields
        let isHead = exchange.request.head.method == .head
        let (isStream, length) = (
            status == 200 && connection.isEventStream, isHead ? connection.head.contentLength : connection.announcedLength
        )
        let heldBytes =
            isStream || status == 200 && exchange.path.hasSuffix("/audio/speech") ? 0 : Self.bufferedResponseBytes
        if resumption == nil {
            originSite = connection.head.first(.xMeshSite).map { String(decoding: connection.headBytes[$0], as: UTF8.self) }
        }
        if exchange.isHeadCommitted, !isStream { return .cannotContinue }
        func send(_ bytes: [UInt8], _ framing: ResponseFraming) async throws(TransportError) {
            if !exchange.isHeadCommitted {
                chooser.recordSuccess(node)
                exchange.startResponse(status)
                for (name, value) in fields {
                    name.withUnsafeBytes { name in value.withUnsafeBytes { exchange.field(name: name, value: $0) } }
                }
                exchange.endFields(framing)
                exchange.respondsWithEvents = isStream
                if isStream { exchange.startKeepAlives(every: Self.keepAliveNanoseconds) }
            }
            if !bytes.isEmpty { try await exchange.write(array: bytes) }
        }
        relay.begin()
        var buffered: [UInt8] = []
        while let part = try await connection.nextBodyPart(deadline: .max) {
            node.inFlight[id]?.lastContactAt = pool.loop.now
            if isStream { buffered = try relay.take(part) } else { buffered += part }
            guard buffered.count > heldBytes else { continue }
            try await send(buffered, isStream ? .streamed : length.map { .length($0) } ?? .streamed)
            buffered = []
        }
        if !exchange.isHeadCommitted, let error = Self.refusal(status, buffered) { return .refused(error) }
        try await send(buffered, .length(isHead ? length ?? 0 : buffered.count))
        try await exchange.finishResponse()
        return .done
    }

    /// - Parameter replacement: the body of a continuation.
    /// - Returns: the status of the response.
    private func sendBody(_ replacement: [UInt8]?, over connection: HTTPClientConnection) async throws(TransportError) -> Int
    {
        let isCopied = replacement != nil || body.count < 16_384
        if let replacement {
            connection.stream.output.append(replacement)
        } else if isCopied {
            connection.stream.output.append(body)
        }
        // A node may reject the request and close before it has the whole body. Read its response anyway.
        try? await connection.stream.flush(then: isCopied ? UnsafeRawBufferPointer(start: nil, count: 0) : body)
        // No deadline here: the node enforces the request's deadline, and the chooser monitors the node.
        return try await connection.readHead(toHead: exchange.request.head.method == .head, deadline: .max)
    }

    /// Passes the client's body on as it arrives, once the node has accepted the head. Until then another node or token can be tried.
    ///
    /// - Returns: the status of the response.
    private func upload(over connection: HTTPClientConnection, onProgress: () -> Void) async throws(TransportError) -> Int {
        let (stream, isChunked) = (connection.stream, exchange.announcedLength == nil)
        wasSent = false
        try await stream.flush()
        do throws(TransportError) {
            let status = try await connection.readHead(
                stopAtContinue: true, deadline: stream.now &+ Self.continueNanoseconds)
            if status >= 200 { return status }
        } catch { if error.code != .timedOut || stream.hasFailed { throw error } }
        (wasSent, hasBegunUpload) = (true, true)
        var isTaken = true
        while true {
            let part: UnsafeRawBufferPointer?
            do throws(HTTPSyntaxError) { part = try await exchange.nextBodyPart(limit: .max) } catch {
                exchange.abort(TransportError(.connectionLost, error.reason))
                throw TransportError(.connectionLost, error.reason)
            }
            // After the node has refused the rest, it is still read: many clients look at the response only then.
            if isTaken {
                if isChunked { stream.output.append("\(String(part?.count ?? 0, radix: 16))\r\n") }
                if let part { stream.output.append(part) }
                if isChunked { stream.output.append("\r\n") }
                isTaken = (try? await stream.flush()) != nil
                onProgress()
            }
            if part == nil { return try await connection.readHead(deadline: .max) }
        }
    }

    private static func refusal(_ status: Int, _ body: [UInt8]) -> APIError? {
        guard status >= 400, let error = (try? WireJSON.parse(body))?["error"],
            status == 401 || refusalCodes.contains(error["code"]?.text ?? "")
        else { return nil }
        return APIError(status, type: error["type"]?.text ?? "", code: error["code"]?.text, error["message"]?.text ?? "")
    }

    private func writeHead(
        to connection: HTTPClientConnection, _ node: EntryNode, _ token: String, _ resumption: (body: [UInt8], site: String)?
    ) {
        exchange.withHead { head, bytes in
            connection.startRequest(method, node.address.path + String(decoding: bytes[head.target], as: UTF8.self))
            let encoding = head.first(named: "accept-encoding", in: bytes)
            for field in head.fields where !head.isHopByHop(field, in: bytes) && field.valueRange != encoding {
                switch field.name {
                case .host, .authorization, .xAPIKey, .cookie, .contentLength, .expect: continue
                case .meshSite, .meshResume, .idempotencyKey: if resumption != nil { continue }
                default: break
                }
                connection.field(
                    name: UnsafeRawBufferPointer(rebasing: bytes[field.nameRange]),
                    value: UnsafeRawBufferPointer(rebasing: bytes[field.valueRange]))
            }
        }
        connection.field("Authorization", "Bearer \(token)")
        if let idempotencyKey { connection.field("Idempotency-Key", idempotencyKey) }
        if let resumption { connection.field("Mesh-Site", resumption.site) }
        if bodyRange == nil { connection.field("Expect", "100-continue") }
        if let length = bodyRange == nil ? exchange.announcedLength : resumption?.body.count ?? body.count {
            connection.field("Content-Length", length)
        } else {
            connection.field("Transfer-Encoding", "chunked")
        }
        connection.endFields()
    }

    /// Returns the request body that continues an interrupted stream, and a site that can serve it.
    private func continuation(at node: EntryNode, _ token: String) async throws(TransportError) -> (
        body: [UInt8], site: String
    )? {
        struct Response: Decodable {
            struct Site: Decodable {
                var site: String
                var state: String
                var continuation: String?
            }
            var sites: [Site]
        }
        guard let model, let originSite else { return nil }
        let response = try await node.get(
            "/v1/models/\(percentEncoded(model))?continues=\(percentEncoded(originSite))", token: token, by: pool)
        let allowedSites =
            model.contains("@")
            ? [originSite[...]] : exchange.texts(.meshSite).flatMap { $0.split { $0 == "," || $0 == " " } }
        let sites = ((try? decode(Response.self, response.body))?.sites ?? []).filter {
            $0.state == "running" && $0.continuation != nil && Names.isVisible($0.site)
                && (allowedSites.isEmpty || allowedSites.contains($0.site[...]))
        }
        // Prefer another site: the original one may have failed along with its node.
        guard let next = sites.movingToFront({ $0.site != originSite }).first, let style = next.continuation else {
            return nil
        }
        return relay.continuation(of: body, style: style, site: next.site).map { ($0, next.site) }
    }
}

extension HTTPClientConnection {
    /// Copies of the response header fields to forward to the client.
    fileprivate var endToEndFields: [([UInt8], [UInt8])] {
        head.fields.filter { !head.isHopByHop($0, in: headBytes) && ![.contentLength, .date, .setCookie].contains($0.name) }
            .map { (Array(headBytes[$0.nameRange]), Array(headBytes[$0.valueRange])) }
    }
}

extension APIError {
    /// Maps a login failure to 401 if the user must log in, and otherwise to 503, which clients retry.
    fileprivate init(loginFailure failure: CommandFailure) {
        self =
            failure.message.contains("meshnode login")
            ? APIError(401, type: "authentication_error", code: "login_required", failure.message)
            : APIError(503, type: "server_error", code: "authentication_unavailable", failure.message, retryAfterSeconds: 5)
    }
}
