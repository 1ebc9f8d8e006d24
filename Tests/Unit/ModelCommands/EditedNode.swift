import BackendsSettings
import CommandLine
import Configuration
import Glibc
import NodeFolder
import OperatingSystem
import Scaling
import ServerProfiles
import TestSupport
import Testing
import Trust

@testable import ModelCommands

/// Stands in for the node's code, and for a scheduler.
struct ScriptedChecks: NodeChecks, Launcher {
    /// A model with which the node could not start.
    var unusableModel: String?
    /// What servers list, by their URLs.
    var lists: [String: [ListedModel]] = [:]
    /// Why the scheduler would reject any job.
    var rejection: String?

    func problems(of configuration: NodeConfiguration) -> [String] {
        configuration.models.filter { $0.id == unusableModel }.map { "model \($0.id) is unusable" }
    }

    func askForLists(_ configuration: NodeConfiguration) -> [String: [ListedModel]] { lists }
    func launcher(of jobs: SubmittedJobs) -> (any Launcher)? { self }
    func runTestJobs(of configuration: NodeConfiguration) { Issue.record("a test job was run") }

    func list(following ids: [String]) -> JobListing { JobListing([]) }

    func dryRun(_ submission: Submission) throws(LaunchError) -> String? {
        if let rejection { throw LaunchError(rejection) }
        return nil
    }

    func submit(_ submission: Submission) throws(LaunchError) -> String { throw LaunchError("not expected") }
    func cancel(id: String) throws(LaunchError) { throw LaunchError("not expected") }
    func log(ofJobNamed name: String) throws(LaunchError) -> String { throw LaunchError("not expected") }
}

/// The file of a node that is not running, beside a folder with the weights of a model of 16 GB.
final class EditedNode {
    let path: String
    var checks = ScriptedChecks()
    private let folder: TemporaryDirectory
    private let model: TemporaryDirectory

    var weights: String { model.path }

    init(_ settings: String = "") throws {
        folder = try TemporaryDirectory()
        for name in ["ca.pem", "node.pem", "node.key"] { _ = try folder.write(name, "") }
        path = try folder.write(
            "node.json5",
            """
            {
              // The operator's comment.
              federation: "demo", site: "north", node: "n1", stateDirectory: "state",
              listen: { api: "127.0.0.1:8101", mesh: "0.0.0.0:8201" }, advertise: { mesh: "https://n1.example.org:8201" },
              trust: { caFile: "ca.pem", certificateFile: "node.pem", keyFile: "node.key" },
              \(settings)
            }
            """)
        model = try TemporaryDirectory()
        _ = try model.write("config.json", #"{"max_position_embeddings": 4096, "num_attention_heads": 32}"#)
        _ = try model.write("chat_template.jinja", "")
        try #require(truncate(try model.write("model.safetensors", ""), 16_000_000_000) == 0)
    }

    var text: String { get throws { String(decoding: try PublicFile.read(path), as: UTF8.self) } }
    var configuration: NodeConfiguration { get throws { try ConfigurationLoader.read(path) } }

    /// Runs `meshnode add` with these arguments, without its output.
    @discardableResult
    func add(_ source: String, _ options: String...) throws -> (outcome: NodeFileChange.Outcome, notes: [String]) {
        guard case .run(let invocation) = try CommandLineParser.parse(["add", source, "--config", path] + options) else {
            throw CommandFailure(exitCode: 2, message: "these arguments run no command")
        }
        var change = try NodeFileChange(invocation, checks: checks)
        let addition = try AddCommand.add(source, to: &change)
        return (try change.commit(print: { _ in }), addition.notes)
    }

    /// The message with which a command fails. The file must be as before.
    func refusal(of command: () throws -> Any) throws -> String {
        let before = try text
        let failure = try #require(throws: CommandFailure.self) { _ = try command() }
        #expect(try text == before)
        return failure.message
    }
}
