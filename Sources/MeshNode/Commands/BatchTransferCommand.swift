import Batches
import Client
import Configuration
import Host
import Storage

/// `meshnode batch export|import`: transfers a node's files and batches through a directory, so that another node of its site can resume them.
enum BatchTransferCommand {
    static func export(_ invocation: Invocation) throws(CommandFailure) {
        let node = try ServeCommand.read(invocation.text(.config) ?? "")
        let folder = try batchDirectory(of: node)
        let target = StateLocation.folder(invocation.positional(CommandSpecification.exportedBatches) ?? "")
        try transfer(folder, to: target, node)
        Output.note(
            "to resume them on another node of site \(node.site), run: meshnode batch import \(target) --config FILE")
    }

    static func take(_ invocation: Invocation) throws(CommandFailure) {
        let node = try ServeCommand.read(invocation.text(.config) ?? "")
        let source = StateLocation.folder(invocation.positional(CommandSpecification.importedBatches) ?? "")
        try transfer(source, to: try batchDirectory(of: node), node)
        Output.note("\(node.site)/\(node.node) will resume them within seconds, or when it starts")
    }

    private static func batchDirectory(of node: NodeConfiguration) throws(CommandFailure) -> String {
        guard node.batches.store else {
            throw CommandFailure(
                exitCode: 1, message: "\(node.site)/\(node.node) keeps no batches: its `batches.store` is false")
        }
        return BatchesCapability.folder(of: node)
    }

    private static func transfer(_ source: String, to target: String, _ node: NodeConfiguration) throws(CommandFailure) {
        guard source != target else {
            throw CommandFailure(exitCode: 2, message: "\(source) is already the node's batch directory")
        }
        let outcome = try orFail { try BatchTransfer(from: source, to: target, site: node.site).run() }
        Output.write("\(outcome.batches) batches and \(outcome.files) files are in \(target)\n")
        guard outcome.left.isEmpty else {
            throw CommandFailure(
                exitCode: 1, message: "the transfer is incomplete:\n\(outcome.left.joined(separator: "\n"))")
        }
    }
}
