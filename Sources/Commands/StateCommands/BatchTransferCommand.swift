import BatchesSettings
import CommandLine
import Configuration
import NodeFolder
import OperatingSystem

/// `meshnode batch export|import`: transfers a node's files and batches through a directory, so that another node of its site can resume them.
package struct BatchTransferCommand {
    /// Moves the files and batches of a site from one directory to another.
    package typealias Move = (_ source: String, _ target: String, _ site: String) throws -> BatchTransferOutcome

    private let move: Move

    package init(move: @escaping Move) { self.move = move }

    package func exportBatches(_ invocation: Invocation) throws(CommandFailure) {
        let node = try ConfigurationLoader.read(invocation.text(.config) ?? "")
        let folder = try batchDirectory(of: node)
        let target = StateLocation.absolute(invocation.positional(CommandSpecification.exportedBatches) ?? "")
        try transfer(folder, to: target, node)
        Output.note(
            "to resume them on another node of site \(node.site), run: meshnode batch import \(target) --config FILE")
    }

    package func importBatches(_ invocation: Invocation) throws(CommandFailure) {
        let node = try ConfigurationLoader.read(invocation.text(.config) ?? "")
        let source = StateLocation.absolute(invocation.positional(CommandSpecification.importedBatches) ?? "")
        try transfer(source, to: try batchDirectory(of: node), node)
        Output.note("\(node.site)/\(node.node) will resume them within seconds, or when it starts")
    }

    private func batchDirectory(of node: NodeConfiguration) throws(CommandFailure) -> String {
        guard node.batches.store else {
            throw CommandFailure(
                exitCode: 1, message: "\(node.site)/\(node.node) keeps no batches: its `batches.store` is false")
        }
        return node.batchDirectory
    }

    private func transfer(_ source: String, to target: String, _ node: NodeConfiguration) throws(CommandFailure) {
        guard source != target else {
            throw CommandFailure(exitCode: 2, message: "\(source) is already the node's batch directory")
        }
        let outcome = try orFail { try move(source, target, node.site) }
        Output.write("\(outcome.batches) batches and \(outcome.files) files are in \(target)\n")
        guard outcome.left.isEmpty else {
            throw CommandFailure(
                exitCode: 1, message: "the transfer is incomplete:\n\(outcome.left.joined(separator: "\n"))")
        }
    }
}
