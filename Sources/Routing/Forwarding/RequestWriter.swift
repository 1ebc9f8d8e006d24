import Base
import Gossip
import Transport

/// Writes a request to an upstream. The head is rebuilt from the parsed headers, and the body is sent in slices with the model name replaced.
enum RequestWriter {
    /// Larger bodies are sent to a peer only after its `100 Continue`.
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
        if server.basePath.isEmpty {
            connection.startRequest("POST", request.route.path)
        } else {
            connection.startRequest("POST", server.basePath + request.route.path.description)
        }
        if let authorization { connection.field("Authorization", authorization) }
        request.id.withBytes { connection.field("X-Request-Id", $0) }
    }

    /// Begins the head of a request to a node's mesh port.
    ///
    /// - Parameter identity: our signed assertion of the user's identity.
    static func start(
        _ request: InferenceRequest, to peer: Candidate, queues: Bool, identity: [UInt8]?, _ connection: HTTPClientConnection
    ) {
        connection.startRequest("POST", request.route.path)
        request.id.withBytes { connection.field("Meshnode-Request-Id", $0) }
        connection.field("Meshnode-Model", peer.variant.id)
        connection.field("Meshnode-User", request.user)
        PeerFields.write(request, queues: queues, to: connection)
        identity?.withUnsafeBytes { connection.field("Meshnode-Identity", $0) }
        let classes = request.needs.data.classes
        if !classes.isEmpty { connection.field("Meshnode-Data-Class", classes.joined(separator: ", ")) }
    }

    /// Ends the head, and copies a small body behind it.
    static func finish(
        _ request: InferenceRequest, to connection: HTTPClientConnection, _ destination: Leg.Destination,
        _ receiver: HeaderForwarding.Party,
        _ headers: HeaderForwarding
    ) -> Remainder {
        let (body, name, changes) = (request.bodyBytes, request.upstreamForm.modelRange, request.changes)
        let model = destination.model
        let length = changes.reduce(body.count - name.count + model.utf8.count) { $0 + $1.growth }
        copyFields(of: request.inFlight.client, to: connection, request.trace, headers, receiver)
        connection.field("Content-Length", length)
        let waits = destination.server == nil && length > expectAbove
        if waits { connection.field("Expect", "100-continue") }
        connection.endFields()
        guard !waits else { return .bodyAfterContinue }
        guard body.count <= expectAbove else { return .body }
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
        _ destination: Leg.Destination
    ) async throws(TransportError) {
        guard remainder == .body else { return try await connection.stream.flush() }
        let splices = request.changes.with(BodySplice(request.upstreamForm.modelRange, Array(destination.model.utf8)))
        try await send(request.bodyBytes, with: splices, to: connection)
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
    @inline(never)
    private static func copyFields(
        of client: RequestBytes, to connection: HTTPClientConnection, _ trace: RequestTrace?, _ headers: HeaderForwarding,
        _ receiver: HeaderForwarding.Party
    ) {
        let bytes = client.bytes
        for field in client.head.fields {
            switch field.name {
            case .traceparent where trace != nil: continue
            case .contentType, .accept, .userAgent, .traceparent, .other:
                let name = UnsafeRawBufferPointer(rebasing: bytes[field.nameRange])
                if field.name == .other,
                    !headers.passes(name, to: receiver) || client.head.isHopByHop(field, in: bytes)
                {
                    continue
                }
                if trace?.isNew == true, equalsFolded(name, "tracestate") { continue }
                connection.field(name: name, value: UnsafeRawBufferPointer(rebasing: bytes[field.valueRange]))
            default: continue
            }
        }
        trace?.context.withValue { connection.field("traceparent", $0) }
    }
}

/// Decides which client request headers are forwarded, besides those that this program handles by name.
///
/// This site's own servers get all but credentials and headers added by login proxies, since a server may understand more than this program.
/// Other sites get only an allowlist, since a client or proxy may add anything to a request.
public struct HeaderForwarding: Sendable, Equatable {
    /// The kind of upstream.
    enum Party {
        case ownServer, otherSite
    }

    /// Additional headers for other sites, in lower case.
    public var sites: [String]
    /// Additional headers for this site's own servers, in lower case.
    public var servers: [String]

    public init(sites: [String] = [], servers: [String] = []) {
        self.sites = sites
        self.servers = servers
    }

    func passes(_ name: UnsafeRawBufferPointer, to receiver: Party) -> Bool {
        // The response must stay uncompressed so that this node can inspect it.
        if equalsFolded(name, "accept-encoding") { return false }
        switch receiver {
        case .ownServer:
            return !(Self.isFromLoginProxy(name) || Self.isKey(name)) || Self.isListed(name, in: servers)
        case .otherSite:
            return Self.isForAnySite(name) && !Self.isKey(name) || Self.isListed(name, in: sites)
        }
    }

    /// Whether a response header from another site is passed to the client. Only content and API headers are. Others, such as `Clear-Site-Data`
    /// and `Alt-Svc`, would apply to this node's whole origin in a browser.
    static func isReturnedToClient(_ name: UnsafeRawBufferPointer) -> Bool {
        answerPrefixes.contains { beginsFolded(name, $0) }
            && !steeringPrefixes.contains { beginsFolded(name, $0) }
    }

    private static let answerPrefixes: [StaticString] = ["x-", "openai-", "anthropic-", "mesh-", "content-", "retry-after-"]
    private static let steeringPrefixes: [StaticString] = ["content-security-policy", "x-frame-options", "x-xss-protection"]

    private static func isListed(_ name: UnsafeRawBufferPointer, in names: [String]) -> Bool {
        names.contains { listed in
            listed.utf8.count == name.count
                && zip(listed.utf8, name).allSatisfy { $0 == ($1 >= 65 && $1 <= 90 ? $1 | 0x20 : $1) }
        }
    }

    // MARK: Other sites

    private static func isForAnySite(_ name: UnsafeRawBufferPointer) -> Bool {
        siteFields.contains { equalsFolded(name, $0) } || sitePrefixes.contains { beginsFolded(name, $0) }
    }

    /// Headers for content metadata (RFC 9110 §8), response preferences (§12, RFC 7240, RFC 9218), tracing and idempotency.
    private static let siteFields: [StaticString] = [
        "accept-language", "content-encoding", "content-language", "cache-control", "prefer", "priority", "x-priority",
        "tracestate", "b3", "x-correlation-id", "x-idempotency-key",
    ]
    /// Header prefixes of the two APIs (such as `OpenAI-Beta` and `anthropic-version`), of later versions of this program, and of Zipkin.
    private static let sitePrefixes: [StaticString] = ["openai-", "anthropic-", "mesh-", "x-b3-"]

    // MARK: Own servers

    private static func isFromLoginProxy(_ name: UnsafeRawBufferPointer) -> Bool {
        guard beginsFolded(name, "x-") else { return proxyPrefixes.contains { beginsFolded(name, $0) } }
        let rest = UnsafeRawBufferPointer(rebasing: name[2...])
        return proxyPrefixesAfterX.contains { beginsFolded(rest, $0) }
    }

    /// Prefixes of the headers in which proxies pass on a user's identity, address and tokens: oauth2-proxy, Authelia, Authentik, Pomerium, Kong,
    /// Apache and nginx modules, and the load balancers of Amazon, Azure, Cloudflare and Google.
    private static let proxyPrefixes: [StaticString] = [
        "forwarded", "remote-", "cf-access-", "cf-connecting-ip", "true-client-ip", "oidc", "shib-", "mellon-", "ssl-client",
        "tailscale-user-",
    ]
    private static let proxyPrefixesAfterX: [StaticString] = [
        "forwarded-", "real-ip", "client-ip", "client-cert", "cluster-client-ip", "auth-", "remote-", "amzn-oidc-",
        "amzn-mtls-", "ms-token-", "ms-client-principal", "goog-iap-", "goog-authenticated-user-", "authentik-", "pomerium-",
        "vouch-", "webauth-", "consumer-", "credential-", "userinfo", "ssl-client",
    ]

    private static func isKey(_ name: UnsafeRawBufferPointer) -> Bool {
        keyEndings.contains { ending in
            let length = ending.utf8CodeUnitCount
            return name.count >= length
                && equalsFolded(UnsafeRawBufferPointer(rebasing: name[(name.count - length)...]), ending)
        }
    }

    /// Suffixes of headers that carry credentials. `Idempotency-Key` and similar headers do not.
    private static let keyEndings: [StaticString] = [
        "api-key", "apikey", "access-key", "subscription-key", "functions-key", "auth-key", "-token", "-jwt", "secret",
        "password", "authorization",
    ]
}

extension InferenceServer {
    /// A FIRST gateway belongs to another facility.
    var party: HeaderForwarding.Party { isGateway ? .otherSite : .ownServer }
}

extension ResponseSink {
    public func field(_ name: StaticString, _ value: ShortText) { value.withBytes { field(name, $0) } }
}

extension HTTPClientConnection {
    fileprivate func startRequest(_ method: StaticString, _ path: StaticString) {
        startRequest(method, UnsafeRawBufferPointer(start: path.utf8Start, count: path.utf8CodeUnitCount))
    }

    func field(_ name: StaticString, _ value: ShortText) { value.withBytes { field(name, $0) } }
}
