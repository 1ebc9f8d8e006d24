import APITypes
import Base
import Glibc
import Gossip
import LocalModels
import Selection
import Transport
import Trust

/// The HTTP handler for requests from other nodes. A request is run here or rejected, never forwarded. The single hop rules out loops.
public final class MeshPort: HTTPHandler {
    /// What the paths for a site's replicas begin with.
    package static let replicaPath = "/meshnode/v1/replica/"

    let state: MeshState
    let local: LocalRunner
    let recorder: RequestRecorder
    let demand: DemandTracker
    let identities: IdentityVerifier?
    let dialBack: DialBack?
    /// This node's relay state, or nil if it is not a relay.
    let broker: RelayBroker?
    /// Keep-alive interval while a response is pending, in nanoseconds.
    let keepAlive: UInt64
    /// This site's data policy.
    let data: DataPolicy
    /// This node's own federation, and those that it is linked with.
    let federation: String
    let linked: [LinkedFederation]
    let models: Snapshot<[String: LocalModel]>
    let bodyLimit: Int
    let gossip: @Sendable (NodeID, [UInt8], _ isShort: Bool) async -> GossipResponse
    private let log: @Sendable (TransportError, SocketAddress?) -> Void
    private let audit: @Sendable (NodeID, DirectUse) -> Void
    private let enrolment: (any Enrolment)?
    private let attachments: (any HTTPHandler)?
    private let replicas: (any HTTPHandler)?
    let recovery: @Sendable ([UInt8]) async -> EnrolmentResponse
    let enrolmentLimiter = EnrolmentLimiter()
    let refusals: @Sendable (NodeID, String) -> Void
    let routes: [MeshRoute]
    private let trustRound: @Sendable () -> UInt64

    /// - Parameters:
    ///   - models: the models that this node serves, by ID.
    ///   - identities: verifies other nodes' identity assertions. If nil, none is trusted.
    ///   - carrier: this node's relay state, or nil if it is not a relay.
    ///   - data: this site's data policy. Models that accept a data class are listed with the policy for that class.
    ///   - federation: this node's federation.
    ///   - linked: other federations, whose nodes may use the models offered to them.
    ///   - bodyLimit: maximum size of an inference request body, in bytes.
    ///   - keepAlive: keep-alive interval while a response is pending, in nanoseconds.
    ///   - gossip: handles one gossip exchange. `isShort` is true on the short path, where an empty reply means `ack`.
    ///   - log: called for rejected connections.
    ///   - routes: additional routes for small node-to-node messages.
    ///   - audit: called for each request that a peer submitted to our endpoints while we were down.
    ///   - enrolment: serves clients that are not nodes yet. Nil disables enrolment.
    ///   - attachments: serves the jobs that attach their servers to this node.
    ///   - replicas: serves the other replicas of this site. Nil if this node is none.
    ///   - recovery: serves nodes that cannot use their certificate.
    ///   - dialBack: dials nodes that ask whether they are reachable. Nil disables dial-back.
    ///   - refusals: called with what was rejected from a peer, and why.
    ///   - trustRound: a counter that rises whenever trust changes, so that connected peers are checked again.
    public init(
        state: MeshState, local: LocalRunner, recorder: RequestRecorder, demand: DemandTracker,
        models: Snapshot<[String: LocalModel]>, identities: IdentityVerifier? = nil, broker: RelayBroker? = nil,
        data: DataPolicy = .none, federation: String = "", linked: [LinkedFederation] = [], bodyLimit: Int,
        keepAlive: UInt64 = 25_000_000_000,
        gossip: @escaping @Sendable (NodeID, [UInt8], _ isShort: Bool) async -> GossipResponse,
        log: @escaping @Sendable (TransportError, SocketAddress?) -> Void, routes: [MeshRoute] = [],
        audit: @escaping @Sendable (NodeID, DirectUse) -> Void = { _, _ in },
        refusals: @escaping @Sendable (NodeID, String) -> Void = { _, _ in }, enrolment: (any Enrolment)? = nil,
        attachments: (any HTTPHandler)? = nil, replicas: (any HTTPHandler)? = nil,
        recovery: @escaping @Sendable ([UInt8]) async -> EnrolmentResponse = { _ in
            .refusal(404, "unknown_route", "no such route")
        },
        dialBack: DialBack? = nil, trustRound: @escaping @Sendable () -> UInt64 = { 0 }
    ) {
        self.trustRound = trustRound
        self.recovery = recovery
        self.enrolment = enrolment
        self.attachments = attachments
        self.replicas = replicas
        self.dialBack = dialBack
        self.refusals = refusals
        self.audit = audit
        self.federation = federation
        self.linked = linked
        self.routes = routes
        self.broker = broker
        self.keepAlive = keepAlive
        self.state = state
        self.local = local
        self.recorder = recorder
        self.demand = demand
        self.identities = identities
        self.data = data
        self.models = models
        self.bodyLimit = bodyLimit
        self.gossip = gossip
        self.log = log
    }

    public func refused(_ error: TransportError, from address: SocketAddress?) { log(error, address) }

    public func handle(_ exchange: HTTPExchange) async {
        guard let peer = exchange.stream.peerIdentity as? NodeID else {
            if let enrolment, exchange.stream.applicationProtocol == EnrolmentRoutes.applicationProtocol {
                return await enrol(exchange, enrolment)
            }
            if let attachments, exchange.stream.applicationProtocol == AttachmentProtocol.name {
                return await attachments.handle(exchange)
            }
            exchange.closesAfter = true
            return await sendError(exchange, 403, "unknown_peer", "this port is for nodes of the federation")
        }
        if let blocks = state.blocks.current, await refuse(exchange, peer, ifAmong: blocks) { return }
        // A connection can outlive the trust that its handshake was checked against. The peer may have been revoked since, or its root removed.
        guard exchange.stream.isStillTrusted(asOf: trustRound()) else {
            exchange.closesAfter = true
            refusals(peer, "a request: its certificate is no longer valid")
            return await refuse(exchange, nil, "not_proven")
        }
        guard exchange.request.head.method == .post else {
            return await sendError(exchange, 405, "method_not_allowed", "the mesh port accepts only POST")
        }
        if let other = peer.federation { return await handleLinked(exchange, peer, of: other) }
        if let route = exchange.withPath(Self.inferenceRoute) { return await serve(exchange, route, peer) }
        await serveNodeRoute(exchange, peer)
    }

    /// Returns whether the peer is blocked and was refused.
    @inline(never)
    private func refuse(_ exchange: HTTPExchange, _ peer: NodeID, ifAmong blocks: BlockSet) async -> Bool {
        guard let block = blocks.peer(peer, nowSeconds: wallSeconds()) else { return false }
        exchange.closesAfter = true
        refusals(peer, "a request: \(block.subject) is blocked")
        await refuse(exchange, block, nil)
        return true
    }

    private static func inferenceRoute(_ path: UnsafeRawBufferPointer) -> InferenceRoute? {
        InferenceRoute.allCases.first { MeshWire.equal(path, $0.path) }
    }

    /// Serves the node-to-node routes.
    @inline(never)
    private func serveNodeRoute(_ exchange: HTTPExchange, _ peer: NodeID) async {
        if exchange.withPath({ MeshWire.equal($0, MeshWire.shortGossipPath) || MeshWire.equal($0, MeshWire.gossipPath) }) {
            return await exchangeGossip(exchange, peer)
        }
        if exchange.withPath({ MeshWire.equal($0, MeshWire.directUsesPath) }) {
            return await serveDirectUses(exchange, peer)
        }
        if exchange.withPath({ MeshWire.equal($0, MeshWire.dialBackPath) }) { return await serveDialBack(exchange, peer) }
        if exchange.withPath({ MeshWire.equal($0, MeshWire.pingPath) }) {
            return await exchange.respond(status: 204, contentType: "text/plain", body: "")
        }
        if exchange.withPath({ MeshWire.equal($0, MeshWire.loadPath) }) { return await serveLoadProbe(exchange) }
        if exchange.withPath({ MeshWire.equal($0, MeshWire.startPath) }) { return await start(exchange, peer) }
        if exchange.withPath({ MeshWire.equal($0, MeshWire.reverseConnectionPath) }) {
            return await register(exchange, peer)
        }
        if exchange.withPath({ MeshWire.equal($0, MeshWire.relayPath) }) { return await relay(exchange, peer) }
        for route in routes where exchange.withPath({ MeshWire.equal($0, route.path) }) {
            return await serve(exchange, by: route, peer)
        }
        if let replicas, exchange.path.hasPrefix(Self.replicaPath) { return await replicas.handle(exchange) }
        await sendError(exchange, 404, "unknown_route", "the mesh port has no such route")
    }

    private func serveDirectUses(_ exchange: HTTPExchange, _ peer: NodeID) async {
        do throws(HTTPSyntaxError) {
            let range = try await exchange.readBody(limit: 1 << 20)
            guard let uses = DirectUse.decode(Array(exchange.headBytes[range])) else {
                return await sendError(exchange, 400, "bad_body", "invalid body: expected a list of direct uses")
            }
            // Ignore uses of models that were not offered to that site.
            let models = models.current
            for use in uses where models[use.model]?.variant.direct?.entrySites.contains(peer.site) == true {
                audit(peer, use)
            }
            await exchange.respond(status: 200, contentType: "application/json", body: #"{"status":"ok"}"#)
        } catch { await sendError(exchange, error.status, "bad_body", error.reason) }
    }

    func serve(_ exchange: HTTPExchange, by route: MeshRoute, _ peer: NodeID) async {
        var user: RequestUser?
        if route.isForUsers {
            guard case .admitted(let found?) = await admitUser(exchange, from: peer) else { return }
            user = found
        }
        do throws(HTTPSyntaxError) {
            let range = try await exchange.readBody(limit: route.bodyLimit)
            let response = await route.handler(
                MeshCall(
                    peer: peer, certificate: exchange.stream.peerCertificate ?? [], body: Array(exchange.headBytes[range]),
                    user: user, isFromReplica: isFromReplica(exchange, peer)))
            await exchange.respond(status: response.status, contentType: response.contentType, body: response.body)
            withExtendedLifetime(response) {}
        } catch { await sendError(exchange, error.status, "bad_body", error.reason) }
    }

    @inline(never)
    func refuse(
        _ exchange: HTTPExchange, _ model: LocalModel?, _ code: String, retryAfterSeconds: Int? = nil,
        history: AttemptHistory? = nil
    ) async {
        state.counters.refusals.increment()
        let body = #"{"error":{"message":"refused before queueing","type":"server_error","param":null,"code":"\#(code)"}}"#
        await exchange.respond(status: 503, contentType: "application/json", body: body) {
            $0.field("Meshnode-Refused", code)
            if let history { $0.field("Meshnode-History", history.text) }
            if let retryAfterSeconds { $0.field("Retry-After", retryAfterSeconds) }
            if let model { $0.reportLoad(of: model) }
        }
    }

    @inline(never)
    func sendError(
        _ exchange: HTTPExchange, _ status: Int, _ code: String, _ message: String, _ model: LocalModel? = nil,
        retryAfterSeconds: Int? = nil
    ) async {
        let body = errorBody(message, type: Self.errorType(of: status), code: code)
        await exchange.respond(status: status, contentType: "application/json", body: body) {
            if let retryAfterSeconds { $0.field("Retry-After", retryAfterSeconds) }
            if let model { $0.reportLoad(of: model) }
        }
    }

    static func errorType(of status: Int) -> String { status < 500 ? "invalid_request_error" : "server_error" }
}
