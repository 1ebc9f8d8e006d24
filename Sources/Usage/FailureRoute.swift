import API
import Base
import Host
import NodeCore
import Routing
import Transport

extension UsageCapability {
    func registerFailures(in registry: inout Registry) {
        registry.route(
            "ownFailures", .get, "/v1/usage/failures", role: .user, handler: listFailures,
            .init(
                .models, "Your latest failed requests at this node, newest first",
                text: "At most \(UserFailures.maxPerUser), since the node's start. An API key sees only its own requests. "
                    + "`model` is null for a request that was rejected before routing.",
                response: [
                    "failures": [
                        [
                            "requestId": .text, "at": .time, "model": .maybe(.text), "key": .maybe(.text),
                            "status": .integer,
                            "code": .maybe(.text), "reason": .text,
                        ]
                    ]
                ]))
        registry.personalData.append(router.recent.byUser)
    }

    private func listFailures(_ call: HTTPCall) async {
        guard let caller = call.caller else { return }
        let failures = router.recent.byUser.list(of: caller.user.identity).filter {
            caller.key == nil || $0.key == caller.key?.id
        }
        await call.json(
            JSONWriter.object { root in
                root.objects("failures", failures) { item, failure in
                    item.field("requestId", failure.requestID)
                    item.field("at", Timestamp.text(milliseconds: failure.at))
                    item.field("model", failure.model)
                    item.field("key", failure.key)
                    item.field("status", failure.status)
                    item.field("code", failure.code)
                    item.field("reason", failure.reason)
                }
            })
    }
}

extension UserFailures: PersonalStore {
    package var storeName: String { "failedRequests" }

    package func purge(user: String) -> Int { remove(user: user) }
}
