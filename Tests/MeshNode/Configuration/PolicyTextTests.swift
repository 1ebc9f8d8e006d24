@testable import Backends
import Gossip
import Routing
import Testing
import Trust

@testable import Configuration
@testable import MeshNode

private let text = """
    {
      federation: "demo", site: "a", node: "a1", listen: { api: "127.0.0.1:1", mesh: "127.0.0.1:2" },
      trust: { caFile: "a", certificateFile: "b", keyFile: "c" }, stateDirectory: "state",
      access: {
        federation: { domains: ["anl.gov"], assurance: ["https://refeds.org/a"], users: ["u"], authenticatedWithinSeconds: 60 },
        site: { policies: ["\(uuid)"], groups: ["\(uuid)"], identityProviders: ["\(uuid)"] },
        roles: { operator: { users: ["o"] }, viewer: { users: ["v"] }, user: { users: ["u"] } },
        vouching: { c: [], b: ["*"] },
      },
      data: {
        classes: { phi: { paths: ["peer", "onSite"], description: "Health" }, open: { paths: ["onSite"] } },
        residency: [{ domains: ["anl.gov"], sites: ["a"] }], assumed: [{ users: ["u"], class: "phi" }],
      },
      projects: { q: { users: ["u"], default: true }, p: { domains: ["anl.gov"] } },
      quotas: [
        { name: "all", each: "user", users: ["u"], projects: ["p"], models: ["m"], requestsPerMinute: 1, tokensPerMinute: 2,
          tokensPerDay: 3, concurrentRequests: 4, shared: true },
        { name: "peers", peers: ["*"], tokensPerDay: 1 },
      ],
      links: [{ federation: "north", caFile: "/north.pem", offers: { users: ["u"] }, takes: ["*"], vouches: ["anl.gov"] }],
      models: [{ id: "m", backend: { kind: "simulated", url: "http://h" }, highAssurance: true, dataClasses: ["phi"] }],
    }
    """
private let uuid = "facd7ccc-c5f4-42aa-916b-a0e270e2c2a9"

/// State directories hold digests of these texts, which earlier versions wrote.
@Test func policyTextsStayAsEarlierVersionsWroteThem() throws {
    let node = try Decoding.decode(
        Array(text.utf8), file: "node.json5", directory: "/", validatingFiles: false, NodeConfiguration.decode)
    let texts = Dictionary(uniqueKeysWithValues: node.policies.map { ($0.name, $0.text) })
    func digest(_ name: String) -> Substring? { texts[name].map { Digest.hex(Digest.sha256(Array($0.utf8))).prefix(16) } }
    #expect(digest("access") == "5c04d89c1d2c8917")
    #expect(digest("data") == "703f4ff6e91a0389")
    #expect(digest("projects") == "3f4250086868428e")
    #expect(digest("quotas") == "9189b57b5034b4bd")
    #expect(
        texts["model \(node.models[0].id)"]
            == "highAssurance: true,\ndataClasses: [\"phi\"],\npolicy: \"federation onSite\",\n")
    let link = """
        federation: "north",
        caFile: "/north.pem",
        gateways: [],
        offers: {
          models: [],
          users: ["u"],
        },
        takes: ["*"],
        vouches: ["anl.gov"],

        """
    #expect(texts["the link with north"] == link)
}
