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
    }

    /// `GET /v1/provenance/ID`: the serving node's signed record of a request. Available to the requester and to operators.
    func showProvenance(_ call: HTTPCall) async throws(APIError) {
        guard let signer = provenance else {
            throw APIError(
                404, code: "provenance_disabled", "this node does not store the data needed for provenance records")
        }
        let id = try pathID(call, after: "/v1/provenance/", "invalid id: expected the X-Request-Id of a response")
        let requester: String?
        do throws(ProvenanceFailure) { requester = try await signer.requester(of: id) } catch { throw APIError(error) }
        guard let requester else {
            throw APIError(
                .notFound(
                    "\(api.entry) has no record of an answered request \(id): ask the node named in the response's X-Mesh-Entry, which keeps it "
                        + "for a while"))
        }
        guard let caller = call.caller,
            caller.role >= .operate || caller.user.identity.subject == EndUser.owner(in: requester)
        else {
            throw APIError(
                403, type: "permission_error", code: "not_your_request",
                "the record of a request is available only to its sender and to operators")
        }
        let record: String
        do throws(ProvenanceFailure) { record = try await signer.signedRecord(of: id) } catch { throw APIError(error) }
        await call.json(record)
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
