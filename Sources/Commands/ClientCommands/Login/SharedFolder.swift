import CommandLine
import Configuration
import Glibc
import OperatingSystem

/// The folder of the node that `meshnode share` has set up for this user.
extension JoinFolder {
    /// `${XDG_STATE_HOME:-~/.local/state}/meshnode`, whether or not it exists; nil without a home folder.
    package static var forSharing: JoinFolder? {
        // A relative path is to be ignored (XDG Base Directory Specification).
        func absolute(_ name: String) -> String? { Environment.value(name).flatMap { $0.hasPrefix("/") ? $0 : nil } }
        return (absolute("XDG_STATE_HOME") ?? absolute("HOME").map { "\($0)/.local/state" }).map {
            JoinFolder("\($0)/meshnode")
        }
    }

    /// The folder of `meshnode share`; nil until a node is set up in it.
    package static var shared: JoinFolder? { forSharing.flatMap { $0.isComplete ? $0 : nil } }

    package var federationDirectory: String { "\(path)/\(identityPrefix)federation" }
    /// The folder of the federation that `leave` has founded for the node, or else the one that `share` has made.
    fileprivate var ownFederationDirectory: String {
        let later = (try? NodeConfiguration.loadCore(path: configurationFile)).map {
            inFederation($0.federation).federationDirectory
        }
        return later.flatMap { access($0, F_OK) == 0 ? $0 : nil } ?? federationDirectory
    }
    package var passphraseFile: String { path + "/root.passphrase" }
    package static let apiRootName = "api-root.pem"
    package static let apiRootKeyName = "api-root.key"
    package var apiRootFile: String { "\(path)/\(Self.apiRootName)" }
    package var apiRootKeyFile: String { "\(path)/\(Self.apiRootKeyName)" }
}

/// The values that a user's shared node gives to options that were left out.
package enum SharedNodeDefaults {
    package static func value(of option: OptionSpecification, in invocation: Invocation) -> String? {
        guard let folder = JoinFolder.shared else { return nil }
        let command = invocation.command
        switch option {
        case .config: return folder.configurationFile
        case .doctorConfig: return access("node.json5", F_OK) == 0 ? nil : folder.configurationFile
        case .stateConfig:
            // A copy that an upgrade has left is restored where it is.
            let isCopy =
                command == .restore
                && invocation.positional(CommandSpecification.backupSource).map(StateDirectory.isFile) == true
            return isCopy || invocation.text(.stateDirectory) != nil ? nil : folder.configurationFile
        case .signingDirectory: return folder.ownFederationDirectory
        case .directory where command != .federationRevoke: return folder.ownFederationDirectory
        case .passphraseFile where command != .federationCreate:
            let isOwn = invocation.text(.directory).map { JoinFolder($0).path == folder.ownFederationDirectory } ?? true
            let isAvailable = Environment.value("MESHNODE_PASSPHRASE") == nil && access(folder.passphraseFile, F_OK) == 0
            return isOwn && isAvailable ? folder.passphraseFile : nil
        case .rootFile where Environment.value("MESHNODE_CA") == nil:
            return (try? NodeConfiguration.loadCore(path: folder.configurationFile))?.trust.caFile
        default: return nil
        }
    }
}
