import Base
import Testing
import Transport

@testable import Globus
@testable import Logins

private func tokenResponse(_ token: String, lifetime: Int = 172_800, server: String = "s") -> AuthStub.Response {
    AuthStub.Response(
        body: #"{"access_token":"\#(token)","expires_in":\#(lifetime),"resource_server":"\#(server)","other_tokens":[]}"#)
}

private func makeToken(_ stub: AuthStub, _ time: AuthClock) -> ClientToken {
    ClientToken(
        client: gateway(), scope: "x", resourceServer: "s", services: stub.services, web: WebClient(), clock: time.clock,
        jitter: RetryJitter(seed: 3))
}

@Suite struct ClientTokenTests {
    @Test func concurrentCallersShareOneRequest() async throws {
        let stub = try await AuthStub { _ in tokenResponse("T1") }
        defer { stub.stop() }
        let token = makeToken(stub, AuthClock())
        let found = await withTaskGroup(of: String?.self) { group in
            for _ in 0..<100 { group.addTask { try? await token.token() } }
            return await group.reduce(into: []) { $0.append($1) }
        }
        #expect(found.count == 100 && Set(found) == ["T1"])
        #expect(stub.count == 1)
    }

    @Test func tokenIsRenewedEarlyAndUsedWhileRenewalFails() async throws {
        let stub = try await AuthStub { _ in tokenResponse("T1") }
        defer { stub.stop() }
        let time = AuthClock()
        let token = makeToken(stub, time)
        #expect(try await token.token() == "T1")
        time.advance(172_800 - 3700)
        #expect(try await token.token() == "T1")
        #expect(stub.count == 1)
        stub.setHandler { _ in AuthStub.Response(status: 500, body: "") }
        time.advance(200)
        #expect(try await token.token() == "T1")
        // One call and five more, in the background.
        while stub.count < 7 { await Task.yield() }
        #expect(try await token.token() == "T1")
        stub.setHandler { _ in tokenResponse("T2") }
        time.advance(60)
        while try await token.token() != "T2" {
            await Task.yield()
            time.advance(0.01)
        }
    }

    @Test func expiredTokenIsNotUsed() async throws {
        let stub = try await AuthStub { _ in tokenResponse("T1", lifetime: 1000) }
        defer { stub.stop() }
        let time = AuthClock()
        let token = makeToken(stub, time)
        #expect(try await token.token() == "T1")
        stub.setHandler { _ in AuthStub.Response(status: 503, body: "", retryAfter: "3600") }
        time.advance(1000)
        let error = await #expect(throws: ServiceError.self) { try await token.token() }
        #expect(error?.code == .unavailable)
        // The failure is cached for a second.
        let requests = stub.count
        #expect(requests == 7)
        await #expect(throws: ServiceError.self) { try await token.token() }
        #expect(stub.count == requests)
    }

    @Test func droppedTokenIsFetchedAgain() async throws {
        let number = Locked(0)
        let stub = try await AuthStub { _ in
            tokenResponse("T\(number.withLock { $0 += 1; return $0 })")
        }
        defer { stub.stop() }
        let token = makeToken(stub, AuthClock())
        #expect(try await token.token() == "T1")
        token.drop("another")
        #expect(try await token.token() == "T1")
        token.drop("T1")
        #expect(try await token.token() == "T2")
        #expect(stub.count == 2)
    }

    @Test func tokenIsSelectedByResourceServer() async throws {
        let stub = try await AuthStub { _ in
            AuthStub.Response(
                body:
                    #"{"access_token":"A","resource_server":"a","other_tokens":[{"access_token":"S","resource_server":"s"}]}"#
            )
        }
        defer { stub.stop() }
        #expect(try await makeToken(stub, AuthClock()).token() == "S")
        stub.setHandler { _ in tokenResponse("A", server: "a") }
        let error = await #expect(throws: ServiceError.self) { try await makeToken(stub, AuthClock()).token() }
        #expect(error?.message == "Globus Auth returned no token for s")
    }
}
