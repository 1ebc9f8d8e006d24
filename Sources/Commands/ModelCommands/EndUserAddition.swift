import AccessSettings
import Base
import ClientCommands
import CommandLine
import Configuration
import NodeFolder
import OperatingSystem
import Trust

/// The entry of `endUsers` that `meshnode setup` writes at the caller's own node.
package struct EndUserAddition {
    private let invocation: Invocation
    private let checks: any NodeChecks

    private static let secretBytes = 32

    package init(_ invocation: Invocation, checks: any NodeChecks) {
        self.invocation = invocation
        self.checks = checks
    }

    /// Returns the secret of the entry that applies to a key, and adds one if there is none.
    ///
    /// - Parameter names: those that stand for the key, the most specific first. A new entry gets the last, and so outlasts the key.
    package func allow(_ names: [String], in folder: JoinFolder) throws(CommandFailure) -> String {
        var invocation = invocation
        invocation.values[AddOptions.config.name] = folder.configurationFile
        var change = try NodeFileChange(invocation, checks: checks)
        let entries = change.configuration.endUsers
        if let entry = names.compactMap({ name in entries.first { $0.key == name } }).first {
            return try orFail { try SecretSource(file: entry.secretFile, environment: nil).read() }
        }
        let name = names.last ?? ""
        let file = "end-users-\(percentEncoded(name)).secret"
        let secret = Digest.hex(Random.bytes(Self.secretBytes))
        change.stage(Array("\(secret)\n".utf8), at: "\(folder.path)/\(file)", isSecret: true)
        try change.put([Setting("key", .text(name)), Setting("secretFile", .text(file))], inList: "endUsers")
        _ = try change.commit()
        return secret
    }
}
