import ClientSetup
import Configuration
import Host

/// Changes settings in a node's configuration file, and keeps its other settings and its comments. Values are written in JSON5.
package struct NodeFileEditor {
    private let file: FileText
    /// The file with all changes so far.
    package private(set) var bytes: [UInt8]

    package init(path: String) throws(CommandFailure) {
        file = try orFail { try FileText(reading: path) }
        bytes = file.bytes
    }

    /// Where `save` keeps the previous content.
    package var backup: String { file.backup }

    package mutating func set(_ key: String, to json: String) throws(CommandFailure) { try set(key, to: json) { [$0] } }

    /// Sets a member of a section, which is added if the file lacks it.
    package mutating func set(_ key: String, of section: String, to json: String) throws(CommandFailure) {
        guard case .object? = (try? JSON5Reader.read(bytes))?.root[section]?.content else {
            return try set(section, to: "{ \(key): \(json) }")
        }
        try set(key, to: json) { [$0[section]].compactMap(\.self) }
    }

    package mutating func set(_ key: String, inEachOf list: String, to json: String) throws(CommandFailure) {
        try set(key, to: json) { if case .array(let items)? = $0[list]?.content { items } else { [] } }
    }

    private mutating func set(_ key: String, to json: String, in objects: (JSON5Value) -> [JSON5Value])
        throws(CommandFailure)
    {
        do throws(SettingsError) { bytes = try JSONSettings.set(key, to: json, in: objects, of: bytes) } catch {
            throw CommandFailure(exitCode: 2, message: "\(file.path): \(error.message)")
        }
    }

    /// Replaces the file atomically.
    package func save() throws(CommandFailure) { try orFail { try file.replace(with: bytes, isSecret: false) } }
}
