import Gossip
import Testing

@testable import Routing

@Suite struct UserFailuresTests {
    private let failures = UserFailures()

    private func add(_ name: String, at: Int, reason: String = "") {
        failures.add(
            .init(requestID: "", at: UInt64(at), model: nil, key: nil, status: 500, code: nil, reason: reason),
            of: UserIdentity(staticToken: name))
    }

    private func list(_ name: String) -> [UserFailures.Failure] { failures.list(of: UserIdentity(staticToken: name)) }

    @Test func keepsTheLatestOfEachUser() {
        for at in 0...UserFailures.maxPerUser { add("a", at: at, reason: String(repeating: "x", count: 9999)) }
        add("b", at: 99)
        #expect(list("a").map(\.at) == (1...UserFailures.maxPerUser).reversed().map { UInt64($0) })
        #expect(list("a").first?.reason.utf8.count == UserFailures.maxReasonBytes)
        #expect(failures.remove(user: "a") == UserFailures.maxPerUser)
        #expect(list("a").isEmpty && list("b").count == 1)
    }

    @Test func evictsTheUsersWhoFailedLongestAgo() {
        for at in 0...UserFailures.maxUsers { add("u\(at)", at: at) }
        #expect(list("u0").isEmpty && list("u\(UserFailures.maxUsers - 1)").count == 1)
    }
}
