import BackendsSettings
import Base
import CLinux
import ClientCommands
import CommandLine
import Configuration
import Glibc
import OperatingSystem
import Trust

/// A change of a node's configuration, and of files that belong to it. It takes effect as a whole or not at all.
///
/// Other commands that change the same file wait for as long as this value exists.
package struct NodeFileChange {
    package enum Outcome {
        /// Nothing was written.
        case dryRun, unchanged
        /// It takes effect at the node's next start.
        case saved
        case reloaded
    }

    private struct SideFile {
        let path: String
        let bytes: [UInt8]
        let isSecret: Bool
        /// Nil if the file is new.
        let previous: [UInt8]?
    }

    /// The folder beside the configuration in which `add` keeps its copies of keys. One is deleted with the last entry that uses it.
    package static let keysFolder = "added-keys"
    package let path: String
    /// The configuration without the change.
    package let configuration: NodeConfiguration
    package let invocation: Invocation
    package let checks: any NodeChecks
    private var editor: NodeFileEditor
    private var sideFiles: [SideFile] = []
    /// The changes, for the terminal.
    private var report = ""

    /// Opens the file that `--config` names, or that of this machine's node.
    package init(_ invocation: Invocation, checks: any NodeChecks) throws(CommandFailure) {
        try self.init(invocation, path: try Self.findFile(invocation), checks: checks)
    }

    package init(_ invocation: Invocation, path: String, checks: any NodeChecks) throws(CommandFailure) {
        self.invocation = invocation
        self.checks = checks
        self.path = path
        // FIPS must be settled before anything uses OpenSSL.
        _ = try ConfigurationLoader.load(path)
        if invocation.flag(AddOptions.dryRun) {
            editor = try NodeFileEditor(previewing: path)
        } else {
            let hasDryRun = [.add, .remove].contains(invocation.command)
            editor = try NodeFileEditor(locking: path, alternative: hasDryRun ? "print the change with --dry-run" : nil)
        }
        configuration = try Self.decode(editor.bytes, path: path, validatingFiles: false)
        if !isDryRun { pendingKeys.removeAll(but: storedKeys(of: configuration)) }
    }

    private var pendingKeys: PendingKeys { PendingKeys(ofConfiguration: path) }

    package var folder: JoinFolder { JoinFolder(ConfigurationFile.directory(of: path)) }
    package var isDryRun: Bool { editor.isPreview }
    package var hasChanges: Bool { editor.hasChanges || !sideFiles.isEmpty }
    package var runningNode: RunningNode? { RunningNode(configuration, path: path, invocation) }

    /// A top-level setting as it is written, with the changes so far.
    package subscript(key: String) -> JSON5Value? { editor[key] }

    package static func findFile(_ invocation: Invocation) throws(CommandFailure) -> String {
        if let given = invocation.text(AddOptions.config) { return ConfigurationFile.absolute(given) }
        let files = (JoinFolder.shared.map { [$0] } ?? JoinFolder.nearby).map(\.configurationFile)
        if files.count == 1 { return files[0] }
        let problem =
            files.isEmpty
            ? "no node is set up here: run \(Invocation.program) share first, or name a node's file"
            : "several nodes are set up here: name one of \(Quoting.list(files))"
        throw CommandFailure(exitCode: 2, message: "\(problem) with --config")
    }

    // MARK: Changes

    /// Appends an entry to a list such as `models`, or puts it in the place of another. An equal one stays as it is written.
    package mutating func put(_ entry: [Setting], at index: Int? = nil, inList list: String, comment: String? = nil)
        throws(CommandFailure)
    {
        if let index, has(entry, at: index, inList: list) { return }
        let text = SettingValue.object(entry).json5(comment: comment)
        try editor.put(text, at: index, inList: list)
        let shown = SettingValue.object(entry).hidingQueries.json5(comment: comment)
        report += "// \(index == nil ? "added to" : "replaced in") \(list):\n\(shown),\n"
    }

    func has(_ entry: [Setting], at index: Int, inList list: String) -> Bool {
        editor[list]?.children[index].json == SettingValue.object(entry).inline
    }

    package mutating func set(_ key: String, of section: String, to value: SettingValue) throws(CommandFailure) {
        guard editor[section]?[key]?.json != value.inline else { return }
        try editor.set(key, of: section, to: value.json5())
        report += "// set in \(section): \(Setting.json5(key: key)): \(value.inline)\n"
    }

    /// Sets these settings. An object that the file has already keeps its other members.
    package mutating func merge(_ settings: [Setting], below keys: [String] = []) throws(CommandFailure) {
        for setting in settings {
            let path = keys + [setting.key]
            if case .object(let members) = setting.value, case .object? = editor[path]?.content {
                try merge(members, below: path)
            } else if editor[path]?.json != setting.value.inline {
                try editor.set(setting.key, below: keys, to: setting.value.json5())
                report += "// set:\n\(path.joined(separator: ".")): \(setting.value.json5()),\n"
            }
        }
    }

    /// Removes an entry of a list, or a member of a section.
    package mutating func remove(at index: Int, from key: String, named name: String) throws(CommandFailure) {
        try editor.remove(at: index, from: key)
        report += "removed from \(key): \(name)\n"
    }

    /// Has `commit` write another file too. A secret one is for the node alone.
    package mutating func stage(_ bytes: [UInt8], at path: String, isSecret: Bool) {
        let previous = try? PublicFile.read(path)
        guard previous != bytes else { return }
        sideFiles.append(SideFile(path: path, bytes: bytes, isSecret: isSecret, previous: previous))
        report += isSecret ? "// kept in \(path): the key\n" : "// in \(path):\n\(String(decoding: bytes, as: UTF8.self))"
    }

    /// Takes the right to read the file from all but its owner and its group, before it gets a secret.
    package mutating func hideFromOthers() throws(CommandFailure) {
        guard editor.isReadableByAll else { return }
        // The node runs as the owner of its state.
        var state = stat()
        guard stat(configuration.stateDirectory, &state) != 0 || state.st_uid == editor.owner else {
            throw CommandFailure(
                exitCode: 1,
                message: "the entry may hold a secret, and everybody can read \(path): let only the node's user read it")
        }
        editor.hideFromOthers()
    }

    // MARK: Committing

    /// The configuration with the changes so far.
    package func result() throws(CommandFailure) -> NodeConfiguration {
        do throws(CommandFailure) { return try Self.decode(editor.bytes, path: path, validatingFiles: false) } catch {
            throw withoutChange(error)
        }
    }

    /// Checks and saves the changes, reloads the node if it runs, and prints what it has done.
    package func commit(print: (String) -> Void = { Output.write($0) }) throws(CommandFailure) -> Outcome {
        defer { withExtendedLifetime(editor) {} }
        guard hasChanges else {
            print("\(path) has this already: nothing has changed\n")
            return .unchanged
        }
        let next = try result()
        guard !isDryRun else {
            print(report)
            Output.note("this was a dry run: \(path) is unchanged")
            return .dryRun
        }
        let node = runningNode
        let oldKeys = storedKeys(of: configuration)
        let newKeys = storedKeys(of: next)
        try pendingKeys.record(sideFiles.map(\.path).filter(isStoredKey) + oldKeys.subtracting(newKeys))
        let reload: ReloadOutcome?
        do throws(CommandFailure) { reload = try save(reloading: node) } catch {
            pendingKeys.removeAll(but: oldKeys)
            throw error
        }
        pendingKeys.removeAll(but: newKeys)
        print(report)
        for warning in next.warnings where !configuration.warnings.contains(warning) { Output.note("warning: \(warning)") }
        guard node != nil else {
            print("saved \(path); the node is not running here, so start it:\n  \(folder.startCommand(of: path))\n")
            return .saved
        }
        let how = reload == nil ? "signalled the node to reload; its log has the outcome" : "reloaded the node"
        print("saved \(path), and \(how)\n")
        let waiting = reload?.waiting ?? ConfigurationChange(from: configuration, to: next).waiting
        guard !waiting.isEmpty else { return .reloaded }
        print(
            "restart the node, so that these take effect: \(waiting.map { Quoting.cut($0) }.joined(separator: ", "))\n")
        return .saved
    }

    /// The copies of keys that `add` has made, and that a configuration uses.
    private func storedKeys(of configuration: NodeConfiguration) -> Set<String> {
        let files = configuration.models.compactMap { model in
            switch model.backend {
            case .openAI(let server): server.keyFile ?? server.tokenFile
            case .first(let gateway): gateway.tokenFile
            case .simulated, .globusCompute, .job: nil
            }
        }
        return Set(files.filter(isStoredKey))
    }

    private func isStoredKey(_ path: String) -> Bool {
        ConfigurationFile.directory(of: path) == "\(folder.path)/\(Self.keysFolder)"
    }

    private func save(reloading node: RunningNode?) throws(CommandFailure) -> ReloadOutcome? {
        let knownProblems = checks.problems(of: configuration)
        var isSaved = false
        do throws(CommandFailure) {
            for file in sideFiles { try write(file.bytes, to: file) }
            let next = try Self.decode(editor.bytes, path: path, validatingFiles: true)
            if let problem = checks.problems(of: next).first(where: { !knownProblems.contains($0) }) {
                throw CommandFailure(exitCode: 2, message: problem)
            }
            try editor.save()
            isSaved = true
            return try node?.reload()
        } catch {
            if isSaved { try editor.restore() }
            for file in sideFiles {
                if let previous = file.previous { try write(previous, to: file) } else { unlink(file.path) }
            }
            throw withoutChange(error)
        }
    }

    private func write(_ bytes: [UInt8], to file: SideFile) throws(CommandFailure) {
        let directory = ConfigurationFile.directory(of: file.path)
        let isNewDirectory = !FileText.exists(directory)
        if isNewDirectory, !file.isSecret { try EndpointFolder.make(directory) }
        try orFail {
            if file.isSecret { try SecretFile.makeDirectory(directory) }
            file.isSecret ? try SecretFile.write(file.path, bytes) : try PublicFile.write(file.path, bytes)
        }
        // The node runs as the owner of its state.
        var owner = stat()
        guard geteuid() == 0, directory.hasPrefix("\(folder.path)/"),
            stat(configuration.stateDirectory, &owner) == 0 || stat(path, &owner) == 0
        else { return }
        if file.isSecret || isNewDirectory { lchown(directory, owner.st_uid, owner.st_gid) }
        lchown(file.path, owner.st_uid, owner.st_gid)
    }

    private func withoutChange(_ failure: CommandFailure) -> CommandFailure {
        CommandFailure(exitCode: failure.exitCode, message: "\(failure.message)\n\(path) is unchanged")
    }

    package static func decode(_ bytes: [UInt8], path: String, validatingFiles: Bool) throws(CommandFailure)
        -> NodeConfiguration
    {
        try orFail(exitCode: 2) {
            try Decoding.decode(
                bytes, file: path, directory: ConfigurationFile.directory(of: path), validatingFiles: validatingFiles,
                NodeConfiguration.decode)
        }
    }
}

extension SettingValue {
    /// The value without the query of any `url` in it.
    fileprivate var hidingQueries: SettingValue {
        guard case .object(let members) = self else { return self }
        return .object(
            members.map { member in
                guard member.key == "url", case .text(let url) = member.value else {
                    return Setting(member.key, member.value.hidingQueries)
                }
                return Setting(member.key, .text(url.hidingQuery))
            })
    }
}
