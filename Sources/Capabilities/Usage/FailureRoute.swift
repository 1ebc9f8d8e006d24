import API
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
                response: ["failures": [.object(Schema.failure)]]))
        registry.route(
            "failures", .get, "/mesh/failures", role: .viewer, handler: listAllFailures,
            .init(
                .mesh, "Users' latest failed requests at this node, newest first",
                text: "They include those that were rejected before routing, and so have no receipt.",
                query: [.init(name: "user", text: "only this user"), .init(name: "id", text: "only this `X-Request-Id`")],
                response: ["failures": [.userFailure]]))
        registry.personalData.append(api.recorder.recent.byUser)
    }

    private static let maxListedFailures = 100

    private func listFailures(_ call: HTTPCall) async {
        guard let caller = call.caller else { return }
        let failures = api.recorder.recent.byUser.list(of: caller.user.identity).filter {
            caller.key == nil || $0.key == caller.key?.id
        }
        await call.json(JSONWriter.object { $0.objects("failures", failures) { $1.write(to: &$0) } })
    }

    private func listAllFailures(_ call: HTTPCall) async {
        let user = call.exchange.query("user")?.lowercased()
        let id = call.exchange.query("id")
        let found = api.recorder.recent.byUser.all { name, failure in
            (user == nil || name.lowercased() == user) && (id == nil || failure.requestID == id)
        }
        await call.json(
            JSONWriter.object { root in
                root.objects("failures", Array(found.prefix(Self.maxListedFailures))) {
                    $1.failure.write(of: $1.user, to: &$0)
                }
            })
    }
}

extension UserFailures.Failure {
    func write(of user: String? = nil, to writer: inout JSONWriter) {
        if let user { writer.field("user", user) }
        writer.field("requestId", requestID)
        writer.field("at", Timestamp.text(milliseconds: at))
        writer.field("model", model)
        writer.field("key", key)
        writer.field("status", status)
        writer.field("code", code)
        writer.field("reason", reason)
    }
}

extension Schema {
    fileprivate static let failure: [(String, Schema)] = [
        ("requestId", .text), ("at", .time), ("model", .maybe(.text)), ("key", .maybe(.text)), ("status", .integer),
        ("code", .maybe(.text)), ("reason", .text),
    ]

    static let userFailure = Schema.object(failure + [("user", .text)])
}

extension UserFailures: PersonalStore {
    package var storeName: String { "failedRequests" }

    package func purge(user: String) -> Int { remove(user: user) }
}
