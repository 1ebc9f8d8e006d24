import Client
import Configuration
import Host
import Storage

/// `meshnode backup DIR`: backs up a node while it runs.
enum BackupCommand {
    static func run(_ invocation: Invocation) throws(CommandFailure) {
        let place = try StateLocation(invocation)
        let target = StateLocation.folder(invocation.positional(CommandSpecification.backupTarget) ?? "")
        let manifest = try Backup(directory: place.directory, files: place.files, node: place.node).write(to: target)
        let bytes = manifest.files.reduce(0) { $0 + $1.bytes }
        Output.write("\(manifest.files.count) files, \(bytes >> 10) KiB, of \(place.name) are in \(target)\n")
        Output.note("it holds the node's keys and secrets: anyone who can read it can act as this node")
    }
}

/// The location of a node's state, as given on the command line.
struct StateLocation {
    let directory: String
    /// The configuration file and all files that it refers to. Empty without `--config`.
    var files: [String] = []
    var node: BackupManifest.Node?

    var name: String { node.map { "\($0.site)/\($0.node)" } ?? directory }

    /// Returns the absolute path, without a trailing slash.
    static func folder(_ path: String) -> String {
        var path = ConfigurationFile.absolute(path)
        while path.count > 1, path.hasSuffix("/") { path.removeLast() }
        return path
    }

    init(_ invocation: Invocation) throws(CommandFailure) {
        switch (invocation.text(.stateConfig), invocation.text(.stateDirectory)) {
        case (let config?, nil):
            let (node, files) = try orFail(exitCode: 2) { try NodeConfiguration.loadWithFiles(path: config) }
            directory = node.stateDirectory
            self.files = [ConfigurationFile.absolute(config)] + files
            self.node = BackupManifest.Node(federation: node.federation, site: node.site, node: node.node)
        case (nil, let state?):
            directory = Self.folder(state)
        default:
            throw CommandFailure(
                exitCode: 2,
                message:
                    "\(invocation.command.rawValue): give exactly one of --config FILE and --state DIR to select the node")
        }
    }
}

/// `meshnode restore BACKUP`: replaces a node's state with a backup, or reverts one database to its copy from before an upgrade.
enum RestoreCommand {
    static func run(_ invocation: Invocation) throws(CommandFailure) {
        let source = StateLocation.folder(invocation.positional(CommandSpecification.backupSource) ?? "")
        if let copy = MigrationBackup(path: source), StateDirectory.isFile(source) {
            return try revert(to: copy, invocation)
        }
        let place = try StateLocation(invocation)
        let manifest = try BackupManifest.checked(source)
        if let wanted = place.node, let found = manifest.node, wanted != found {
            throw CommandFailure(
                exitCode: 1,
                message: "\(source) is a backup of \(found.site)/\(found.node) in \(found.federation), not of \(place.name)")
        }
        if StateDirectory.isInUse(place.directory) {
            try PendingRestore.stage(source, manifest, in: place.directory)
            Output.write(
                "a node is running with the state in \(place.directory): the backup of \(manifest.at) is restored at its next start\n"
            )
            return Output.note("restart the node to apply the backup; until then nothing changes")
        }
        let directoryLock = try StateDirectory.claim(place.directory)
        defer { withExtendedLifetime(directoryLock) {} }
        let outcome = try Restore(backup: source, manifest: manifest, directory: place.directory).run()
        PendingRestore.drop(in: place.directory)
        Output.write("the state in \(place.directory) is restored to \(manifest.at)\n")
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
        if let aside = outcome.aside { Output.write("the previous state was moved to \(aside)\n") }
        for loss in outcome.lost { Output.note("warning: \(loss)") }
    }
}
