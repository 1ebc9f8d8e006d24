import BackendsSettings
import Testing

@testable import Backends
@testable import Configuration

/// `batch` of a model behind Globus Compute.
@Suite struct BatchConfigurationTests {
    private static let uuid = "facd7ccc-c5f4-42aa-916b-a0e270e2c2a9"

    private func node(_ batch: String) throws(ConfigurationErrors) -> NodeConfiguration {
        let text = """
            {
              federation: "demo.example.org", site: "argonne", node: "a1",
              listen: { api: "127.0.0.1:8101", mesh: "127.0.0.1:8201" },
              trust: { caFile: "ca.pem", certificateFile: "node.pem", keyFile: "node.key" },
              stateDirectory: "./state", globusCompute: { clientId: "\(Self.uuid)", secretFile: "s" },
              models: [{ id: "m", backend: { kind: "globusCompute", endpoint: "\(Self.uuid)", server: { url: "http://h" },
                batch: { \(batch) } } }],
            }
            """
        return try decode(text)
    }

    private func decode(_ text: String) throws(ConfigurationErrors) -> NodeConfiguration {
        try Decoding.decode(
            Array(text.utf8), file: "node.json5", directory: "/etc/site", validatingFiles: false
        ) { NodeConfiguration.decode($0, with: [BackendSettings()]) }
    }

    private func batch(_ node: NodeConfiguration) -> GlobusComputeBackend.Batch? {
        guard case .globusCompute(let globus)? = node.models.first?.backend else { return nil }
        return globus.batch
    }

    @Test(arguments: [
        "", "directories: ['/eagle/batches', '/staging/{username}'], perUser: 5",
        "style: 'first', function: '\(uuid)', endpoint: '\(uuid)', endpointConfig: { queue: 'batch' }",
    ])
    func roundTrip(_ text: String) throws {
        let configured = try node(text)
        let read = try #require(batch(configured))
        #expect(read.perUser == (text.contains("perUser") ? 5 : 2))
        #expect(batch(try decode(configured.render())) == read)
        #expect(configured.models[0].needsBatchFunction == !text.contains("first"))
    }

    /// Release ce80511 accepted this, so it is only a warning that names the field.
    @Test(arguments: [("", 1), ("style: 'first', function: '\(uuid)'", 1), ("directories: ['/data/{username}']", 0)])
    func warnsAboutMissingDirectories(_ text: String, _ count: Int) throws {
        let warnings = try node(text).warnings
        #expect(warnings.count == count)
        #expect(warnings.allSatisfy { $0.hasPrefix("models[0].backend.batch.directories is missing") })
    }

    @Test(arguments: [
        ("style: 'first'", "batch.function: is missing"), ("directories: ['eagle']", "batch.directories[0]: found"),
        ("directories: ['/']", "batch.directories[0]: found"), ("directories: ['/a/../b']", "batch.directories[0]: found"),
        ("endpointConfig: {}", "batch.endpointConfig: is set without endpoint"), ("perUser: 0", "batch.perUser: found 0"),
        ("folder: '/a'", "batch.folder: unknown key"),
    ])
    func errorsNameTheField(_ text: String, _ message: String) {
        let found = #expect(throws: ConfigurationErrors.self) { try node(text) }
        #expect(found.map { "\($0)" }?.contains(message) == true, "\(found.map { "\($0)" } ?? "")")
    }
}
