import Base
import BatchesSettings
import CLinux
import ClientCommands
import Configuration
import Glibc
import NodeFolder
import OperatingSystem
import Storage
import Trust

/// Finds the files of a node that its configuration does not name, and that a backup needs too.
struct NodeFiles {
    /// Absolute paths.
    private(set) var paths: [String] = []
    /// What was left out, and why.
    private(set) var warnings: [String] = []

    private static let maxFiles = 10_000
    private static let transientSuffixes = [".lock", ".tmp", ".log"]
    /// How the names of the files end that `join` and `create` write. Their folder may have unrelated files too.
    private static let joinSuffixes = ["operator.token", "node.key", "node.pem", "ca.pem", "issuer.key", "issuer.pem"]
    /// The same for a federation that `leave` has founded.
    private static let leaveSuffixes = ["federation", "root.passphrase"]

    /// Whether an entry of the state directory has what `federation leave` needs of an earlier federation.
    static func isFormerState(_ name: String) -> Bool { name.hasPrefix("before-join-") }

    /// Whether a file is the configuration or a copy of it.
    static func isSettings(_ name: String) -> Bool { name.hasPrefix("node.") && name.contains(".json5") }

    init(_ configuration: NodeConfiguration, origin: BackupManifest.Origin) throws(CommandFailure) {
        for link in configuration.links { addFile(link.caFile) }
        let state = configuration.stateDirectory
        // A change of the federation that waits for the next start has left a `.next` file.
        for name in DirectoryNames.all(in: state) where Self.isFormerState(name) || name.hasSuffix(".next") {
            try add("\(state)/\(name)", except: [])
        }
        let folder = JoinFolder(origin.folder)
        guard origin.isShared || StateDirectory.isFile(folder.operatorTokenFile) else { return }
        let excluded = [state, folder.stateDirectory, folder.stateHostFile, configuration.batches.directory]
            .compactMap { $0.map(ConfigurationFile.resolvingLinks) }
        let suffixes = Self.joinSuffixes + (StateDirectory.isFile(folder.passphraseFile) ? Self.leaveSuffixes : [])
        for name in DirectoryNames.all(in: folder.path) {
            guard origin.isShared || Self.isSettings(name) || suffixes.contains(where: name.hasSuffix) else {
                continue
            }
            try add("\(folder.path)/\(name)", except: excluded)
        }
    }

    private mutating func add(_ path: String, except excluded: [String]) throws(CommandFailure) {
        guard !Self.transientSuffixes.contains(where: path.hasSuffix) else { return }
        guard !excluded.contains(ConfigurationFile.resolvingLinks(path)) else { return }
        guard paths.count < Self.maxFiles else {
            throw CommandFailure(
                exitCode: 1,
                message: "the node's folder has more than \(Self.maxFiles) files, such as \(Quoting.json(path)): "
                    + "move out what is not the node's")
        }
        var status = stat()
        guard lstat(path, &status) == 0, status.st_mode & S_IFMT == S_IFDIR, access(path, R_OK | X_OK) == 0 else {
            return addFile(path)
        }
        let isBackup = StateDirectory.isFile("\(path)/\(BackupManifest.fileName)")
        guard !isBackup else { return }
        for name in DirectoryNames.all(in: path) { try add("\(path)/\(name)", except: excluded) }
    }

    private mutating func addFile(_ path: String) {
        guard let problem = Self.problem(copying: path) else { return paths.append(path) }
        warnings.append("\(Quoting.json(path)) is not in the backup: \(problem)")
    }

    private static func problem(copying path: String) -> String? {
        var status = stat()
        guard stat(path, &status) == 0, access(path, R_OK) == 0 else { return String(cString: strerror(errno)) }
        guard status.st_mode & S_IFMT == S_IFREG else { return "it is not a regular file" }
        return status.st_size > Backup.maxFileBytes ? "it is larger than \(Backup.maxFileBytes >> 20) MiB" : nil
    }
}

extension BackupManifest {
    /// Where a node was when it was backed up.
    struct Origin: Codable, Equatable {
        /// The configuration's folder.
        var folder: String
        var stateDirectory: String
        /// Whether it is a node of `meshnode share`.
        var isShared: Bool
        /// What `~` meant in the configuration.
        var home: String?
        /// The machine's own names and addresses. Another machine does not inherit them, unlike an alias.
        var machineNames: [String] = []
        /// Whether the state was still that of the node's former federation.
        var isChangingFederation = false
    }

    /// The origin of a node of `share`; nil for any other. Up to 0.3.0, only a backup's files show it.
    func sharedOrigin(in backup: String) -> Origin? {
        if let origin { return origin.isShared ? origin : nil }
        let settings = files.first { Origin.isOfShare("\(backup)/\($0.path)") }
        guard let path = settings?.path.trimmingPrefix(Self.files) else { return nil }
        let folder = JoinFolder(ConfigurationFile.directory(of: String(path)))
        let home = path.firstRange(of: "/.local/state/").map { String(path[..<$0.lowerBound]) }
        return Origin(folder: folder.path, stateDirectory: folder.stateDirectory, isShared: true, home: home)
    }

    var hasRootKey: Bool { files.contains { $0.path.hasSuffix("federation/root.key") } }

    /// The files that were below a directory, by their paths relative to it.
    func files(below directory: String) -> [String: File] {
        let prefix = "\(Self.files)\(directory)/"
        let found = files.filter { $0.path.hasPrefix(prefix) }.map { (String($0.path.trimmingPrefix(prefix)), $0) }
        return Dictionary(found) { first, _ in first }
    }
}

extension BackupManifest.Origin {
    init(_ configuration: NodeConfiguration, file: String) {
        let file = Backup.normalized(ConfigurationFile.absolute(file))
        let isShared = file == JoinFolder.forSharing.map { Backup.normalized($0.configurationFile) } || Self.isOfShare(file)
        self.init(
            folder: ConfigurationFile.directory(of: file), stateDirectory: Backup.normalized(configuration.stateDirectory),
            isShared: isShared, home: ProgramEnvironment.homeDirectory,
            machineNames: isShared ? (MachineNames.all + MachineNames.interfaceAddresses).uniqued : [],
            isChangingFederation: FederationChange.isPending(configuration))
    }

    /// Whether a file is the configuration that some user's `share` has written.
    fileprivate static func isOfShare(_ file: String) -> Bool {
        guard file.hasSuffix("/meshnode/node.json5") else { return false }
        return file.hasSuffix("/.local/state/meshnode/node.json5")
            || (try? PublicFile.read(file))?.contains("The node of meshnode share".utf8) == true
    }
}
