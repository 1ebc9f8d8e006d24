import BackendsSettings
import Configuration
import Scaling
import ServerProfiles
import Testing

@testable import ModelCommands
@testable import NodeFolder

@Suite struct JobAdditionTests {
    private let node: EditedNode

    init() throws { node = try EditedNode() }

    @Test func aFolderBecomesAModelThatRunsAsJobs() throws {
        #expect(try node.add(node.weights, "--name", "mine", "--scheduler", "slurm").outcome == .saved)
        let model = try #require(try node.configuration.models.first)
        #expect(model.id == "mine")
        #expect(model.job?.recipe.command.starts(with: ["vllm", "serve", node.weights]) == true)
        #expect(try node.text.contains("// The operator's comment."))
    }

    @Test func theSameCommandChangesNothingAndAnotherNeedsReplace() throws {
        try node.add(node.weights, "--name", "mine", "--scheduler", "slurm")
        #expect(try node.add(node.weights, "--name", "mine", "--scheduler", "slurm").outcome == .unchanged)
        let message = try node.refusal { try node.add(node.weights, "--name", "mine", "--scheduler", "pbs") }
        #expect(message.contains("give --replace"))
        try node.add(node.weights, "--name", "mine", "--scheduler", "pbs", "--replace")
        #expect(try node.configuration.models.map(\.job?.scheduler) == [.pbs])
    }

    @Test func aDryRunWritesNothing() throws {
        let before = try node.text
        #expect(try node.add(node.weights, "--scheduler", "slurm", "--dry-run").outcome == .dryRun)
        #expect(try node.text == before)
    }

    @Test(arguments: [
        ("--gpus", "3", "does not divide the model's 32 attention heads"),
        ("--gpus", "0.5", "a whole number, or a share with --shared-job"),
        ("--gpu-memory", "1", "the model is too large"),
        ("--server-options", "--port 9", "each server gets a private socket"),
        ("--name", "a{b}", "is no name for a model"),
    ])
    func anOptionThatCannotWorkIsRefused(option: String, value: String, reason: String) throws {
        let message = try node.refusal { try node.add(node.weights, "--scheduler", "slurm", "\(option)=\(value)") }
        #expect(message.contains(reason))
    }

    @Test func aJobThatTheSchedulerWouldRejectNeedsForce() throws {
        node.checks.rejection = "Invalid account"
        #expect(try node.refusal { try node.add(node.weights, "--scheduler", "slurm") }.contains("Invalid account"))
        #expect(try node.add(node.weights, "--scheduler", "slurm", "--force").outcome == .saved)
    }

    @Test func onlyANewProblemOfTheNodePreventsAChange() throws {
        try node.add(node.weights, "--name", "old", "--scheduler", "slurm")
        node.checks.unusableModel = "new"
        let message = try node.refusal { try node.add(node.weights, "--name", "new", "--scheduler", "slurm") }
        #expect(message == "model new is unusable\n\(node.path) is unchanged")
        node.checks.unusableModel = "old"
        #expect(try node.add(node.weights, "--name", "new", "--scheduler", "slurm").outcome == .saved)
    }
}

@Suite struct GroupAdditionTests {
    private let node: EditedNode

    init() throws {
        node = try EditedNode(#"models: [{ discover: "*", backend: { kind: "openai", url: "http://127.0.0.1:9/v1" } }],"#)
        let url = try #require(try node.configuration.models.first?.backend.listURLs.first)
        node.checks.lists = [url: [ListedModel(id: "small"), ListedModel(id: "large")]]
    }

    @Test func aMemberThatNoServerListsGetsANote() throws {
        let notes = try node.add("chat", "--member", "large", "--member", "far").notes
        #expect(try node.configuration.modelGroups.members["chat"] == ["large", "far"])
        #expect(notes == ["this node has no far, so that member answers only if another site offers it"])
    }

    @Test func aGroupCannotTakeTheNameOfAModel() throws {
        #expect(try node.refusal { try node.add("small", "--member", "large") }.contains("is taken by a model"))
    }
}
