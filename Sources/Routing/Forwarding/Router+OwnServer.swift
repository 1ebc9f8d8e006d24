import CLinux
import Gossip
import Transport

extension Router {
    /// What becomes of an error that one of this node's own servers answered.
    enum OwnAnswer {
        /// It is as good for the client as for us.
        case passOn
        /// The server was shown a token that is no longer good; there is another.
        case again
        case settled(Attempt)
    }

    /// Sees to it that there is a token for a server that wants one.
    @inline(never)
    func prepare(_ credential: Credential, _ request: InferenceRequest) async -> Attempt? {
        await credential.prepare()
        if request.isAbandoned { return .clientGone }
        guard credential.authorization == nil else { return nil }
        return .failed(
            RoutingFailure(.unreachable, status: 502, "site \(me.site) has no token for its server just now"))
    }

    /// Looks at an error of one of this node's own servers before any of it has gone to the client.
    ///
    /// - Parameters:
    ///   - shown: the `Authorization` it was sent.
    ///   - mayRepeat: the request was not repeated yet.
    @inline(never)
    func settle(
        _ status: Int, _ connection: HTTPClientConnection, _ server: InferenceServer, _ request: InferenceRequest,
        shown: String?,
        mayRepeat: Bool, fields: (any ResponseSink) -> Void
    ) async -> OwnAnswer {
        if let answer = await reword(after: status, connection, server, request, fields: fields) { return answer }
        guard server.credential != nil || server.isGateway else { return .passOn }
        if status == 401, let credential = server.credential {
            let body = await readError(connection)
            if mayRepeat, await credential.renew(refused: shown) { return .again }
            if !server.isGateway {
                let why = "the server of site \(me.site) refuses the site's own key"
                server.tell("\(why): \(FirstError(status: 401, body: body).message.prefix(300))")
                return .settled(.failed(RoutingFailure(.unreachable, status: 502, why)))
            }
            return await settle(FirstError(status: status, body: body), nil, server, request, fields: fields)
        }
        guard server.isGateway else { return .passOn }
        let seconds = connection.head.first(.retryAfter).flatMap {
            Int(String(decoding: connection.headBytes[$0], as: UTF8.self))
        }
        let body = await readError(connection)
        return await settle(FirstError(status: status, body: body), seconds, server, request, fields: fields)
    }

    private func settle(
        _ error: FirstError, _ retryAfterSeconds: Int?, _ server: InferenceServer, _ request: InferenceRequest,
        fields: (any ResponseSink) -> Void
    ) async -> OwnAnswer {
        let verdict = FirstVerdict(error, retryAfterSeconds: retryAfterSeconds, site: me.site)
        return .settled(await verdict.carryOut(server, request, site: me.site, fields: fields))
    }

    /// Bytes of an error that are read; what is longer is cut, and then mostly no longer understood.
    private static let errorBytes = 256 << 10

    func readError(_ connection: HTTPClientConnection) async -> [UInt8] {
        var body: [UInt8] = []
        do throws(TransportError) {
            let deadline = connection.stream.now &+ 5_000_000_000
            while body.count < Self.errorBytes, let part = try await connection.nextBodyPart(deadline: deadline) {
                body.append(contentsOf: part)
            }
        } catch {}
        return body
    }
}

extension FirstVerdict {
    /// Answers the client with the last word on its request, or tells why another site should be tried.
    ///
    /// - Parameter site: this node's own.
    func carryOut(
        _ server: InferenceServer, _ request: InferenceRequest, site: String,
        fields: (any ResponseSink) -> Void
    ) async -> Attempt {
        switch self {
        case .failure(let failure, let operatorMessage):
            if let operatorMessage { server.tell(operatorMessage) }
            return .failed(failure)
        case .answer(let status, let body):
            if request.isAbandoned { return .clientGone }
            if request.sink.headIsOut {
                let refusal = LateFailure(status: status, body: Array(body.utf8), site: site)
                do throws(TransportError) { try await request.sink.say(refusal, request.dialect) } catch {
                    return .clientGone
                }
                return .answered
            }
            await request.sink.respond(
                status: status, contentType: "application/json",
                body: request.dialect.reshaped(Array(body.utf8), status: status),
                fields: fields)
            return .answered
        }
    }
}
