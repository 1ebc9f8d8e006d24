import BatchesSettings
import ClientCommands
import CommandLine
import Configuration
import NodeFolder
import OperatingSystem
import Storage

/// `meshnode backup DIR`: backs up a node while it runs.
package enum BackupCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let location = try StateLocation(invocation)
        let target = StateLocation.absolute(invocation.positional(CommandSpecification.backupTarget) ?? "")
        var backup = Backup(directory: location.directory, files: location.files, node: location.node)
        if !invocation.flag(.withoutBatches) { backup.batches = location.batches }
        if let configuration = location.configuration, let file = invocation.text(.stateConfig) {
            let origin = BackupManifest.Origin(configuration, file: file)
            let others = try NodeFiles(configuration, origin: origin)
            for warning in others.warnings { Output.note("warning: \(warning)") }
            backup.origin = origin
            backup.files += others.paths
        }
        let manifest = try backup.write(to: target)
        let bytes = manifest.files.reduce(0) { $0 + $1.bytes }
        Output.write("\(manifest.files.count) files, \(bytes >> 10) KiB, of \(location.name) are in \(target)\n")
        if let users = manifest.batches {
            Output.write(
                "with users' files (\(users.files)), batches and tables (\(users.batches)): \(users.bytes >> 10) KiB\n")
        }
        Output.note("it holds the node's keys and secrets: anyone who can read it can act as this node")
        guard let origin = backup.origin else { return }
        if manifest.hasRootKey {
            let passphrase = backup.files.contains(JoinFolder(origin.folder).passphraseFile) ? " and its passphrase" : ""
            Output.note("it also holds your federation's root key\(passphrase): keep it private, and off this machine")
        }
        guard origin.isShared else { return }
        Output.write("meshnode restore brings the node back, also on a new machine\n")
    }
}

/// The location of a node's state, as given on the command line.
struct StateLocation {
    let directory: String
    /// The configuration file and all files that it refers to. Empty without `--config`.
    var files: [String] = []
    var configuration: NodeConfiguration?
    var node: BackupManifest.Node?
    /// What the node was called before it joined its federation.
    var formerNodes: [BackupManifest.Node] = []

    var name: String { node.map { "\($0.site)/\($0.node)" } ?? directory }

    var batches: BatchBackup {
        configuration.map { BatchBackup(directory: $0.batchDirectory) } ?? BatchBackup(in: directory)
    }

    /// Returns the absolute path, without a trailing slash.
    static func absolute(_ path: String) -> String {
        var path = ConfigurationFile.absolute(path)
        while path.count > 1, path.hasSuffix("/") { path.removeLast() }
        return path
    }

    init(_ invocation: Invocation) throws(CommandFailure) {
        switch (invocation.text(.stateConfig), invocation.text(.stateDirectory)) {
        case (let config?, nil):
            if invocation.command == .restore, let link = StateLink(ofFile: config) {
                try LocalState.prepare(link, in: invocation.text(.localDirectory))
            }
            try StateLink.check(file: config)
            let (node, files) = try orFail(exitCode: 2) { try NodeConfiguration.loadWithFiles(path: config) }
            configuration = node
            directory = node.stateDirectory
            self.files = [ConfigurationFile.absolute(config)] + files
            self.node = BackupManifest.Node(federation: node.federation, site: node.site, node: node.node)
            formerNodes = node.formerNames.map {
                BackupManifest.Node(federation: $0.federation, site: $0.site, node: $0.node)
            }
        case (nil, let state?):
            directory = Self.absolute(state)
        default:
            throw CommandFailure(
                exitCode: 2,
                message:
                    "\(invocation.command.rawValue): give exactly one of --config FILE and --state DIR to select the node")
        }
    }
}

/// `meshnode restore BACKUP`: replaces a node's state with a backup, or reverts one database to its copy from before an upgrade.
package enum RestoreCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let source = StateLocation.absolute(invocation.positional(CommandSpecification.backupSource) ?? "")
        if let copy = MigrationBackup(path: source), StateDirectory.isFile(source) {
            return try revert(to: copy, invocation)
        }
        let manifest = try BackupManifest.loadVerified(source, withBatches: !invocation.flag(.withoutBatches))
        let origin = manifest.sharedOrigin(in: source)
        let folder = sharedFolder(invocation)
        if let origin, let folder, !folder.isComplete {
            return try setUp(
                SharedNodeRestore(backup: source, manifest: manifest, origin: origin, folder: folder), invocation)
        }
        let location = try StateLocation(invocation)
        if let expected = location.node, let found = manifest.node, expected != found, !location.formerNodes.contains(found)
        {
            var advice = ""
            if origin != nil, let folder {
                advice =
                    " in \(expected.federation): to replace that node, stop it, move \(folder.path) away, and run this again"
            }
            throw CommandFailure(
                exitCode: 1,
                message:
                    "\(source) is a backup of \(found.site)/\(found.node) in \(found.federation), not of \(location.name)\(advice)"
            )
        }
        if let given = invocation.text(.localDirectory),
            try LocalDirectory(given).path != ConfigurationFile.directory(of: location.directory)
        {
            throw CommandFailure(
                exitCode: 2, message: "the node's state is in \(location.directory) already: omit --local-directory")
        }
        let restore = Restore(
            backup: source, manifest: manifest, directory: location.directory, federation: location.node?.federation,
            batches: location.batches)
        try replaceState(at: location, with: restore)
    }

    /// The folder of `share`, unless the options select another node.
    private static func sharedFolder(_ invocation: Invocation) -> JoinFolder? {
        guard let folder = JoinFolder.forSharing, invocation.text(.stateDirectory) == nil else { return nil }
        let file = invocation.text(.stateConfig).map(ConfigurationFile.absolute)
        return file == nil || file == folder.configurationFile ? folder : nil
    }

    private static func setUp(_ restore: SharedNodeRestore, _ invocation: Invocation) throws(CommandFailure) {
        let notes = try restore.run(localDirectory: invocation.text(.localDirectory))
        Output.write("the node is restored to \(restore.manifest.at), in \(restore.folder.path)\n")
        for note in notes { Output.write("  \(note)\n") }
        Output.write("  people and keys that you have removed since then are back: check meshnode users list\n")
        Output.write("make sure that it runs nowhere else, and start it:\n  \(restore.folder.startCommand)\n")
    }

    private static func replaceState(at location: StateLocation, with restore: Restore) throws(CommandFailure) {
        let manifest = restore.manifest
        if location.node == manifest.node { try restore.addFederationChanges() }
        if StateDirectory.isInUse(location.directory) {
            try PendingRestore.stage(restore)
            Output.write(
                "a node is running with the state in \(location.directory): the backup of \(manifest.at) is restored at its next start\n"
            )
            return Output.note("restart the node to apply the backup; until then nothing changes")
        }
        let directoryLock = try StateDirectory.claim(location.directory)
        defer { withExtendedLifetime(directoryLock) {} }
        let outcome = try restore.run()
        PendingRestore.discard(in: location.directory)
        Output.write("the state in \(location.directory) is restored to \(manifest.at)\n")
        printOutcome(outcome)
        Output.note(
            "later key revocations and blocks are kept; keys created later are gone, and blocks lifted later are active again"
        )
    }

    private static func revert(to copy: MigrationBackup, _ invocation: Invocation) throws(CommandFailure) {
        guard invocation.text(.stateConfig) == nil, invocation.text(.stateDirectory) == nil else {
            throw CommandFailure(
                exitCode: 2,
                message: "restore: a copy that an upgrade left is restored in its own directory; omit --config and --state")
        }
        let outcome = try Restore.revert(to: copy)
        Output.write("\(copy.original) is restored to its state before the upgrade\n")
        printOutcome(outcome)
    }

    private static func printOutcome(_ outcome: Restore.Outcome) {
        if let path = outcome.previousState { Output.write("the previous state was moved to \(path)\n") }
        if outcome.addedItems > 0 { Output.write("users' files, batches and tables that are back: \(outcome.addedItems)\n") }
        for warning in outcome.warnings { Output.note("warning: \(warning)") }
    }
}
