import Gossip
import Testing

@testable import Selection

private func user(_ subject: Int, _ name: String) -> UserIdentity {
    UserIdentity(subject: "https://a.example#\(subject)", username: "\(name)@a.example", domain: "a.example")
}

@Suite struct UserNamesTests {
    @Test func renamingCannotPushABlockedNameOut() {
        let names = UserNames()
        let renamed = (0...UserNames.maxNamesPerPerson).map { names.register(user(1, "n\($0)"), from: "a", nowSeconds: 0) }
        #expect(renamed.filter { !$0.provesName }.map(\.claimedName) == ["n32@a.example"])
        let block = Block(id: "1", kind: .user, subject: "N0@a.example", reason: "", by: "", at: 0)
        #expect(BlockSet([block], names: names).user(renamed.last, nowSeconds: 0) == block)
    }

    @Test func anEndUserCannotOutrunABlockByRenaming() {
        let names = UserNames()
        func seen(as number: Int) -> RequestUser {
            let user = RequestUser(UserIdentity(staticToken: "webui"), endUser: EndUser(id: "7", name: "n\(number)"))
            return names.register(endUserOf: user, from: "a", nowSeconds: 0)
        }
        for shown in (0...UserNames.maxNamesPerPerson).map(seen) {
            let block = Block(id: "1", kind: .user, subject: shown.accountName, reason: "", by: "", at: 0)
            #expect(BlockSet([block], names: names).user(of: seen(as: 100), nowSeconds: 0) == block)
        }
    }

    @Test func oneSiteCannotUseUpAnothersRoom() {
        let names = UserNames(maxNamesPerSite: 1)
        let counted = [(1, "a"), (2, "a"), (3, "b")].map {
            names.register(user($0, "n\($0)"), from: $1, nowSeconds: 0).provesName
        }
        #expect(counted == [true, false, true])
    }

    @Test func aNameCannotSpellAnothersSubject() {
        let subject = "https://egi.example#9@egi.example"
        let vouching = Vouching(site: "b", admitted: ["egi.example"])
        let forged = vouching.seen(UserIdentity(subject: "x", username: subject, domain: "egi.example"))
        #expect(AccessRule(users: [subject]).refusal(of: forged, rule: "", nowSeconds: 0) != nil)
    }

    @Test func aServiceAccountCannotHaveAnOpenIDSubject() {
        let (subject, domain) = ("https://a.example#1", Vouching.serviceAccountDomain)
        let forged = UserIdentity(subject: subject, username: "\(subject)@\(domain)", domain: domain)
        #expect(!Vouching(site: "b", admitted: [domain]).seen(forged).provesSubject)
    }
}
