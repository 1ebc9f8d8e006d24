import BackendsSettings
import FoundationEssentials
import Gossip
import NodeFolder
import Storage
import Testing
import Trust

@testable import Access
@testable import AccessSettings
@testable import Backends
@testable import Configuration
@testable import MeshNode
@testable import OperatingSystem

@Test func policyChangesSinceTheLastStartAreAudited() async throws {
    let folder = FileManager.default.temporaryDirectory.path + "/marks-\(UInt64.random(in: 0 ... .max))"
    try SecretFile.makeDirectory(folder)
    defer { try? FileManager.default.removeItem(atPath: folder) }
    let thread = StorageThread()
    try thread.start()
    let audit = try AuditLog(directory: folder, federation: "t", site: "a", node: "a1", thread: thread)
    var configuration = NodeConfigurationFileTests.full
    configuration.stateDirectory = folder
    let log = Logger(level: .error, json: false, source: "t")
    // The first start has nothing to compare with, and the second has no changes.
    for _ in 0..<2 { PolicyDigests.note(configuration, audit, log) }
    await audit.flush()
    let before = audit.head.sequence
    configuration.models[0].data.highAssurance = true
    configuration.models.removeLast()
    configuration.access.vouching = ["beta": []]
    PolicyDigests.note(configuration, audit, log)
    PolicyDigests.note(configuration, audit, log)
    await audit.flush()
    #expect(audit.head.sequence == before + 1)
    let text = String(decoding: try SecretFile.read(folder + "/policy"), as: UTF8.self)
    #expect(text.contains(" access\n") && !text.contains("beta"))
    // A replaced token is reported; a token whose role changed is not.
    let name = try #require(configuration.tokens.first?.name)
    configuration.tokens[0].role = configuration.tokens[0].role == .viewer ? .user : .viewer
    #expect(PolicyDigests.note(configuration, audit, log) == [])
    configuration.tokens[0].sha256 = String(repeating: "0", count: 64)
    #expect(PolicyDigests.note(configuration, audit, log) == [name])
}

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
@Test func policyTextsMatchEarlierVersions() throws {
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
