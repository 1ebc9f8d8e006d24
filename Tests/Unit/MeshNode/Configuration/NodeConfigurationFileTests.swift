@testable import Access
@testable import AccessSettings
@testable import Backends
@testable import BackendsSettings
@testable import DiagnosticCommands
@testable import Usage
@testable import UsageSettings
import Glibc
import Gossip
import LocalModels
import NodeFolder
import Routing
import Scaling
import Selection
import TestSupport
import Testing
import Transport

@testable import API
@testable import Configuration
@testable import MeshNode

/// Loading from files: round trip, relative paths, referenced files.
@Suite struct NodeConfigurationFileTests {
    private static let start: StartSettings = {
        var start = StartSettings()
        start.command = ["sbatch", "a b"]
        start.sites = ["*"]
        start.expectedSeconds = 90
        start.isKept = true
        start.stop = ["scancel", "\"n\""]
        start.idleSeconds = 7200
        return start
    }()

    static let full: NodeConfiguration = {
        var node = NodeConfiguration(
            federation: "demo.example.org", site: "argonne", node: "a1",
            listen: ListenConfiguration(
                api: ListenAddress(address: "0.0.0.0", port: 8101), mesh: ListenAddress(address: "::1", port: 0),
                admin: ListenAddress(address: "127.0.0.1", port: 8301)),
            advertise: AdvertiseConfiguration(api: "https://mesh.example.org", mesh: "https://[2001:db8::1]:8201"),
            tls: TLSConfiguration(
                files: CertificateConfiguration(certificateFile: "/k/api.pem", keyFile: "/k/api \"key\".pem")),
            trustedProxies: ["10.0.0.0/8", "2001:db8::/32"].compactMap { AddressRange($0) },
            trust: TrustConfiguration(caFile: "/k/ca.pem", certificateFile: "/k/node.pem", keyFile: "/k/\\é.pem"),
            seeds: [HostAndPort(host: "b.example.org", port: 8201), HostAndPort(host: "::1", port: 1)],
            stateDirectory: "/var/lib/meshnode",
            clusters: ClusterNames(sites: ["sophia": "argonne", "old-one": "b"]),
            cors: CrossOriginPolicy(origins: ["https://chat.example.org", "app://obsidian.md"]), loops: 2,
            limits: LimitConfiguration(
                bodyBytes: 2048, heldBodiesBytes: 4096, connections: 7, queueRequests: 0, queueSeconds: 0.25),
            routing: RoutingSettings(
                policies: RoutingPolicies(
                    defaultRule: RoutingPolicies.Rule(.latency),
                    models: [
                        "n": RoutingPolicies.Rule(.pinned, sites: ["argonne", "b.other.org"]),
                        "s": RoutingPolicies.Rule(.home),
                    ], hedge: HedgeRule(promptTokens: 77, share: 0.005),
                    aliases: ["gpt-4o": "org/model:8b@site-b", "small": "n"]),
                headers: HeaderForwarding(sites: ["x-own"], servers: ["x-tool-token", "x.y"])),
            timeouts: TimeoutConfiguration(
                headSeconds: 0.1, connectSeconds: 1.5, startSeconds: 0, streamKeepAliveSeconds: 1),
            log: LogConfiguration(level: .debug, format: .json), fips: .required,
            responses: ResponseConfiguration(
                store: true, keptDays: 1, countPerUser: 2, bytesPerUser: 65_536, keptBytes: 1_048_576))
        node.tokens = [TokenConfiguration(name: "ci", role: .operator, sha256: String(repeating: "0f", count: 32))]
        node.health = HealthConfiguration(intervalSeconds: 0.2, timeoutSeconds: 1)
        node.receipts = ReceiptConfiguration(
            recentCount: 99, recentBytes: 262_144, sampledShare: 0.125, keptCount: 0, keptBytes: 1_048_576, keptDays: 3650,
            recordCount: 7, recordDays: 8)
        node.models = [
            ModelConfiguration(
                id: "org/model:8b", aliases: ["m", "default"],
                backend: .openAI(
                    OpenAIBackend(
                        url: "https://10.0.0.1:8000/v1", keyFile: "/k/key",
                        tls: ServerTLS(
                            caFile: "/k/ca",
                            clientCertificate: CertificateConfiguration(certificateFile: "/k/c.pem", keyFile: "/k/c.key")),
                        upstreamModel: "a model",
                        slots: 4)),
                description: ModelDescription(
                    repository: "org/model", revision: "abc", dtype: "bf16", engine: "vLLM", contextTokens: 8192,
                    capabilities: [.chat, .tools]),
                policy: .local, start: start),
            ModelConfiguration(
                id: "n", backend: .openAI(OpenAIBackend(url: "http://h/v1", keyEnvironment: "API_KEY")),
                description: ModelDescription(capabilities: []), start: StartSettings()),
            ModelConfiguration(
                id: "f",
                backend: .first(
                    FirstBackend(
                        url: "https://first.example.org/resource_server", cluster: "sophia", framework: "vllm",
                        upstreamModel: "org/model", slots: 9, tls: ServerTLS(caFile: "/k/ca"), walltimeSeconds: 86400,
                        token: TokenClientConfiguration(
                            clientID: "id", secretFile: "/k/secret", scope: "https://auth.globus.org/scopes/id/action_all",
                            authURL: "https://auth.example.org")))),
            ModelConfiguration(
                id: "p",
                backend: .first(
                    FirstBackend(
                        url: "http://h", cluster: "c", framework: "f",
                        tokenCommand: TokenCommandConfiguration(
                            arguments: ["a \"b\"", "$c"], seconds: 60, environment: ["VAULT_TOKEN"])))),
            ModelConfiguration(
                id: "two",
                backend: .first(
                    FirstBackend(
                        url: "http://h", cluster: "", framework: "", version: 2, deployment: "sophia/sam3",
                        tokenFile: "/k/token")),
                description: ModelDescription(
                    endpoints: TaskEndpoints(names: ["segment", "v2/masks"], isTiedToSite: true),
                    reasoning: ReasoningLevels(levels: [.low, .high], defaultLevel: .low))),
            ModelConfiguration(id: "t", backend: .openAI(OpenAIBackend(url: "http://h/v1", tokenFile: "/k/token"))),
            ModelConfiguration(id: "s", backend: .simulated(url: "http://127.0.0.1:9000")),
        ]
        node.modelGroups.members = ["coder": ["n", "f"], "org/any:1": ["t"]]
        node.modelGroups.defaults = ["coder": #"{"top_k": 20}"#]
        node.responses.backgroundPerUser = 3
        return node
    }()

    static let small = NodeConfiguration(
        federation: "d", site: "a", node: "a1", listen: ListenConfiguration(api: .loopback, mesh: .loopback),
        trust: TrustConfiguration(caFile: "/a", certificateFile: "/b", keyFile: "/c"), stateDirectory: "/s")

    @Test("a rendered configuration loads unchanged", arguments: [full, small])
    func roundTrip(node: NodeConfiguration) throws {
        let directory = try TemporaryDirectory()
        let path = try directory.write("node.json5", node.render())
        #expect(try NodeConfiguration.load(path: path) == node)
        #expect(node.render().contains("// "))
    }

    @Test("validation requires referenced files to be readable")
    func files() throws {
        let directory = try TemporaryDirectory()
        let here = directory.path
        var node = Self.small
        node.trust = TrustConfiguration(caFile: here, certificateFile: "\(here)/node.pem", keyFile: "\(here)/absent.key")
        node.stateDirectory = "\(here)/node.pem"
        _ = try directory.write("node.pem", "x")
        let path = try directory.write("node.json5", node.render())
        #expect(try NodeConfiguration.load(path: path) == node)
        let error = #expect(throws: ConfigurationErrors.self) {
            try NodeConfiguration.load(path: path, validatingFiles: true)
        }
        #expect(error?.errors.map(\.field) == ["trust.caFile", "trust.keyFile", "stateDirectory"])
        let messages = error?.errors.map(\.message) ?? []
        #expect(messages.first?.contains("cannot be read: Is a directory") == true)
        #expect(messages.contains { $0.contains("absent.key\" cannot be read: No such file or directory") })
        #expect(messages.last?.contains("Not a directory") == true)
        let checked = #expect(throws: ConfigurationErrors.self) { try CheckedFile.load(path: path) }
        #expect(checked == error)
    }

    @Test("relative paths are resolved against the file's directory")
    func relative() throws {
        let directory = try TemporaryDirectory()
        var node = Self.small
        node.trust.caFile = "keys/ca.pem"
        node.stateDirectory = "."
        let read = try NodeConfiguration.load(path: try directory.write("node.json5", node.render()))
        #expect(read.trust.caFile == "\(directory.path)/keys/ca.pem" && read.stateDirectory == directory.path)
        #expect(ConfigurationFile.directory(of: "node.json5").hasPrefix("/"))
        #expect(ConfigurationFile.directory(of: "/node.json5") == "")
        #expect(ConfigurationFile.resolve("../a", in: "/b") == "/b/../a")
    }

    @Test(
        "reports an unreadable file",
        arguments: [
            ("/nonexistent/node.json5", "No such file or directory"), ("/", "Is a directory"),
        ])
    func unreadable(path: String, reason: String) {
        let error = #expect(throws: ConfigurationErrors.self) { try NodeConfiguration.load(path: path) }
        #expect(error?.description == "\(path): cannot be read: \(reason)")
    }

    @Test("an endless file is read to the limit")
    func endless() {
        let error = #expect(throws: ConfigurationErrors.self) { try NodeConfiguration.load(path: "/dev/zero") }
        #expect(error?.description.contains("longer than 1 MiB") == true)
    }

    /// Commands that do not link the capabilities read a node's file too.
    @Test func theCoreReadsAFileWithCapabilitiesSettings() throws {
        let directory = try TemporaryDirectory()
        let core = try NodeConfiguration.loadCore(path: try directory.write("node.json5", Self.full.render()))
        var expected = Self.full
        expected.capabilities = CapabilitySettingsList()
        #expect(core == expected)
        #expect(core != Self.full && Self.full != core)
    }
}

extension ServerTLS {
    fileprivate init(caFile: String, clientCertificate: CertificateConfiguration? = nil) {
        self.init()
        self.caFile = caFile
        self.clientCertificate = clientCertificate
    }
}
