import API
import APITypes
import Gossip
import NodeCore
import Selection
import Transport

extension UsageCapability {
    func registerProvenance(in registry: inout Registry) {
        registry.route(
            "provenance", .get, "/v1/provenance/{id}", role: .user, handler: showProvenance,
            .init(
                .storedData, "A signed record of which site answered a request, and what it claimed to run",
                text: "`{id}` is the request's `X-Request-Id`. `meshnode verify` checks it without a network.",
                response: .anything))
        registry.replicas.answer(Self.provenanceQuestion) { query, _ in await ownProvenance(query) }
    }

    private struct ProvenanceQuery: Codable {
        let id: String
        /// Who asks; nil for an operator.
        let subject: String?
    }

    private enum ProvenanceAnswer: Codable {
        case signed(String)
        case anothersRequest
        case failed(ProvenanceFailure)
    }

    private static let provenanceQuestion = ReplicaQuestion<ProvenanceQuery, [ProvenanceAnswer]>(
        "provenance", timeoutSeconds: 8)

    /// `GET /v1/provenance/ID`: the serving node's signed record of a request. Available to the requester and to operators.
    func showProvenance(_ call: HTTPCall) async throws(APIError) {
        guard provenance != nil else {
            throw APIError(
                404, code: "provenance_disabled", "this node does not store the data needed for provenance records")
        }
        let id = try pathID(call, after: "/v1/provenance/", "invalid id: expected the X-Request-Id of a response")
        let caller = try call.requireCaller()
        let query = ProvenanceQuery(id: id, subject: caller.role >= .operate ? nil : caller.user.identity.subject)
        var answer = await ownProvenance(query).first
        if answer == nil { answer = try await api.find(Self.provenanceQuestion, query) }
        switch answer {
        case .signed(let record): await call.json(record)
        case .failed(let failure): throw APIError(failure)
        case .anothersRequest:
            throw APIError(
                403, type: "permission_error", code: "not_your_request",
                "the record of a request is available only to its sender and to operators")
        case nil:
            throw APIError(
                .notFound(
                    "\(api.entry) has no record of an answered request \(id): ask the node named in the response's X-Mesh-Entry, which keeps it "
                        + "for a while"))
        }
    }

    /// Empty unless the request has entered here.
    private func ownProvenance(_ query: ProvenanceQuery) async -> [ProvenanceAnswer] {
        do throws(ProvenanceFailure) {
            guard let signer = provenance, let requester = try await signer.requester(of: query.id) else { return [] }
            guard query.subject == nil || query.subject == EndUser.owner(in: requester) else { return [.anothersRequest] }
            return [.signed(try await signer.signedRecord(of: query.id))]
        } catch { return [.failed(error)] }
    }
}

extension APIError {
    /// The `Retry-After` for an unreachable site, in seconds.
    private static let unreachableRetrySeconds = 30

    fileprivate init(_ failure: ProvenanceFailure) {
        switch failure {
        case .unreachable(let site):
            self.init(
                503, type: "server_error", code: "site_away",
                "site \(site), which ran the request and signs its record, is currently unreachable",
                retryAfterSeconds: Self.unreachableRetrySeconds)
        case .notFound(let reason): self.init(404, code: "provenance_not_found", parameter: "id", reason)
        case .unavailable:
            self.init(
                503, type: "server_error", code: "storage_unavailable", "provenance records are temporarily unavailable",
                retryAfterSeconds: 5)
        }
    }
}
