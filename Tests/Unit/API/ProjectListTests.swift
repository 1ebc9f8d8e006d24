import Gossip
import Testing

@testable import API

@Suite struct ProjectListTests {
    private let projects = [
        Project(name: "fusion", members: AccessRule(groups: ["g7"])),
        Project(name: "general", members: AccessRule(domains: ["anl.gov"]), isDefault: true),
        Project(name: "late", members: AccessRule(domains: ["anl.gov"]), isDefault: true),
        Project(name: "robots", members: AccessRule(users: ["static:ci"])),
    ]

    @Test func aUserIsInTheProjectsWhoseRulesAdmit() throws {
        let list = try #require(ProjectList(projects))
        var alice = UserIdentity(
            subject: "9c8f", username: "alice@anl.gov", domain: "anl.gov", groups: (0..<500).map { "g\($0)" })
        for _ in 0..<2 {
            let membership = list.membership(of: alice)
            #expect(membership == ProjectList.Membership(names: ["fusion", "general", "late"], defaultProject: "general"))
        }
        // The cached membership is dropped when the identity changes.
        alice.groups = []
        #expect(list.membership(of: alice).names == ["general", "late"])
        #expect(list.membership(of: UserIdentity(staticToken: "ci")) == ProjectList.Membership(names: ["robots"]))
        #expect(list.membership(of: UserIdentity(staticToken: "other")) == ProjectList.Membership())
    }

    @Test func withoutProjectsThereIsNoList() { #expect(ProjectList([]) == nil) }
}
