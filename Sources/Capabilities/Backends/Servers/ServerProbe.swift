import LocalModels
import ServerProfiles
import Transport

/// The result of one probe of an inference server, for the operator who sets it up.
package enum ServerProbe: Sendable, Equatable {
    /// The server accepts the key and has these models; nil if its list has another format.
    case lists(models: [String]?)
    /// The server rejects the key or requires one; the status is 401 or 403.
    case refusesKey(Int)
    case refusesCertificate(CertificateRefusal)
    /// The server responds with another status.
    case answers(Int)
    case unreachable(String)
}

extension InferenceServer {
    /// Whether a key is sent to the server.
    package var hasKey: Bool { credential != nil }

    /// Asks the server for its models once, with its key.
    ///
    /// - Parameters:
    ///   - expected: the names that the configuration gives them.
    ///   - takesOnlyTasks: asks for `/health` instead, which the server need not have.
    ///   - timeout: in nanoseconds.
    package func probe(for expected: [String], takesOnlyTasks: Bool, on worker: WorkerContext, timeout: UInt64) async
        -> ServerProbe
    {
        let takesOnlyTasks = takesOnlyTasks && !isGateway
        let connection = ServerConnection(to: self, on: worker, timeout: timeout)
        do throws(TransportError) {
            let response = try await connection.send(
                ServerRequest(gateway?.accountCheckPath ?? (takesOnlyTasks ? "/health" : "/v1/models")))
            if let refusal = CertificateRefusal(status: response.status, body: response.body) {
                return .refusesCertificate(refusal)
            }
            if [401, 403].contains(response.status) { return .refusesKey(response.status) }
            if takesOnlyTasks || isHosted && !expected.isEmpty && response.status != 200 {
                return [200, 404, 405, 501].contains(response.status) ? .lists(models: nil) : .answers(response.status)
            }
            var poll = ServerPoll(connection, knowledge: knowledge, history: PollHistory(), wanted: Set(expected))
            poll.isHosted = isHosted
            guard let cards = isGateway ? ModelCard.list(in: response) : try await poll.models(after: response) else {
                return response.status == 200 ? .lists(models: nil) : .answers(response.status)
            }
            poll.rememberKind()
            return .lists(
                models: cards.flatMap { card in card.names.contains(where: expected.contains) ? card.names : [card.id] })
        } catch { return CertificateRefusal(error).map(ServerProbe.refusesCertificate) ?? .unreachable(error.message) }
    }
}
