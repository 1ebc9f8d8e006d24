import APITypes
import Base
import Globus
import LocalModels
import NodeFolder
import TestSupport
import Testing
import Transport
import Trust

@testable import API
@testable import Configuration
@testable import MeshNode
@testable import NodeCore
@testable import OperatingSystem

/// The routes of a node with every capability. The node is put together but never started.
private let registered = Result {
    let folder = try Folder()
    let authority = try FederationAuthority.create(federation: "test", directory: folder.path + "/federation")
    let key = try PrivateKey.generate()
    let leaf = try authority.issuer.issue(
        id: try SPIFFEID(federation: "test", site: "a", node: "a1"), publicKey: key.publicKey())
    try authority.root.write(pemFile: folder.path + "/ca.pem")
    try leaf.write(pemFile: folder.path + "/node.pem", issuers: authority.issuer.chain)
    try key.write(pemFile: folder.path + "/node.key")
    let text = """
        {
          federation: "test", site: "a", node: "a1", stateDirectory: ".", loops: 1,
          listen: { api: "127.0.0.1:0", mesh: "127.0.0.1:0" },
          trust: { caFile: "ca.pem", certificateFile: "node.pem", keyFile: "node.key" },
        }
        """
    try SecretFile.write(folder.path + "/node.json5", Array(text.utf8))
    let configuration = try NodeConfiguration.load(path: folder.path + "/node.json5")
    let parts = try NodeParts(try NodeEnvironment(configuration, log: Logger(level: .error, json: false, source: "test")))
    _ = APIServer(parts.node.api, try CapabilityList(parts).registry)
    return withExtendedLifetime(folder) { parts.node.api.registry.current.routes }
}

@Suite struct RouteTableTests {
    private let table: RouteTable

    init() throws { table = RouteTable(try registered.get()) }

    private func find(_ path: String) -> Route? { Array(path.utf8).withUnsafeBytes { table.find($0) } }

    @Test(arguments: [
        ("/v1/chat/completions", "chat"), ("/v1/models", "models"), ("/v1/models/org/model", "model"),
        ("/mesh/console", "console"), ("/v1/responses", "responses"), ("/v1/responses/resp_1/input_items", "storedResponse"),
        ("/mesh/console", "console"), ("/resource_server/sophia/vllm/v1/chat/completions", "first"),
        ("/resource_server/api/streaming/data/", "firstData"), ("/resource_server/api/meshnode/answer/t", "functionAnswer"),
    ])
    func known(_ path: String, _ name: String) { #expect(find(path)?.name == name) }

    @Test(arguments: [
        ("/v1/batches/b", "GET, HEAD, DELETE"), ("/v1/batches/b/cancel", "POST"), ("/v1/files/f", "GET, HEAD, DELETE"),
        ("/v1/files/f/content", "GET, HEAD"), ("/v1/responses/r/input_items", "GET, HEAD"),
        ("/v1/batches/cancel", "GET, HEAD, DELETE"),
    ])
    func methodsOfStoredResources(_ path: String, _ allowed: String) { #expect(find(path)?.allowedMethods == allowed) }

    @Test(arguments: ["/", "", "/v1", "/v1/models/", "/v1/chat/completions/", "/v1/chat/completionsx", "/V1/models", "*"])
    func unknown(_ path: String) { #expect(find(path) == nil) }

    @Test(arguments: [
        ("/v1/models/", "/v1/models"), ("//v1///models", "/v1/models"), ("/models", "/v1/models"),
        ("/v1/v1/messages", "/v1/messages"), ("/chat/completions/", "/v1/chat/completions"), ("/v1/score", "/v1/score"),
        ("/v1/files/f//content/", "/v1/files/f/content"), ("/models/org/model", "/v1/models/org/model"),
        ("/openai/v1/responses", "/v1/responses"), ("/openai/models", "/v1/models"), ("/v1/classify/", "/classify"),
    ])
    func correctsCommonPathMistakes(_ path: String, _ expected: String) {
        let found = table.correct(path)
        #expect(found?.path == expected)
        #expect(found?.route === find(expected))
    }

    /// A proxy may block these routes by path, so no other path may lead to them.
    @Test(arguments: [
        "//mesh/topology", "/mesh/topology/", "/v1/mesh/drain", "/openai/metrics", "/v1/metrics", "//login", "/", "//",
        "/v1",
        "/v1/chat", "/v1/resource_server/status", "/openai/resource_server/api/streaming/data/",
    ])
    func neverCorrectsToOtherRoutes(_ path: String) { #expect(table.correct(path) == nil) }

    @Test func onlyPublicRoutesNeedNoRole() {
        let open = table.routes.filter { $0.role == nil }.map { $0.path }
        #expect(
            Set(open) == [
                "/health", "/healthz", "/readyz", "/openapi.json", "/mesh/console", "/mesh/console/",
                "/.well-known/meshnode",
                "/.well-known/oauth-protected-resource",
                "/login", "/login/callback", "/login/key", "/login/page", "/login/token", "/page", "/page/files/",
                "/page/site", "/page/certificate", "/page/link",
                // Functions authenticate with their task's token.
                "/resource_server/api/meshnode/answer/", "/resource_server/api/meshnode/batch/",
                "/resource_server/api/streaming/data/",
                "/resource_server/api/streaming/error/", "/resource_server/api/streaming/done/",
                // This handler checks the token itself, except for `/health` and `/status`.
                "/resource_server/",
                // This one checks it on every path.
                "/federated/v1/", "/deployments/",
            ])
        for entry in table.routes where entry.path.hasPrefix("/mesh/") && entry.operations.first?.method == .post {
            #expect(entry.role == .operate)
        }
    }

    @Test func onlyGetRoutesSupportHead() {
        for entry in table.routes {
            let methods = entry.operations.map(\.method)
            #expect(Set(methods).count == methods.count, "a method that is registered twice")
            #expect((entry.operation(.head) != nil) == methods.contains(.get))
            for method in [HTTPMethod.get, .post, .delete] {
                #expect((entry.operation(method) != nil) == methods.contains(method))
                #expect(entry.allowedMethods.contains("\(method)".uppercased()) == methods.contains(method))
            }
        }
    }
}

private func members(_ value: WireValue?) throws -> [String: WireValue] {
    let pairs = try #require(value?.pairs).map { ($0.key.text ?? "", $0.value) }
    return Dictionary(pairs) { first, _ in first }
}

/// `/openapi.json` against the table of routes.
@Suite struct OpenAPIDocumentTests {
    private let paths: [String: WireValue]

    private let table: RouteTable

    init() throws {
        table = RouteTable(try registered.get())
        paths = try members(WireJSON.parse(OpenAPIDocument.text(of: try registered.get()))["paths"])
    }

    @Test func describesExactlyTheRegisteredRoutes() throws {
        #expect(paths.count == table.routes.count, "a path is registered twice")
        #expect(Set(paths.keys) == Set(table.routes.map(\.template)))
        #expect(
            Set(table.routes.compactMap(\.kind.inference)) == Set(InferenceRoute.allCases), "a route that no path leads to")
        for entry in table.routes {
            let operations = try members(paths[entry.template])
            #expect(Set(operations.keys) == Set(entry.operations.map { "\($0.method)" }))
            for operation in operations.values {
                #expect(operation["summary"]?.text?.isEmpty == false, "\(entry.path)")
                #expect(operation["x-role"]?.text == entry.role?.name, "\(entry.path)")
            }
        }
    }

    @Test func operationIDsAreUnique() throws {
        let names = try paths.values.flatMap { try members($0).values.map { $0["operationId"]?.text ?? "" } }
        #expect(Set(names).count == names.count)
        // Generated clients are named after them.
        #expect(Set(names).isSuperset(of: ["chat", "rerank.v2.rerank", "batch", "batch.cancel", "file.get", "keys.post"]))
    }
}
