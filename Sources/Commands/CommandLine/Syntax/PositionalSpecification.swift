import ClientSetup
import Configuration
import Selection

/// A positional argument.
package struct PositionalSpecification: Hashable, Sendable {
    /// The name shown in help, such as `TOPOLOGY`.
    var name: String
    package var summary: String
    /// The allowed values. Empty means any value.
    var choices: [String] = []
}

/// The commands' positional arguments.
extension CommandSpecification {
    package static let topology = PositionalSpecification(
        name: "TOPOLOGY", summary: "a file that describes the sites and their models")
    package static let scenario = PositionalSpecification(
        name: "SCENARIO", summary: "a file with a scenario or a study")
    package static let model = PositionalSpecification(
        name: "MODEL", summary: "a model's id or alias, as the models command lists it")
    package static let variant = PositionalSpecification(name: "VARIANT", summary: "a variant's id")
    package static let receipt = PositionalSpecification(
        name: "ID", summary: "a receipt's id, or its request's id (X-Request-Id)")
    package static let requestID = PositionalSpecification(
        name: "ID", summary: "the request's id, from the response header X-Request-Id")
    package static let recordFile = PositionalSpecification(
        name: "FILE", summary: "the output of provenance; - for standard input")
    package static let file = PositionalSpecification(
        name: "FILE", summary: "a node's configuration, a topology, a scenario or a study")

    package static let batchInput = PositionalSpecification(
        name: "FILE", summary: "a table, a text, or requests (JSONL); - for standard input")
    package static let batch = PositionalSpecification(name: "ID", summary: "the batch's id, as batch submit printed it")
    package static let job = PositionalSpecification(
        name: "JOB", summary: "a job's id or name, as the jobs command lists it")
    package static let keyName = PositionalSpecification(name: "NAME", summary: "a name that describes what the key is for")
    package static let client = PositionalSpecification(
        name: "CLIENT", summary: "the program or library to configure", choices: Client.all.map(\.name))
    package static let keyID = PositionalSpecification(name: "ID", summary: "the key's id or name, as keys list shows them")

    package static let meshAddress = PositionalSpecification(name: "HOST:PORT", summary: "the other node's mesh port")
    package static let hostName = PositionalSpecification(name: "NAME", summary: "a host name or an address of this machine")
    package static let userName = PositionalSpecification(
        name: "NAME", summary: "the person's name at this node, such as alice or jose.garcia")

    package static let federationName = PositionalSpecification(
        name: "NAME", summary: "the federation's name; permanent, as it appears in every certificate")
    package static let invitedSite = PositionalSpecification(name: "SITE", summary: "the name that the site will have")
    package static let invitation = PositionalSpecification(
        name: "TOKEN", summary: "the invitation; - reads it from standard input, where ps does not show it")
    package static let request = PositionalSpecification(
        name: "FILE", summary: "the request written by join --csr-out; - for standard input")
    package static let blockKind = PositionalSpecification(
        name: "KIND", summary: "what to block", choices: BlockKind.allCases.filter { $0 != .isolation }.map(\.rawValue))
    package static let blockSubject = PositionalSpecification(
        name: "SUBJECT",
        summary: "a peer as SITE or SITE/NODE, a user's name or subject, an API key's id or name, a static token's name, "
            + "or a model's id")
    package static let blockOrKind = PositionalSpecification(
        name: "ID", summary: "a block's id, as blocks lists it, or its kind: \(blockKind.choices.joined(separator: ", "))")
    package static let unblockSubject = PositionalSpecification(name: "SUBJECT", summary: "after a kind: what is blocked")
    package static let logLevel = PositionalSpecification(
        name: "LEVEL", summary: "the new level; omit it to show the current one",
        choices: LogConfiguration.Level.allCases.map(\.rawValue))
    package static let backupTarget = PositionalSpecification(
        name: "DIR", summary: "the directory to write; must not exist yet")
    package static let exportedBatches = PositionalSpecification(
        name: "DIR", summary: "the directory to export the batches to")
    package static let importedBatches = PositionalSpecification(
        name: "DIR", summary: "the output of batch export, or the lost node's directory SITE_NODE in its batches.directory")
    package static let backupSource = PositionalSpecification(
        name: "BACKUP", summary: "the output of backup, or a copy left by an upgrade, such as keys.db.version1-1766083678")
    package static let member = PositionalSpecification(name: "MEMBER", summary: "SITE, or one of its nodes: SITE/NODE")
    package static let ownedSite = PositionalSpecification(
        name: "SITE", summary: "a site that has its own certificate authority")
    package static let rolloverPhase = PositionalSpecification(
        name: "PHASE", summary: "the step to take",
        choices: ["start", "status", "switch", "finish"])
    static let shell = PositionalSpecification(
        name: "SHELL", summary: "your shell", choices: Shell.allCases.map(\.rawValue))
    static let manualCommand = PositionalSpecification(
        name: "COMMAND", summary: "a command, such as status or \"usage report\" (default: the program)")
}
