import BackendsSettings
import Base
import BatchesSettings
import CLinux
import ClientCommands
import Configuration
import Glibc
import NodeFolder
import OperatingSystem
import Selection
import Trust

/// Sets up the node of `meshnode share` from a backup, for a user who has none.
///
/// The folder is built under another name and then renamed, so it is complete or absent. Files that the node had elsewhere go into it too:
/// a backup never decides where something is written.
struct SharedNodeRestore {
    let backup: String
    let manifest: BackupManifest
    let origin: BackupManifest.Origin
    let folder: JoinFolder

    /// Has the files that were outside the node's folder, under their former paths.
    private static let outsideFolder = "restored-files"
    private static let lockSeconds = 30

    /// The folder may be a symbolic link.
    private var destination: String { ConfigurationFile.resolvingLinks(folder.path) }
    private var staging: JoinFolder { JoinFolder(destination + ".restoring") }

    /// - Parameter localDirectory: where to keep the state, if not in the folder.
    /// - Returns: what the operator has to know.
    func run(localDirectory: String?) throws(CommandFailure) -> [String] {
        let parent = ConfigurationFile.directory(of: destination)
        if access(parent, F_OK) != 0 { try orFail { try SecretFile.makeDirectory(parent) } }
        let lock = try FileLock.take("\(staging.path).lock", seconds: Self.lockSeconds)
        defer { withExtendedLifetime(lock) {} }
        discardStaging()
        defer { discardStaging() }
        try orFail { try SecretFile.makeDirectory(staging.path) }
        try restoreState(localDirectory: localDirectory)
        var notes = try restoreFiles()
        var editor = try NodeFileEditor(previewing: staging.configurationFile)
        notes += try replaceMissingToken(&editor)
        notes += try MachineChange(from: origin.machineNames, ConfigurationLoader.read(editor.path)).apply(to: &editor)
        // `save` would replace the copy of the earlier settings.
        try orFail { try SecretFile.write(editor.path, editor.bytes) }
        notes += remainingSteps(try ConfigurationLoader.read(editor.path))
        notes += try moveIntoPlace()
        unlink("\(staging.path).lock")
        return notes
    }

    private func discardStaging() {
        if let link = StateLink(staging), link.isIntact, let state = link.target { removeTree(state) }
        removeTree(staging.path)
    }

    private func moveIntoPlace() throws(CommandFailure) -> [String] {
        guard !folder.isComplete, !StateDirectory.isInUse(folder.stateDirectory) else {
            throw CommandFailure(exitCode: 1, message: "a node is using \(folder.path): stop it, and run this again")
        }
        if rename(staging.path, destination) == 0 { return [] }
        guard errno == ENOTEMPTY || errno == EEXIST else { throw .system("make", destination) }
        let aside = "\(destination).before-restore-\(mesh_realtime_ns() / 1_000_000)"
        let target = destination
        let source = staging.path
        guard rename(target, aside) == 0, rename(source, target) == 0 else { throw .system("replace", target) }
        return ["what was in \(folder.path) is now in \(aside)"]
    }

    // MARK: State and files

    private func restoreState(localDirectory: String?) throws(CommandFailure) {
        if localDirectory != nil || StateDirectory.problem(staging.stateDirectory) != nil {
            try LocalState.create(for: staging, in: try LocalDirectory.choose(given: localDirectory, for: "restore BACKUP"))
        }
        let directory = ConfigurationFile.resolvingLinks(staging.stateDirectory)
        try orFail { try SecretFile.makeDirectory(directory) }
        let restore = Restore(backup: backup, manifest: manifest, directory: directory)
        try restore.addFederationChanges()
        _ = try restore.run()
        if let link = StateLink(staging) { LocalState.keepStatements(link) }
    }

    private func restoreFiles() throws(CommandFailure) -> [String] {
        let state = Set(manifest.files(below: origin.stateDirectory).values.map(\.path))
        var notes: [String] = []
        for (name, file) in manifest.files(below: origin.folder) where !state.contains(file.path) {
            let path = "\(staging.path)/\(name)"
            // A unit has the paths of the former machine.
            guard !name.hasSuffix(".service") else {
                notes.append("to start it with systemd again, run meshnode share --systemd")
                continue
            }
            if access(path, F_OK) != 0 { try file.copy(from: backup, to: path) }
            guard NodeFiles.isSettings(name) else { continue }
            let changes = try relocatePaths(in: path)
            if path == staging.configurationFile { notes += changes }
        }
        return notes.uniqued.sorted()
    }

    /// Makes the paths in a settings file lead to the restored files.
    private func relocatePaths(in path: String) throws(CommandFailure) -> [String] {
        var editor = try NodeFileEditor(previewing: path)
        // An old copy of the settings need not be valid.
        guard let document = try? JSON5Reader.read(editor.bytes), document.duplicateKeys.isEmpty else { return [] }
        var notes: [String] = []
        if let former = editor["stateDirectory"]?.text, former != "state" {
            try editor.set("stateDirectory", to: Quoting.json("state"))
            notes.append("stateDirectory was \(Quoting.json(former)), and is now \(folder.stateDirectory)")
        }
        for member in Self.values(in: document.root).flatMap(Self.fileSettings) {
            guard let written = member.value.text, let new = try relocate(written), new != written else { continue }
            let holders = { (root: JSON5Value) in Self.values(in: root).filter { $0[member.key]?.text == written } }
            try editor.set(member.key, to: Quoting.json(new), in: holders)
            notes.append("\(Quoting.json(written)) is now \(Quoting.json(new)) in the node's folder")
        }
        try orFail { try SecretFile.write(path, editor.bytes) }
        return notes
    }

    /// Brings back the file that a setting names.
    ///
    /// - Returns: its path relative to the node's folder; nil if the setting stays as it is.
    private func relocate(_ written: String) throws(CommandFailure) -> String? {
        let former = Self.resolve(written, folder: origin.folder, home: origin.home)
        for (directory, new) in [(origin.stateDirectory, "state/"), (origin.folder, "")] {
            guard former.hasPrefix("\(directory)/") else { continue }
            return new + former.trimmingPrefix("\(directory)/")
        }
        guard let file = manifest.files.first(where: { $0.path == BackupManifest.files + former }) else { return nil }
        // Something else may keep this machine's copy up to date, as with a public certificate.
        let present = Self.resolve(written, folder: folder.path, home: ProgramEnvironment.homeDirectory)
        guard (try? Digest.sha256(file: present))?.hex != file.sha256 else { return nil }
        let new = Self.outsideFolder + former
        try file.copy(from: backup, to: "\(staging.path)/\(new)")
        return new
    }

    private static func resolve(_ path: String, folder: String, home: String?) -> String {
        if path.hasPrefix("~/") { return Backup.normalized((home ?? "") + path.dropFirst()) }
        return Backup.normalized(path.hasPrefix("/") ? path : "\(folder)/\(path)")
    }

    private static func values(in root: JSON5Value) -> [JSON5Value] { [root] + root.children.flatMap(values) }

    private static func fileSettings(of value: JSON5Value) -> [JSON5Member] {
        guard case .object(let members) = value.content else { return [] }
        return members.filter { $0.key.hasSuffix("File") }
    }

    // MARK: What a backup may lack

    /// Backups up to 0.3.0 have only the digest of the operator's token.
    private func replaceMissingToken(_ editor: inout NodeFileEditor) throws(CommandFailure) -> [String] {
        guard manifest.origin == nil else { return [] }
        let index = editor["tokens"]?.children.firstIndex { $0["name"]?.text == "operator" }
        let digest = Digest.hex(Digest.sha256(Array(try orFail { try staging.operatorToken() }.utf8)))
        try editor.put(#"{ name: "operator", role: "operator", sha256: "\#(digest)" }"#, at: index, inList: "tokens")
        return ["the backup lacks operator.token, so that is new: the operator's own API keys no longer work"]
    }

    private func remainingSteps(_ configuration: NodeConfiguration) -> [String] {
        var notes: [String] = []
        if !manifest.hasRootKey {
            notes.append(
                "the backup lacks the root key: if you have federation/ and root.passphrase, copy them to \(folder.path)")
        }
        for link in configuration.links where access(link.caFile, R_OK) != 0 {
            notes.append("the link to \(link.link.federation) is down until its caFile is back: the backup lacks it")
        }
        if manifest.batches != nil, configuration.batches.directory != nil {
            let restored = BatchBackup(in: folder.stateDirectory).directory
            notes.append(
                "to move users' files and batches to batches.directory, run: meshnode batch import \(restored) "
                    + "--config \(folder.configurationFile)")
        }
        if !configuration.submittedJobs.isEmpty {
            notes.append("if jobs named meshnode-… are left from before, cancel them")
        }
        return notes
    }
}
