import Gossip
import Testing

@testable import Routing
@testable import Selection

private let alice = RequestUser(
    UserIdentity(subject: "9c8f", username: "alice@anl.gov", domain: "anl.gov", groups: ["g1"]))
/// The user as asserted by a site that may vouch for only some domains.
private let assertedUser = RequestUser(
    {
        var identity = alice.identity
        identity.provesSubject = false
        return identity
    }())
private let robot = RequestUser(UserIdentity(staticToken: "ci"))

struct SubjectCase: Sendable, CustomTestStringConvertible {
    var name: String
    var rule: QuotaRule
    var request: QuotaRequest
    var subject: String?
    var testDescription: String { name }
}

private let own = QuotaRequest(user: alice, key: "k1", project: "climate", model: "m")
private let plain = QuotaRequest(user: robot, model: "m")
private let foreign = QuotaRequest(user: alice, project: "climate", model: "m", peer: "beta")

private let cases: [SubjectCase] = [
    SubjectCase(name: "all", rule: QuotaRule(name: "r"), request: own, subject: "all"),
    SubjectCase(name: "user", rule: QuotaRule(name: "r", each: .user), request: own, subject: "user:9c8f"),
    SubjectCase(name: "key", rule: QuotaRule(name: "r", each: .key), request: own, subject: "key:k1"),
    SubjectCase(name: "static token", rule: QuotaRule(name: "r", each: .key), request: plain, subject: "key:static:ci"),
    SubjectCase(name: "project", rule: QuotaRule(name: "r", each: .project), request: own, subject: "project:climate"),
    SubjectCase(name: "no project", rule: QuotaRule(name: "r", each: .project), request: plain, subject: nil),
    SubjectCase(name: "model", rule: QuotaRule(name: "r", each: .model), request: own, subject: "model:m"),
    SubjectCase(name: "site", rule: QuotaRule(name: "r", each: .site), request: own, subject: "site:alpha"),
    SubjectCase(name: "its model", rule: QuotaRule(name: "r", models: ["m"]), request: own, subject: "all"),
    SubjectCase(name: "another model", rule: QuotaRule(name: "r", models: ["n"]), request: own, subject: nil),
    SubjectCase(name: "another project", rule: QuotaRule(name: "r", projects: ["x"]), request: own, subject: nil),
    SubjectCase(
        name: "its group", rule: QuotaRule(name: "r", who: AccessRule(groups: ["g1"])), request: own, subject: "all"),
    SubjectCase(
        name: "another group", rule: QuotaRule(name: "r", who: AccessRule(groups: ["g1"])), request: plain, subject: nil),
    // Between the two ports.
    SubjectCase(name: "a peer's, by the API's rule", rule: QuotaRule(name: "r"), request: foreign, subject: nil),
    SubjectCase(name: "own, by a peers' rule", rule: QuotaRule(name: "r", each: .peer), request: own, subject: nil),
    SubjectCase(name: "peer", rule: QuotaRule(name: "r", each: .peer), request: foreign, subject: "peer:beta at alpha"),
    SubjectCase(
        name: "peers' users", rule: QuotaRule(name: "r", each: .user, peers: ["*"]), request: foreign,
        subject: "user:9c8f at alpha"),
    SubjectCase(
        name: "a peer's user who may have any subject", rule: QuotaRule(name: "r", each: .user, peers: ["beta"]),
        request: QuotaRequest(user: assertedUser, model: "m", peer: "beta"), subject: "user:alice@anl.gov at alpha"),
    SubjectCase(
        name: "a peer's user of whom nothing is told", rule: QuotaRule(name: "r", each: .user, peers: ["beta"]),
        request: QuotaRequest(user: nil, model: "m", peer: "beta"), subject: "user:unknown of beta at alpha"),
    SubjectCase(
        name: "a peer's project", rule: QuotaRule(name: "r", each: .project, peers: ["*"]), request: foreign,
        subject: "project:climate of beta at alpha"),
    SubjectCase(name: "other peers", rule: QuotaRule(name: "r", peers: ["gamma"]), request: foreign, subject: nil),
]

@Test(arguments: cases) func subjectOfARequest(_ row: SubjectCase) {
    #expect(row.rule.subject(of: row.request, at: "alpha") == row.subject)
}

/// Requests with one hash would be searched one by one, under the lock of all quotas.
@Test func keysProjectsAndPeersHashDifferently() {
    let keys = (0..<1000).map { QuotaRequest(user: alice, key: "k\($0)", model: "m") }
    let projects = (0..<1000).map { QuotaRequest(user: alice, project: "p\($0)", model: "m") }
    let peers = (0..<1000).map { QuotaRequest(user: nil, model: "m", peer: "s\($0)") }
    let hashes = Set((keys + projects + peers).map(\.hashValue))
    #expect(hashes.count == 3000)
}
