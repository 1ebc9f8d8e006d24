import Base
import Testing
import Transport
import Trust

@testable import Globus
@testable import Logins

func key(_ text: String) -> SHA256Digest { Array(text.utf8).withUnsafeBytes { Trust.Digest.sha256($0) } }

private let token = #"[{"access_token":"G1","resource_server":"groups.api.globus.org","expires_in":172800}]"#

@Suite struct GroupTests {
    private func identify(_ stub: AuthStub) async -> Introspection {
        var settings = IntrospectionSettings(client: gateway())
        settings.groups = true
        let introspector = TokenIntrospector(
            settings: settings, services: stub.services, web: WebClient(), clock: AuthClock().clock)
        return await introspector.identify(Array("a".utf8))
    }

    private func stub(_ dependent: AuthStub.Response, _ groups: @escaping @Sendable (AuthStub.Request) -> AuthStub.Response)
        async throws -> AuthStub
    {
        try await AuthStub { request in
            if request.target.contains("my_groups") { return groups(request) }
            return request.target.hasSuffix("introspect") ? AuthStub.Response(body: introspection()) : dependent
        }
    }

    @Test func onlyActiveMembershipsCount() async throws {
        let groups = ["active", "invited", "pending", "rejected", "removed", "left", "declined"].map {
            #"{"id":"g-\#($0)","my_memberships":[{"status":"\#($0)"}]}"#
        }
        let body = "[\(groups.joined(separator: ",")),{\"id\":\"g-none\"},{\"my_memberships\":[{\"status\":\"active\"}]},7]"
        let stub = try await stub(AuthStub.Response(body: token)) { _ in AuthStub.Response(body: body) }
        defer { stub.stop() }
        guard case .active(let identity) = await identify(stub) else {
            Issue.record("not active")
            return
        }
        #expect(identity.groups == ["g-active"])
    }

    @Test(arguments: [
        AuthStub.Response(status: 503, body: ""), AuthStub.Response(status: 401, body: ""), AuthStub.Response(body: "{}"),
        AuthStub.Response(body: "x"),
    ])
    func groupsFailureMakesTheResultUnavailable(_ response: AuthStub.Response) async throws {
        let stub = try await stub(AuthStub.Response(body: token)) { _ in response }
        defer { stub.stop() }
        guard case .unavailable = await identify(stub) else {
            Issue.record("not unavailable")
            return
        }
    }

    @Test func rejectedDependentTokenIsReplacedOnce() async throws {
        let calls = Locked(0)
        let stub = try await stub(AuthStub.Response(body: token)) { _ in
            let isFirst = calls.withLock { calls -> Bool in
                calls += 1
                return calls == 1
            }
            return isFirst ? AuthStub.Response(status: 401, body: "{}") : AuthStub.Response(body: "[]")
        }
        defer { stub.stop() }
        guard case .active = await identify(stub) else {
            Issue.record("not active")
            return
        }
        #expect(stub.requests.map(\.target).filter { $0 == "/v2/oauth2/token" }.count == 2)
    }

    @Test func missingConsentIsARefusal() async throws {
        let stub = try await stub(AuthStub.Response(status: 400, body: #"{"error":"invalid_grant"}"#)) { _ in
            AuthStub.Response(body: "[]")
        }
        defer { stub.stop() }
        guard case .refused(let refusal) = await identify(stub) else {
            Issue.record("not refused")
            return
        }
        #expect(refusal.reason == .consent)
    }
}
