import API
import Base
import Globus
import Routing
import Transport
import Trust

/// One request through `meshnode connect`, tried at one node after another. Stays on its loop.
final class ForwardedRequest {
    private enum Outcome {
        case done
        /// The node will not serve this user.
        case refused(APIError)
        /// The stream cannot go on, at this node or another.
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
    private let bodyRange: Range<Int>
    private let method: StaticString
    private let dialect: Dialect
    private let chooser: NodeChooser
    private let tokens: ConnectTokens
    private let relay: EventRelay
    /// Inference and reading. A second upload or batch would be a second one.
    private let isRepeatable: Bool
    /// Streams get none: with it, they would run on after their user has cancelled them.
    private let idempotencyKey: String?
    /// Whether the latest try has reached a connection.
    private var wasSent = false
    /// The site that began the stream.
    private var origin: String?

    private static let triesLimit = 8
    /// An answer up to this size is sent when it is whole, so that another node can replace it.
    private static let heldBytes = 1 << 20
    /// Errors that are about the user at that node. Rules about data are never evaded.
    private static let refusals: Set<String> = [
        "access_denied", "role_too_low", "user_blocked", "key_blocked", "isolated", "authentication_unavailable",
        "identity_not_vouched", "identity_not_usable",
    ]

    init(_ exchange: HTTPExchange, body: Range<Int>, _ dialect: Dialect, _ chooser: NodeChooser, _ tokens: ConnectTokens)
        throws(APIError)
    {
        switch exchange.request.head.method {
        case .get: method = "GET"
        case .post: method = "POST"
        case .delete: method = "DELETE"
        default: throw APIError(405, code: "method_not_allowed", "use GET, POST or DELETE", allow: "GET, POST, DELETE")
        }
        var fields = Fields(bytes: UnsafeRawBufferPointer(rebasing: exchange.headBytes[body]))
        // The node says what is wrong with a body.
        try? JSONScanner.object(fields.bytes, visitor: &fields)
        (self.exchange, bodyRange, self.dialect, self.chooser, self.tokens) = (exchange, body, dialect, chooser, tokens)
        model = fields.model
        // These take forms, in which the scan above finds no model.
        let isMedia = exchange.path.hasPrefix("/v1/audio/") || exchange.path.hasPrefix("/v1/images/")
        isRepeatable = model != nil || isMedia || exchange.request.head.method != .post
        let needsKey = model != nil && !fields.isStream && exchange.request.head.first(.idempotencyKey) == nil
        idempotencyKey = needsKey ? Random.token() : nil
        let resumes = exchange.text(.meshResume) != nil && exchange.path.hasSuffix("/chat/completions")
        relay = EventRelay(dialect, resumable: resumes ? fields.bytes : nil)
    }

    private var body: UnsafeRawBufferPointer { UnsafeRawBufferPointer(rebasing: exchange.headBytes[bodyRange]) }
    private var pool: ConnectionPool { exchange.worker.pool }

    func run() async {
        chooser.requests += 1
        defer { chooser.requests -= 1 }
        guard let error = await tryNodes(), !exchange.clientIsGone else { return }
        guard exchange.headIsOut else { return await error.send(exchange, dialect) { _ in } }
        guard exchange.answersWithEvents else { return exchange.abort(TransportError(.connectionLost, error.message)) }
        if !relay.isOver { try? await exchange.write(array: relay.lastEvent(code: "upstream_lost", error.message)) }
        try? await exchange.finishAnswer()
    }

    /// - Returns: why no node answered.
    private func tryNodes() async -> APIError? {
        // What a label allows is defined by the user's own site.
        let staysHome = exchange.request.head.first(.meshDataClass) != nil
        var spent: Set<String> = []
        var (refusal, loss): (APIError?, APIError?)
        while tried.count < Self.triesLimit,
            let node = await chooser.choose(where: { !spent.contains($0.url) && (!staysHome || chooser.isHome($0)) })
        {
            let isSecondTry = tried.contains { $0 === node }
            if isSecondTry { spent.insert(node.url) }
            let token: String
            do throws(CommandFailure) { token = try await tokens.token(for: node.url) } catch {
                spent.insert(node.url)
                refusal = refusal ?? APIError(loginFailure: error)
                continue
            }
            tried.append(node)
            do throws(TransportError) {
                switch try await attempt(node, token, fresh: isSecondTry || !isRepeatable) {
                case .done: return nil
                case .cannotContinue: return loss
                case .refused(var error):
                    if error.status == 401, !isSecondTry, await tokens.replace(token, for: node.url) { continue }
                    if error.status == 401 {
                        error.message +=
                            tokens.given == nil
                            ? "; run: meshnode login --force --node \(chooser.federation.homeURL)"
                            : "; start meshnode connect with another token"
                    }
                    if !staysHome { node.refusesUntil = pool.loop.now + 60_000_000_000 }
                    spent.insert(node.url)
                    refusal = refusal ?? error
                }
            } catch {
                if exchange.clientIsGone || !exchange.stream.isOpen { return nil }
                // If only the connection broke, the same node is asked again: it knows the idempotency key.
                if !wasSent || isSecondTry || error.code == .protocolViolation { chooser.failed(node, error.message) }
                loss = APIError(
                    502, type: "server_error", code: "node_lost", "the connection to \(node.name) broke: \(error.message)")
                let mayGoOn = !exchange.headIsOut || exchange.answersWithEvents && (relay.events == 0 || relay.canGoOn)
                guard mayGoOn, isRepeatable || !wasSent else { return loss }
            }
        }
        let reasons = chooser.nodes.compactMap { node in chooser.exclusion(of: node).map { "\(node.name): \($0)" } }
        return refusal
            ?? APIError(
                503, type: "server_error", code: "no_node",
                "no node of \(chooser.federation.name) can be used: \(reasons.listed); see: meshnode connect status",
                retryAfterSeconds: 2)
    }

    // MARK: One try

    private func attempt(_ node: EntryNode, _ token: String, fresh: Bool)
        async throws(TransportError) -> Outcome
    {
        wasSent = false
        let rest = relay.events > 0 ? try await continuation(at: node, token) : nil
        guard relay.events == 0 || rest != nil else { return .cannotContinue }
        let connection = try await pool.acquire(node.upstream, fresh: fresh, for: exchange.cancellation)
        let id = ObjectIdentifier(connection)
        node.running[id] = (connection.stream, pool.loop.now)
        defer {
            node.running[id] = nil
            pool.release(connection, for: exchange.cancellation)
        }
        wasSent = true
        writeHead(to: connection, node, token, rest)
        if let rest {
            connection.stream.output.append(rest.body)
        } else if body.count < 16_384 {
            connection.stream.output.append(body)
        }
        // A node may refuse, and close, before it has the whole body: its answer is read all the same.
        try? await connection.stream.flush(
            then: rest == nil && body.count >= 16_384 ? body : UnsafeRawBufferPointer(start: nil, count: 0))
        // The node keeps the request's deadline, and the chooser watches the node.
        let status = try await connection.readHead(deadline: .max)
        guard connection.head.first(.xMeshEntry) != nil || [413, 431].contains(status) else {
            throw TransportError(.protocolViolation, "something else answers there, with status \(status)")
        }
        let fields = connection.endToEndFields
        let (isStream, length) = (status == 200 && connection.isEventStream, connection.announcedLength)
        if rest == nil {
            origin = connection.head.first(.xMeshSite).map { String(decoding: connection.headBytes[$0], as: UTF8.self) }
        }
        if exchange.headIsOut, !isStream { return .cannotContinue }
        func send(_ bytes: [UInt8], _ framing: AnswerFraming) async throws(TransportError) {
            if !exchange.headIsOut {
                chooser.answered(node)
                exchange.startAnswer(status)
                for (name, value) in fields {
                    name.withUnsafeBytes { name in value.withUnsafeBytes { exchange.field(name: name, value: $0) } }
                }
                exchange.endFields(framing)
                exchange.answersWithEvents = isStream
            }
            if !bytes.isEmpty { try await exchange.write(array: bytes) }
        }
        relay.begin()
        var held: [UInt8] = []
        while let part = try await connection.nextBodyPart(deadline: .max) {
            node.running[id]?.heardAt = pool.loop.now
            if isStream { held = try relay.take(part) } else { held += part }
            guard held.count > (isStream ? 0 : Self.heldBytes) else { continue }
            try await send(held, isStream ? .streamed : length.map { .length($0) } ?? .streamed)
            held = []
        }
        if !exchange.headIsOut, let error = Self.refusal(status, held) { return .refused(error) }
        try await send(held, .length(held.count))
        try await exchange.finishAnswer()
        return .done
    }

    private static func refusal(_ status: Int, _ body: [UInt8]) -> APIError? {
        guard status >= 400, let error = (try? WireJSON.parse(body))?["error"],
            status == 401 || refusals.contains(error["code"]?.text ?? "")
        else { return nil }
        return APIError(status, type: error["type"]?.text ?? "", code: error["code"]?.text, error["message"]?.text ?? "")
    }

    private func writeHead(
        to connection: HTTPClientConnection, _ node: EntryNode, _ token: String, _ rest: (body: [UInt8], site: String)?
    ) {
        exchange.withHead { head, bytes in
            connection.startRequest(method, node.address.path + String(decoding: bytes[head.target], as: UTF8.self))
            let encoding = head.first(named: "accept-encoding", in: bytes)
            for field in head.fields where !head.isHopByHop(field, in: bytes) && field.valueRange != encoding {
                switch field.name {
                case .host, .authorization, .xAPIKey, .cookie, .contentLength, .expect: continue
                case .meshSite, .meshResume, .idempotencyKey: if rest != nil { continue }
                default: break
                }
                connection.field(
                    name: UnsafeRawBufferPointer(rebasing: bytes[field.nameRange]),
                    value: UnsafeRawBufferPointer(rebasing: bytes[field.valueRange]))
            }
        }
        connection.field("Authorization", "Bearer \(token)")
        if let idempotencyKey { connection.field("Idempotency-Key", idempotencyKey) }
        if let rest { connection.field("Mesh-Site", rest.site) }
        connection.field("Content-Length", rest?.body.count ?? body.count)
        connection.endFields()
    }

    /// The request for the rest of a stream, and a site that can write it.
    private func continuation(at node: EntryNode, _ token: String) async throws(TransportError) -> (
        body: [UInt8], site: String
    )? {
        struct Answer: Decodable {
            struct Site: Decodable {
                var site: String
                var state: String
                var continuation: String?
            }
            var sites: [Site]
        }
        guard let model, let origin else { return nil }
        let answer = try await node.get(
            "/v1/models/\(percentEncoded(model))?continues=\(percentEncoded(origin))", token: token, by: pool)
        let wanted =
            model.contains("@") ? [origin[...]] : exchange.texts(.meshSite).flatMap { $0.split { $0 == "," || $0 == " " } }
        let sites = ((try? decode(Answer.self, answer.body))?.sites ?? []).filter {
            $0.state == "running" && $0.continuation != nil && Names.isVisible($0.site)
                && (wanted.isEmpty || wanted.contains($0.site[...]))
        }
        // The site that began it may have died with its node.
        guard let next = sites.leading({ $0.site != origin }).first, let style = next.continuation else { return nil }
        return relay.continuation(of: body, style: style, site: next.site).map { ($0, next.site) }
    }
}

extension HTTPClientConnection {
    /// Copies of the answer's fields that are for the client.
    fileprivate var endToEndFields: [([UInt8], [UInt8])] {
        head.fields.filter { !head.isHopByHop($0, in: headBytes) && ![.contentLength, .date, .setCookie].contains($0.name) }
            .map { (Array(headBytes[$0.nameRange]), Array(headBytes[$0.valueRange])) }
    }
}

extension APIError {
    /// Clients try again after a 503, which is right unless the user has to log in.
    fileprivate init(loginFailure failure: CommandFailure) {
        self =
            failure.message.contains("meshnode login")
            ? APIError(401, type: "authentication_error", code: "login_required", failure.message)
            : APIError(503, type: "server_error", code: "authentication_unavailable", failure.message, retryAfterSeconds: 5)
    }
}
