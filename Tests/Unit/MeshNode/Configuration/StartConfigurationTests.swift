@testable import Backends
@testable import DemoCommands
import BackendsSettings
import Base
import LocalModels
import NodeFolder
import Scaling
import Testing

@testable import Configuration
@testable import MeshNode

/// A model's `start` settings.
@Suite struct StartConfigurationTests {
    private func decode(_ start: String, backend: String = "kind: 'openai', url: 'http://h/v1'") throws(ConfigurationErrors)
        -> StartSettings?
    {
        let text = """
            {
              federation: "demo.example.org", site: "argonne", node: "a1",
              listen: { api: "127.0.0.1:8101", mesh: "127.0.0.1:8201" },
              trust: { caFile: "ca.pem", certificateFile: "node.pem", keyFile: "node.key" },
              stateDirectory: "./state",
              models: [{ id: "m", backend: { \(backend) },
                start: { \(start) } }],
            }
            """
        return try Decoding.decode(
            Array(text.utf8), file: "node.json5", directory: "/etc/site", validatingFiles: false, NodeConfiguration.decode
        ).models.first?.start
    }

    /// A variable that the configuration names holds a secret, whatever its name.
    @Test func secretVariablesAreWithheldFromPrograms() throws {
        _ = try decode("command: ['a']", backend: "kind: 'openai', url: 'http://h/v1', keyEnvironment: 'SITE_LICENSE'")
        #expect(ProgramEnvironment.secretVariables.contains("SITE_LICENSE"))
    }

    private static let first = "kind: 'first', url: 'https://h', cluster: 'c', framework: 'f', tokenFile: '/t'"

    @Test func readsKeepAndStopSettings() throws {
        let start = try #require(
            try decode("command: ['a', 'b'], keep: true, stop: ['c', 'd e'], idleSeconds: 7200, expectedSeconds: 900"))
        let named = try #require(try decode("command: ['sbatch'], commandEnvironment: ['SLURM_JWT', 'B']"))
        #expect(named.commandEnvironment == ["SLURM_JWT", "B"])
        #expect(start.isKept && start.stop == ["c", "d e"] && start.idleSeconds == 7200 && start.expectedSeconds == 900)
        let plain = try #require(try decode("command: ['a']"))
        #expect(!plain.isKept && plain.stop == nil && plain.idleSeconds == nil && plain.expectedSeconds == nil)
        // A backend that starts on the first request needs no command.
        #expect(try #require(try decode("keep: true", backend: Self.first)).isKept)
        #expect(try #require(try decode("stop: ['qdel'], idleSeconds: 60", backend: Self.first)).idleSeconds == 60)
    }

    @Test(arguments: [
        ("command: ['a'], commandEnvironment: ['A B']", "models[0].start.commandEnvironment[0]: found"),
        ("command: ['a'], idleSeconds: 60", "models[0].start.idleSeconds: is set without stop; allowed: together with it"),
        ("stop: ['b']", "models[0].start.stop: is set without idleSeconds and command"),
        ("command: ['a'], stop: [], idleSeconds: 60", "models[0].start.stop: found"),
        ("command: ['a'], stop: 'b', idleSeconds: 60", "models[0].start.stop: found"),
        ("command: ['a'], stop: ['b'], idleSeconds: 0", "models[0].start.idleSeconds: found 0"),
        ("command: ['a'], stop: ['b'], idleSeconds: 2592001", "models[0].start.idleSeconds: found 2592001"),
        ("command: ['a'], keep: 'yes'", "models[0].start.keep: found"),
        ("keep: true", "models[0].start.keep: is set without command"),
        ("stop: ['b'], idleSeconds: 60", "models[0].start.stop: is set without command"),
        ("command: ['a'], kept: true", "models[0].start.kept: unknown key"),
        ("command: ['a'], expectedSeconds: 0.5", "models[0].start.expectedSeconds: found 0.5"),
    ])
    func rejectsInvalidSettings(start: String, message: String) {
        let errors = #expect(throws: ConfigurationErrors.self) { try decode(start) }
        #expect(errors.map { "\($0)" }?.contains(message) == true, "\(errors.map { "\($0)" } ?? "")")
    }

    @Test func aTopologyIsValidatedToo() {
        let text = """
            { federation: "d", sites: [{ site: "a", models: [
              { id: "m", backend: { kind: "simulated" }, start: { keep: true } } ] }] }
            """
        let errors = #expect(throws: ConfigurationErrors.self) {
            try Decoding.decode(
                Array(text.utf8), file: "t.json5", directory: "/", validatingFiles: false, Topology.decode)
        }
        #expect(errors.map { "\($0)" }?.contains("start.keep: is set without command") == true)
    }
}
