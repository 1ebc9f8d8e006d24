import API
import APITypes
import Base
import NodeCore
import OperatingSystem
import Routing
import Selection
import Transport

extension UsageCapability {
    func registerFailures(in registry: inout Registry) {
        registry.route(
            "ownFailures", .get, "/v1/usage/failures", role: .user, handler: listFailures,
            .init(
                .models, "Your latest failed requests at this node, newest first",
                text: "At most \(UserFailures.maxPerUser), since the node's start. An API key sees only its own requests. "
                    + "`model` is null for a request that was rejected before routing.",
                response: ["failures": [.of(FailedRequest.self)]]))
        registry.route(
            "failures", .get, "/mesh/failures", role: .viewer, handler: listAllFailures,
            .init(
                .mesh, "Users' latest failed requests at this node, newest first",
                text: "They include those that were rejected before routing, and so have no receipt.",
                query: [.init(name: "user", text: "only this user"), .init(name: "id", text: "only this `X-Request-Id`")],
                response: ["failures": [.of(FailedRequest.OfUser.self)]]))
        registry.personalData.append(api.recorder.recent.byUser)
    }

    private static let maxListedFailures = 100

    private func listFailures(_ call: HTTPCall) async {
        guard let caller = call.caller else { return }
        let failures = api.recorder.recent.byUser.list(of: caller.user.identity).filter {
            caller.key == nil || $0.key == caller.key?.id
        }
        await call.respond(["failures": failures.map(\.response)])
    }

    private func listAllFailures(_ call: HTTPCall) async {
        let user = call.exchange.query("user")?.lowercased()
        let id = call.exchange.query("id")
        let found = api.recorder.recent.byUser.all { name, failure in
            (user == nil || name.lowercased() == user) && (id == nil || failure.requestID == id)
        }
        await call.respond(["failures": found.prefix(Self.maxListedFailures).map { $0.failure.response.of($0.user) }])
    }
}

extension UserFailures.Failure {
    var response: FailedRequest {
        var response = FailedRequest(requestID: requestID, at: at, status: status, reason: reason)
        response.model = model
        response.key = key
        response.code = code
        return response
    }
}

extension UserFailures: PersonalStore {
    package var storeName: String { "failedRequests" }

    package func purge(user: String) -> Int { remove(user: user) }
}
