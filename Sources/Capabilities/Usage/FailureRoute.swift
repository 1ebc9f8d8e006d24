import API
import APITypes
import Base
import Gossip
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
                .models, "Your latest failed requests, newest first",
                text: "At most \(UserFailures.maxPerUser), since the node's start. An API key sees only its own requests. "
                    + "`model` is null for a request that was rejected before routing.",
                response: ["failures": [.of(FailedRequest.self)], "replicasAway": .replicasAway]))
        registry.route(
            "failures", .get, "/mesh/failures", role: .viewer, handler: listAllFailures,
            .init(
                .mesh, "Users' latest failed requests, newest first",
                text: "They include those that were rejected before routing, and so have no receipt.",
                query: [.init(name: "user", text: "only this user"), .init(name: "id", text: "only this `X-Request-Id`")],
                response: ["failures": [.of(FailedRequest.OfUser.self)], "replicasAway": .replicasAway]))
        registry.personalData.append(api.recorder.recent.byUser)
        registry.replicas.answer(Self.usersFailures) { asker, _ in failures(of: asker) }
        registry.replicas.answer(Self.allFailures) { filter, _ in failures(matching: filter) }
    }

    private struct Asker: Codable {
        let user: UserIdentity
        let key: String?
    }

    private struct FailureFilter: Codable {
        let user: String?
        let id: String?
    }

    private static let maxListedFailures = 100
    private static let usersFailures = ReplicaQuestion<Asker, [FailedRequest]>("ownFailures")
    private static let allFailures = ReplicaQuestion<FailureFilter, [FailedRequest.OfUser]>("failures")

    private func listFailures(_ call: HTTPCall) async {
        guard let caller = call.caller else { return }
        let asker = Asker(user: caller.user.identity, key: caller.key?.id)
        let all = await api.merge(failures(of: asker), with: Self.usersFailures, asker, limit: UserFailures.maxPerUser) {
            $0.at > $1.at
        }
        await call.respond(Replicated(["failures": all.items], away: all.away))
    }

    private func failures(of asker: Asker) -> [FailedRequest] {
        api.recorder.recent.byUser.list(of: asker.user).filter { asker.key == nil || $0.key == asker.key }.map(\.response)
    }

    private func listAllFailures(_ call: HTTPCall) async {
        let filter = FailureFilter(user: call.exchange.query("user")?.lowercased(), id: call.exchange.query("id"))
        let own = failures(matching: filter)
        let all = await api.merge(own, with: Self.allFailures, filter, limit: Self.maxListedFailures) {
            $0.second.at > $1.second.at
        }
        await call.respond(Replicated(["failures": all.items], away: all.away))
    }

    private func failures(matching filter: FailureFilter) -> [FailedRequest.OfUser] {
        let found = api.recorder.recent.byUser.all { name, failure in
            (filter.user == nil || name.lowercased() == filter.user) && (filter.id == nil || failure.requestID == filter.id)
        }
        return found.prefix(Self.maxListedFailures).map { $0.failure.response.of($0.user) }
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
