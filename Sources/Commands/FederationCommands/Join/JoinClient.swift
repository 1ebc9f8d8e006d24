import Base
import CLinux
import Configuration
import Membership
import NodeFolder
import OperatingSystem
import Transport
import Trust

/// Asks a registration authority to admit this node.
///
/// No secret is sent until the server has presented a federation certificate that chains to the root pinned in the invitation.
struct JoinClient: Sendable {
    let token: InviteToken
    let request: CertificateRequest
    let node: String
    /// Whether the certificate may have another name than `node`, because an earlier join with the same key may have chosen it.
    let acceptsEarlierName: Bool
    /// The node's host names and addresses, besides the local address of the connection to the federation.
    let names: [String]
    /// The outbound proxy, if one is needed.
    let proxy: HTTPProxy?

    /// The verified result of a join.
    struct Outcome: Sendable {
        let response: JoinResponse
        /// The ledger built from the invitation's root and the response's statements.
        let ledger: TrustLedger
        /// This machine's local address on the connection to the federation.
        let localAddress: String
    }

    private struct Refusal: Decodable {
        struct Cause: Decodable { let code: String }
        let error: Cause
    }

    /// Timeout of the whole join.
    private static let timeoutSeconds: UInt64 = 20
    private static let probeNanoseconds: UInt64 = 5_000_000_000
    private static let maxBundleBytes = 1 << 18

    /// Performs the join and blocks until it ends. Call this on the main thread only.
    func run() throws(JoinFailure) -> Outcome { try Self.onWorker(join) }

    /// Takes the first step of a join, which does not use the invitation up.
    static func probe(_ token: InviteToken) throws(JoinFailure) {
        try onWorker { (worker) throws(JoinFailure) in
            let upstream = try upstream(of: token, proxy: nil)
            let reply: BufferedHTTPResponse
            do throws(TransportError) {
                reply = try await worker.pool.request(
                    upstream, method: "GET", target: EnrolmentRoutes.bundlePath.description, body: [], limit: maxBundleBytes,
                    deadline: worker.loop.now &+ probeNanoseconds)
            } catch { throw JoinFailure("cannot reach \(token.address): \(error.message)") }
            _ = try JoinCheck(token: token).ledger(reply)
        }
    }

    private static func onWorker<Value: Sendable>(
        _ work: nonisolated(nonsending) @escaping @Sendable (WorkerContext) async throws(JoinFailure) -> Value
    ) throws(JoinFailure) -> Value {
        let worker: Worker
        do throws(TransportError) {
            worker = try Worker(index: 0)
        } catch { throw JoinFailure(error.message) }
        worker.start()
        defer { worker.stop() }
        let result = Blocking.run { () async -> Result<Value, JoinFailure> in
            await worker.run { context in
                do throws(JoinFailure) {
                    return .success(try await work(context))
                } catch { return .failure(error) }
            }
        }
        return try result.get()
    }

    private static func upstream(of token: InviteToken, proxy: HTTPProxy?) throws(JoinFailure) -> Upstream {
        guard let target = HostAndPort(token.address) else {
            throw JoinFailure("invalid address \(Quoting.excerpt(token.address)) in the invitation: expected HOST:PORT")
        }
        return Upstream(
            target: target, tls: try Self.tlsContext(), dialPath: proxy?.dialPath(to: target.host) ?? .direct)
    }

    private func join(_ worker: WorkerContext) async throws(JoinFailure) -> Outcome {
        let upstream = try Self.upstream(of: token, proxy: proxy)
        let deadline = mesh_monotonic_ns() &+ Self.timeoutSeconds * 1_000_000_000
        var local = ""
        // 1) Fetch the federation's trust bundle and verify it against the invitation's pin.
        let bundleReply = try await send(worker, upstream, EnrolmentRoutes.bundlePath, [], Self.maxBundleBytes, deadline) {
            stream in
            local = stream.localAddress?.host ?? ""
        }
        let check = JoinCheck(token: token)
        let ledger = try check.ledger(bundleReply)
        // 2) Send the secret, but only after verifying the peer of whichever connection carries it.
        var allNames = names
        if !local.isEmpty, !allNames.contains(local) { allNames.append(local) }
        func ask(for names: [String]) async throws(JoinFailure) -> BufferedHTTPResponse {
            let body = JoinJSON.encode(
                JoinRequest(
                    secret: Base64.encodeURL(token.secret), request: Base64.encode(request.der), node: node, names: names))
            return try await send(
                worker, upstream, EnrolmentRoutes.joinPath, body, EnrolmentRoutes.maxResponseBytes, deadline
            ) { (stream) throws(TransportError) in try check.verifyServer(stream, ledger) }
        }
        var joinReply = try await ask(for: allNames)
        // Another site may run on this machine, or have had its address. Nodes know each other without addresses in their certificates.
        if JSONCoding.decode(Refusal.self, joinReply.body)?.error.code == "address_taken" {
            let foreign = allNames.filter { !MachineNames.leadsHere($0) }
            if foreign != allNames { joinReply = try await ask(for: foreign) }
        }
        let response = try check.verifiedResponse(
            joinReply, ledger, request: request, node: acceptsEarlierName ? nil : node)
        return Outcome(response: response, ledger: ledger, localAddress: local)
    }

    private func send(
        _ worker: WorkerContext, _ upstream: Upstream, _ path: StaticString, _ body: [UInt8], _ limit: Int,
        _ deadline: UInt64,
        check: (Stream) throws(TransportError) -> Void
    ) async throws(JoinFailure) -> BufferedHTTPResponse {
        while true {
            let reply = try await sendOnce(worker, upstream, path, body, limit, deadline, check: check)
            // Many nodes of a site may join at once from one address, so wait and retry when rate-limited.
            guard reply.status == 429, worker.loop.now &+ Self.retryDelayNanoseconds < deadline else { return reply }
            await Alarm(loop: worker.loop).sleep(nanoseconds: Self.retryDelayNanoseconds)
        }
    }

    /// Delay before retrying a rate-limited request.
    private static let retryDelayNanoseconds: UInt64 = 1_000_000_000

    private func sendOnce(
        _ worker: WorkerContext, _ upstream: Upstream, _ path: StaticString, _ body: [UInt8], _ limit: Int,
        _ deadline: UInt64, check: (Stream) throws(TransportError) -> Void
    ) async throws(JoinFailure) -> BufferedHTTPResponse {
        do throws(TransportError) {
            return try await worker.pool.request(
                upstream, method: body.isEmpty ? "GET" : "POST", target: path.description,
                fields: [("Content-Type", "application/json")], body: body, limit: limit, deadline: deadline,
                checkPeer: check)
        } catch {
            switch error.code {
            case .revoked: throw JoinFailure(error.message)
            case .tls, .handshakeCut:
                throw JoinFailure(
                    "no secure connection with \(token.address): \(error.message); is it the mesh port of a MeshNode?",
                    isRetryable: true)
            default:
                throw JoinFailure("cannot reach \(token.address): \(error.message)", isRetryable: true)
            }
        }
    }

    private static func tlsContext() throws(JoinFailure) -> TLSContext {
        do throws(TransportError) { return try .enrolment() } catch { throw JoinFailure(error.message) }
    }
}

/// Validates everything from the registration authority against the invitation.
struct JoinCheck {
    let token: InviteToken

    /// A ledger of the roots that can be verified from the invitation's pinned root.
    func ledger(_ reply: BufferedHTTPResponse) throws(JoinFailure) -> TrustLedger {
        guard reply.status == 200 else { throw failure(reply) }
        guard let bundle = JSONCoding.decode(JoinBundle.self, reply.body) else {
            throw JoinFailure("\(token.address) responds, but is not a MeshNode of this version")
        }
        let roots: [Certificate]
        do throws(TrustError) {
            roots = try EncodedCertificates.decode(bundle.roots, atMost: JoinResponse.maxRoots)
        } catch { throw JoinFailure("\(token.address) sent roots that cannot be read: \(error)") }
        guard bundle.federation == token.federation else {
            throw JoinFailure(
                "the invitation is for the federation \(token.federation); the node at \(token.address) belongs to "
                    + "\(Quoting.excerpt(bundle.federation)): nothing was sent to it")
        }
        guard let root = roots.first(where: { $0.thumbprint == token.pin.bytes }) else {
            throw JoinFailure(
                "the node at \(token.address) does not have the root that the invitation names: nothing was sent to it; the "
                    + "invitation is for another federation or too old, or somebody is impersonating that node")
        }
        let ledger = TrustLedger(federation: token.federation, roots: [root])
        if let statement = bundle.statement {
            _ = try? ledger.take(Array(statement.utf8), now: PeerGate.now)
        }
        return ledger
    }

    /// Checks that a connection leads to the registration authority that made the invitation.
    ///
    /// - Throws: `.revoked` if it does not.
    func verifyServer(_ stream: Stream, _ ledger: TrustLedger) throws(TransportError) {
        guard let presented = stream.peerIdentity as? PeerCertificates else {
            throw TransportError(.revoked, "\(token.address) presented no certificate")
        }
        do throws(TrustError) {
            var chain = [try Certificate(der: presented.leaf)]
            for der in presented.intermediates { chain.append(try Certificate(der: der)) }
            try verify(chain, ledger, expected: (token.authoritySite, token.authorityNode))
        } catch {
            throw TransportError(
                .revoked, "the node at \(token.address) is not trusted: nothing secret was sent to it: \(error)")
        }
    }

    /// Checks that the join response is valid and matches the request.
    ///
    /// - Parameter node: the name that the certificate must have, or nil for any name.
    func verifiedResponse(
        _ reply: BufferedHTTPResponse, _ ledger: TrustLedger, request: CertificateRequest, node: String?
    ) throws(JoinFailure) -> JoinResponse {
        guard reply.status == 200 else { throw failure(reply) }
        guard let response = JSONCoding.decode(JoinResponse.self, reply.body) else {
            throw JoinFailure("\(token.address) responds, but is not a MeshNode of this version")
        }
        guard response.federation == token.federation, response.site == token.site else {
            throw JoinFailure("\(token.address) returned a federation or site that differs from the invitation's")
        }
        try validate(response, ledger, key: request.publicKey)
        if let node, response.node != node {
            throw JoinFailure(
                "\(token.address) returned a certificate for \(response.site)/\(response.node) instead of \(response.site)/\(node): if an "
                    + "earlier join in this directory used that name, run this again with --node \(response.node); otherwise ask the "
                    + "federation's founder for a new invitation")
        }
        return response
    }

    /// Validates a join response against the trusted roots and our own key.
    func validate(_ response: JoinResponse, _ ledger: TrustLedger, key: PublicKey) throws(JoinFailure) {
        guard response.statements.count <= JoinResponse.maxStatements, response.seeds.count <= JoinResponse.maxSeeds,
            response.seeds.allSatisfy({ HostAndPort($0) != nil }), Names.isLabel(response.site), Names.isLabel(response.node)
        else { throw JoinFailure("the response is not valid for this version of meshnode") }
        // Skip statements that do not verify against the roots. The node gets the valid ones from its peers.
        for statement in response.statements { _ = try? ledger.take(Array(statement.utf8), now: PeerGate.now) }
        do throws(TrustError) {
            let chain = try EncodedCertificates.decode(response.certificates, atMost: JoinResponse.maxCertificates)
            guard let leaf = chain.first, leaf.publicKey.subjectPublicKeyInfo == key.subjectPublicKeyInfo else {
                throw TrustError(.unusableCertificate, "it is not for this node's key")
            }
            try verify(chain, ledger, expected: (response.site, response.node))
        } catch { throw JoinFailure("the issued certificate cannot be used: \(error)") }
    }

    private func verify(
        _ chain: [Certificate], _ ledger: TrustLedger, expected: (site: String, node: String)
    ) throws(TrustError) {
        do throws(PeerRefusal) {
            _ = try PeerVerifier(federation: token.federation, roots: ledger.bundle.roots).verify(
                chain: chain, now: PeerGate.now, expected: expected)
        } catch { throw TrustError(.unusableCertificate, "\(error)") }
    }

    private func failure(_ reply: BufferedHTTPResponse) -> JoinFailure {
        let errorMessage = ErrorBody.message(reply.body).map { Quoting.cut($0, scalars: 400) }
        return JoinFailure(
            "\(token.address): \(errorMessage ?? "it answered \(reply.status)")",
            isRetryable: [429, 503].contains(reply.status))
    }
}

/// Why a join failed, as reported to the facility.
struct JoinFailure: Error, Sendable {
    let message: String
    /// Whether the same command may succeed later.
    let isRetryable: Bool

    init(_ message: String, isRetryable: Bool = false) {
        self.message = message
        self.isRetryable = isRetryable
    }
}
