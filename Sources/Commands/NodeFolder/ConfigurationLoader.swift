import AccessSettings
import BackendsSettings
import BatchesSettings
import ClientCommands
import Configuration
import OperatingSystem
import QuotasSettings
import UsageSettings
import UserPageSettings

/// Loads a node's file for a command.
package enum ConfigurationLoader {
    /// Loads the configuration and enforces FIPS if it requires that. Call this before anything else uses OpenSSL.
    ///
    /// - Parameter localDirectory: where the node of `share` gets a new state, if it has lost its own.
    package static func load(_ path: String, localDirectory: String? = nil) throws(CommandFailure) -> NodeConfiguration {
        let configuration = try read(path)
        if configuration.fips == .required { try FIPSRequirement.enforce() }
        guard let link = StateLink(ofFile: path) else { return configuration }
        try LocalState.prepare(link, in: localDirectory)
        // The link may lead somewhere else now.
        let prepared = try read(path)
        try LocalState.check(link, leadsTo: prepared.stateDirectory)
        return prepared
    }

    /// Loads the configuration without enforcing FIPS.
    package static func read(_ path: String, validatingFiles: Bool = false) throws(CommandFailure) -> NodeConfiguration {
        try orFail(exitCode: 2) { try NodeConfiguration.load(path: path, validatingFiles: validatingFiles) }
    }
}

/// A node's whole file: the settings of the core and of every capability.
extension NodeConfiguration {
    /// The settings that the capabilities add to `node.json5`, with their defaults.
    private static let capabilitySettings: [any CapabilitySettings] = [
        AccessSettings(), QuotaSettings(), UsageSettings(), BatchSettings(), PageSettings(), BackendSettings(),
    ]

    package static var initial: Self { initial(with: capabilitySettings) }

    package static func decode(_ fields: ConfigurationFields) -> Self { decode(fields, with: capabilitySettings) }

    /// Reads a node's configuration.
    /// - Parameters:
    ///   - path: the file. Relative paths in it are resolved against its directory.
    ///   - validatingFiles: whether the files that it references must exist and be readable (`meshnode check`).
    /// - Throws: all errors in the file.
    package static func load(path: String, validatingFiles: Bool = false) throws(ConfigurationErrors) -> NodeConfiguration {
        try Decoding.decode(path: path, validatingFiles: validatingFiles, decode)
    }

    /// Like `load`, but also returns the absolute paths of all files that the configuration references.
    package static func loadWithFiles(path: String) throws(ConfigurationErrors) -> (node: NodeConfiguration, files: [String])
    {
        try Decoding.decode(path: path, validatingFiles: false) { fields in
            let node = decode(fields)
            return (node, fields.cursor.decoding.files)
        }
    }
}
