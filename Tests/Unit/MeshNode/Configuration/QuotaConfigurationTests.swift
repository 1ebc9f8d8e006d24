@testable import Quotas
import Gossip
import QuotasSettings
import Routing
import Selection
import Testing

@testable import Configuration
@testable import MeshNode

private let group = "1f1a2b3c-0000-4000-8000-00000000000a"

private let allFields = """
    projects: {
      climate: { groups: ["\(group.uppercased())"], domains: ["ANL.gov"], default: true },
      "proj-7": { users: ["static:ci"] },
    },
    quotas: [
      { name: "students", each: "user", domains: ["uchicago.edu"], requestsPerMinute: 20, tokensPerDay: 100000 },
      { name: "climate", each: "project", projects: ["climate"], models: ["m"], tokensPerMinute: 0, shared: true },
      { name: "guests", each: "peer", peers: ["*", "nersc", "demo.eu:lrz"], concurrentRequests: 8 },
    ],
    """

@Suite struct QuotaConfigurationTests {
    @Test func everyFieldRoundTrips() throws {
        let node = try decodeNode(allFields)
        #expect(
            node.projects == [
                Project(name: "climate", members: AccessRule(domains: ["anl.gov"], groups: [group]), isDefault: true),
                Project(name: "proj-7", members: AccessRule(users: ["static:ci"])),
            ])
        #expect(
            node.quotas == [
                QuotaRule(
                    name: "students", each: .user, who: AccessRule(domains: ["uchicago.edu"]), requestsPerMinute: 20,
                    tokensPerDay: 100_000),
                QuotaRule(
                    name: "climate", each: .project, projects: ["climate"], models: ["m"], tokensPerMinute: 0,
                    isShared: true),
                QuotaRule(name: "guests", each: .peer, peers: ["*", "nersc", "demo.eu:lrz"], concurrentRequests: 8),
            ])
        let again = try node.renderedAndDecoded()
        #expect(again == node)
    }

    @Test(
        "rejects invalid settings",
        arguments: [
            (
                "projects: { 'a\\nb': { users: ['x'] } },",
                #"has the invalid name "a\nb"; allowed: a name such as climate-2026"#
            ),
            ("projects: { a: {} },", "projects.a: has no members and would admit everyone"),
            ("projects: { a: { user: ['x'] } },", "projects.a.user: unknown key; did you mean `users`?"),
            ("quotas: [{ name: 'q' }],", "quotas[0]: limits nothing"),
            ("quotas: [{ requestsPerMinute: 1 }],", "quotas[0].name: is missing"),
            ("quotas: [{ name: 'q', tokensPerDay: -1 }],", "quotas[0].tokensPerDay: found -1; allowed: an integer from 0"),
            (
                "quotas: [{ name: 'q', each: 'group', tokensPerDay: 1 }],",
                "quotas[0].each: found \"group\"; allowed: \"user\""
            ),
            (
                "quotas: [{ name: 'q', each: 'project', tokensPerDay: 1 }],",
                "quotas[0].each: found \"project\", and there are none"
            ),
            (
                "projects: { a: { users: ['x'] } }, quotas: [{ name: 'q', projects: ['b'], tokensPerDay: 1 }],",
                "quotas[0].projects: found \"b\", which projects does not define; allowed: \"a\""
            ),
            (
                "quotas: [{ name: 'q', each: 'key', peers: ['*'], tokensPerDay: 1 }],",
                "quotas[0].each: found \"key\" together with peers"
            ),
            (
                "quotas: [{ name: 'q', tokensPerDay: 1 }, { name: 'q', tokensPerDay: 2 }],",
                "quotas[1].name: found \"q\", which line 5 has already"
            ),
        ])
    func errors(_ fields: String, _ expected: String) throws {
        let errors = #expect(throws: ConfigurationErrors.self) { try decodeNode(fields) }
        #expect(errors?.description.contains(expected) == true, "\(errors?.description ?? "")")
    }
}
