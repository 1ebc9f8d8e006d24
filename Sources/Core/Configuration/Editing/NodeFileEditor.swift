import Glibc
import OperatingSystem

/// Changes settings in a node's configuration file, and keeps its other settings and its comments. Values are written in JSON5.
///
/// Every command that changes `node.json5` does so through this type. It can save only what it has read under the file's lock, so no
/// command undoes another's change.
package struct NodeFileEditor {
    /// Another command may be waiting for a service, a scheduler and a reload.
    private static let lockSeconds = 300

    /// Nil if the file is open for a preview.
    private var lock: FileLock?
    private var file: FileText
    /// The file's owner and mode, without which its node might not read it.
    private var status = stat()
    /// The file with all changes so far.
    package private(set) var bytes: [UInt8]

    /// Opens a file to change it. Other commands that do so wait for as long as this value, or a copy of it, exists.
    ///
    /// - Parameter alternative: what else the user can do if the file is read-only.
    package init(locking path: String, alternative: String? = nil) throws(CommandFailure) {
        let unlocked = try NodeFileEditor(previewing: path)
        guard !unlocked.isReadOnly else {
            let advice = ["make both writable", alternative].compactMap(\.self).joined(separator: ", or ")
            throw CommandFailure(exitCode: 1, message: "\(unlocked.path) or its folder is read-only: \(advice)")
        }
        // The file itself is replaced, and its lock would go with it.
        let lockFile = "\(unlocked.path).lock"
        let lock = try FileLock.take(lockFile, seconds: Self.lockSeconds)
        unlocked.copyPermissions(to: lockFile)
        // The lock's previous holder may have changed the file.
        try self.init(previewing: path)
        self.lock = lock
    }

    /// Opens a file to see what changes would make of it. They cannot be saved.
    package init(previewing path: String) throws(CommandFailure) {
        file = try orFail { try FileText(reading: path) }
        bytes = file.bytes
        stat(file.path, &status)
        // After a join with release 0.3.0, the usual backup is the only copy of the settings from before it.
        if let earlier = try? JSON5Reader.read(FileText(reading: file.backup).bytes).root["federation"],
            earlier.json != self["federation"]?.json
        {
            file.backup = "\(file.path).before-last-change"
        }
    }

    /// Where `save` keeps the previous content.
    package var backup: String { file.backup }
    /// The file's path, with symbolic links resolved.
    package var path: String { file.path }
    /// The file as it was read.
    package var originalBytes: [UInt8] { file.bytes }
    package var isPreview: Bool { lock == nil }
    package var hasChanges: Bool { bytes != file.bytes }

    /// A top-level setting, with all changes so far.
    package subscript(key: String) -> JSON5Value? { (try? JSON5Reader.read(bytes))?.root[key] }

    package mutating func set(_ key: String, to json: String) throws(CommandFailure) { try set(key, to: json) { [$0] } }

    /// The setting to which these keys lead.
    package subscript(keys: [String]) -> JSON5Value? { keys.reduce((try? JSON5Reader.read(bytes))?.root) { $0?[$1] } }

    /// Sets a member of a section, which is added if the file lacks it.
    package mutating func set(_ key: String, of section: String, to json: String) throws(CommandFailure) {
        guard case .object? = self[section]?.content else {
            return try set(section, to: "{ \(Setting.json5(key: key)): \(json) }")
        }
        try set(key, below: [section], to: json)
    }

    /// Sets a member of the object to which these keys lead.
    package mutating func set(_ key: String, below keys: [String], to json: String) throws(CommandFailure) {
        try set(key, to: json) { root in [keys.reduce(Optional(root)) { $0?[$1] }].compactMap(\.self) }
    }

    package mutating func set(
        _ key: String, inEachOf list: String, to json: String, where isMeant: (JSON5Value) -> Bool = { _ in true }
    ) throws(CommandFailure) {
        try set(key, to: json) { $0[list]?.children.filter(isMeant) ?? [] }
    }

    /// Sets a member of each of the objects that a function picks from the document.
    package mutating func set(_ key: String, to json: String, in objects: (JSON5Value) -> [JSON5Value])
        throws(CommandFailure)
    {
        try edit { (text) throws(SettingsError) in try JSONSettings.set(key, to: json, in: objects, of: text) }
    }

    /// Puts an element in the place of another, or at the end of a list, which is added if the file lacks it.
    package mutating func put(_ json: String, at index: Int?, inList list: String) throws(CommandFailure) {
        if self[list]?.json ?? "null" == "null" { try set(list, to: "[]") }
        try edit { (text) throws(SettingsError) in try JSONSettings.put(json, at: index, inList: list, of: text) }
    }

    /// Removes an element of a list, or a member of a section.
    package mutating func remove(at index: Int, from key: String) throws(CommandFailure) {
        try edit { (text) throws(SettingsError) in try JSONSettings.remove(at: index, from: key, of: text) }
    }

    private mutating func edit(_ change: ([UInt8]) throws(SettingsError) -> [UInt8]) throws(CommandFailure) {
        do throws(SettingsError) { bytes = try change(bytes) } catch {
            throw CommandFailure(exitCode: 2, message: "\(file.path): \(error.message)")
        }
        guard file.bytes.contains("\r\n".utf8) else { return }
        bytes = bytes.replacing("\r\n".utf8, with: "\n".utf8).replacing("\n".utf8, with: "\r\n".utf8)
    }

    /// Whether `save` would fail, or would replace a file that its owner has protected.
    private var isReadOnly: Bool {
        status.st_mode & S_IWUSR == 0 || access(path, W_OK) != 0
            || access("\(ConfigurationFile.directory(of: path))/", W_OK) != 0
    }

    package var isReadableByAll: Bool { status.st_mode & S_IROTH != 0 }
    package var owner: uid_t { status.st_uid }

    /// Makes `save` leave the file to its owner and its group.
    package mutating func hideFromOthers() { status.st_mode &= ~S_IRWXO }

    /// Replaces the file atomically.
    package func save() throws(CommandFailure) { try write(bytes) }

    /// Undoes `save`.
    package func restore() throws(CommandFailure) { try write(file.bytes) }

    private func write(_ text: [UInt8]) throws(CommandFailure) {
        guard let lock else { throw CommandFailure(exitCode: 1, message: "\(path) is not locked, so it is not changed") }
        defer { withExtendedLifetime(lock) {} }
        try orFail { try file.replace(with: text, isSecret: !isReadableByAll) }
        for written in [path, backup] { copyPermissions(to: written) }
    }

    /// Gives another file this one's mode and, as far as the caller may, its group and owner.
    package func copyPermissions(to other: String) {
        let descriptor = open(other, O_RDONLY | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC)
        guard descriptor >= 0 else { return }
        defer { close(descriptor) }
        let unchanged = UInt32.max
        fchown(descriptor, unchanged, status.st_gid)
        fchown(descriptor, status.st_uid, unchanged)
        fchmod(descriptor, status.st_mode & 0o666)
    }
}
