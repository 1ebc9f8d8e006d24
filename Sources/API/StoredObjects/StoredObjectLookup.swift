import APITypes
import Base
import Gossip
import OperatingSystem
import Routing
import Selection
import Storage
import Transport
import Trust

extension NodeAPI {
    /// Timeout for a query to another node, in nanoseconds.
    private static let queryTimeoutNanoseconds: UInt64 = 10_000_000_000
    /// Maximum number of other nodes of the site to try if the storing node is unavailable.
    private static let maxSiblingQueries = 3

    /// Queries, on the caller's behalf, the node that the object's ID names, which may be this one.
    ///
    /// - Throws: 503 naming the storing node if it is unreachable.
    package func ask(_ verb: StoredObjectQuery.Verb, _ id: StoredObjectID, arguments: [String: String] = [:], _ call: Call)
        async throws(APIError)
        -> MeshResponse
    {
        let caller = try call.requireCaller()
        let (proof, memory) = (proof(call, id), call.client.memory)
        let query = StoredObjectQuery(
            verb: verb, id: "\(id)", arguments: arguments, proof: proof.map { Digest.hex($0) })
        if wasCalled(id.storingNode) {
            let localResponse = await handle(
                query, id,
                StoredObjectRequester(
                    user: caller.user.identity, endUser: caller.user.endUser, entry: meshState.me, isOurs: true,
                    proof: proof, memory: memory,
                    token: caller.token ?? caller.key?.token))
            guard localResponse.status == 404 else { return localResponse }
            // Another node may have this one's former name.
            if id.storingNode == meshState.me || meshState.view.mesh[id.storingNode] == nil {
                return await querySiblings(of: id, query, caller.user, call.worker) ?? localResponse
            }
        }
        let response: BufferedHTTPResponse
        let reservation = Reservation(memory)
        do throws(TransportError) {
            response = try await ask(id.storingNode, query, caller.user, call.worker, reservation)
        } catch {
            if error.code == .memoryShortage { throw APIError(HTTPSyntaxError(status: 503, reason: error.message)) }
            log.info("cannot query the node that stores \(id): \(error.message)")
            if let response = await querySiblings(of: id, query, caller.user, call.worker) { return response }
            throw APIError(
                503, type: "server_error", code: "keeper_unreachable",
                "\(id) is stored on the node \(id.storingNode.node) of site \(id.storingNode.site), which is currently unreachable",
                retryAfterSeconds: 30)
        }
        // The user's token is valid; the problem is between the two nodes.
        guard response.status != 401 else {
            throw APIError(
                502, type: "server_error", code: "keeper_refused",
                "site \(id.storingNode.site), which stores \(id), rejected this node's assertion of your identity")
        }
        if response.status == 404, let siblingResponse = await querySiblings(of: id, query, caller.user, call.worker) {
            return siblingResponse
        }
        return MeshResponse(response.status, "application/json", response.body, reservation: reservation)
    }

    private func ask(
        _ node: NodeID, _ query: StoredObjectQuery, _ user: RequestUser, _ worker: WorkerContext,
        _ reservation: Reservation? = nil
    ) async throws(TransportError) -> BufferedHTTPResponse {
        try await peers.ask(
            node, StoredObjectQuery.path, query.encode(), for: user, limit: 2 * settings.bodyLimit, reservation: reservation,
            deadline: worker.loop.now &+ Self.queryTimeoutNanoseconds, worker)
    }

    /// Queries the site's other nodes if the storing node lacks the object or is unreachable: its batches may have been moved to one of them.
    ///
    /// - Returns: nil if none has the object.
    private func querySiblings(
        of id: StoredObjectID, _ query: StoredObjectQuery, _ user: RequestUser, _ worker: WorkerContext
    ) async -> MeshResponse? {
        guard id.kind.isMovable else { return nil }
        let others = meshState.view.mesh.nodes.filter {
            $0.id.site == id.storingNode.site && $0.id != id.storingNode && $0.state == .alive
        }
        for other in others.prefix(Self.maxSiblingQueries) {
            var response: MeshResponse?
            if other.id == meshState.me {
                response = await self.handle(
                    query, id,
                    StoredObjectRequester(
                        user: user.identity, endUser: user.endUser, entry: meshState.me, isOurs: true,
                        proof: OwnershipProof.decode(query.proof),
                        memory: memory.account(of: user.identity.username)))
            } else if let reply = try? await ask(other.id, query, user, worker) {
                response = MeshResponse(reply.status, "application/json", reply.body)
            }
            if let response, response.status < 400 { return response }
        }
        return nil
    }

    /// The caller's ownership proof for an object; nil if their identity suffices.
    package func proof(_ call: Call, _ id: StoredObjectID) -> [UInt8]? {
        guard call.caller?.user.identity.isStatic == true, let token = bearerToken(call.client) else { return nil }
        return OwnershipProof.of(Array(call.client.bytes[token]), for: id, from: meshState.me)
    }

    /// The mesh route on which other nodes query this node's stored objects.
    package var storedObjectRoute: MeshRoute {
        MeshRoute(StoredObjectQuery.path, bodyLimit: StoredObjectQuery.maxBytes, isForUsers: true) { call in
            guard let user = call.user, let query = StoredObjectQuery.decode(call.body),
                let id = StoredObjectID(query.id),
                id.storingNode == self.meshState.me || (id.storingNode.site == self.meshState.me.site && id.kind.isMovable)
            else { return .refusal(400, "bad_question", "not a valid query for an object stored on this node") }
            var requester = StoredObjectRequester(
                user: user.identity, endUser: user.endUser, entry: call.peer,
                isOurs: call.peer.site == self.meshState.me.site,
                proof: OwnershipProof.decode(query.proof), memory: self.memory.account(of: user.identity.username))
            requester.isAtReplica = call.isFromReplica
            return await self.handle(query, id, requester)
        }
    }

    private func handle(_ query: StoredObjectQuery, _ id: StoredObjectID, _ requester: StoredObjectRequester) async
        -> MeshResponse
    {
        await registry.current.resources[id.kind]?(query, id, requester)
            ?? .refusal(404, "not_found", "this node stores nothing of this kind")
    }

    /// Forwards the storing node's response to the client.
    package func pass(_ response: MeshResponse, _ call: HTTPCall) async {
        await call.exchange.respond(status: response.status, contentType: response.contentType, body: response.body) {
            $0.field("Cache-Control", "no-store")
            call.fields($0)
        }
        withExtendedLifetime(response) {}
    }

    /// The caller, as a requester of objects stored on this node.
    package func requester(_ call: HTTPCall) -> StoredObjectRequester {
        StoredObjectRequester(
            user: call.caller?.user.identity ?? UserIdentity(staticToken: ""), entry: meshState.me, isOurs: true, proof: nil,
            memory: call.client.memory)
    }

    /// The same for a user for whom a replica asks.
    package func requester(_ user: UserIdentity, at replica: NodeID) -> StoredObjectRequester {
        StoredObjectRequester(
            user: user, entry: replica, isOurs: true, proof: nil, memory: memory.account(of: user.username))
    }
}

/// The proven identity of a user who requests a stored object.
package struct StoredObjectRequester: Sendable {
    package let user: UserIdentity
    /// Whom the query counts for. It has no bearing on what the user owns.
    package var endUser: EndUser?
    /// The user's entry node.
    package let entry: NodeID
    /// Whether the entry node belongs to this site.
    package let isOurs: Bool
    package var proof: [UInt8]?
    /// The account for a large response.
    package let memory: MemoryAccount
    /// SHA-256 of the static token that the user presented to this node, or that created their API key. Nil for other kinds of token or another
    /// entry node.
    package var token: SHA256Digest?
    /// Whether the entry node is this one, or has proved to be its replica.
    package var isAtReplica = true

    package func owns(_ owner: ResourceOwner) -> Bool {
        if user.isStatic {
            // A matching proof counts, whichever node the object was created through.
            if let proof, let known = owner.proof, constantTimeEqual(proof, known) { return true }
            // Another site could give one of its tokens the name of one of ours. So this node suffixes foreign token names with their site, and a
            // site may vouch only for names with its own suffix.
            guard isOurs || user.subject.hasSuffix("@\(entry.siteName)") else { return false }
        }
        if user.provesSubject { return user.subject == owner.subject }
        // Two issuers, or two users of one issuer in turn, may have the same name.
        if user.isOpenID || UserIdentity.isOpenID(owner.subject), user.subject != owner.subject { return false }
        // The object may be from when the name still counted.
        if !user.provesName { return owner.proof == nil && [user.username, user.claimedName].contains(owner.username) }
        // A static token can have any name, so a username match does not apply to its objects.
        return owner.proof == nil && user.username == owner.username
    }
}

/// Proves, through any node that has a static token, that an object belongs to the token's holder. The token never leaves the node, and a proof
/// covers one object, or all batches on one node.
enum OwnershipProof {
    /// - Parameter me: the holder's entry node.
    static func of(_ token: [UInt8], for id: StoredObjectID, from me: NodeID) -> [UInt8] {
        id.storingNode.site == me.site ? of(token, for: id) : forOtherSite(token, for: id)
    }

    /// The proof for nodes of this site, which know the tokens' digests anyway.
    private static func of(_ token: [UInt8], for id: StoredObjectID) -> [UInt8] {
        Digest.hmac(Array("kept \(id.proofSubject)".utf8), key: token)
    }

    /// The proof for other sites. A recipient could brute-force the token offline, so the proof of a possibly human-chosen token reveals nothing
    /// about it. The recipient then recognizes the user by the token's name and site.
    private static func forOtherSite(_ token: [UInt8], for id: StoredObjectID) -> [UInt8] {
        of(TokenStrength.isRandom(token) ? token : Digest.hmac(token, key: processKey), for: id)
    }

    private static let processKey = Random.bytes(32)

    /// Decodes a proof from hexadecimal.
    static func decode(_ text: String?) -> [UInt8]? { text.flatMap { SHA256Digest(hex: $0) }?.bytes }
}
