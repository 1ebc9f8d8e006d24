import Base
import Configuration
import OperatingSystem

/// Allows a key to name end users.
package struct EndUserConfiguration: Equatable, Sendable {
    /// The ID of an API key. The name of a static token or a local user stands for it and for all their keys.
    package var key: String
    /// The secret with which Open WebUI signs its header.
    package var secretFile: String

    static func visit(_ entries: inout [EndUserConfiguration], _ table: SettingsTable) {
        let keys = UniqueNames()
        table.comment("Keys that may name end users. See \(ManualPage.clients).")
            .objects("endUsers", &entries, initial: Self(key: "", secretFile: ""), atMost: 64) { entry, table in
                table.text("key", &entry.key) {
                    $0.string(
                        length: 1...128, allowed: "a key's id, or the name of a static token or a user",
                        where: Names.isVisible)
                }
                table.file("secretFile", &entry.secretFile)
                if let fields = table.reading { keys.claim(entry.key, by: fields["key"]) }
            }
    }

    var policy: PolicyText { PolicyText("end users of \(key)") { $0.field("secretFile", .text(secretFile)) } }
}

extension NodeConfiguration {
    package var endUsers: [EndUserConfiguration] { capabilities[AccessSettings.self].endUsers }

    /// Reads the secret of each key that may name end users.
    package func endUserSecrets() throws(CommandFailure) -> [String: [UInt8]] {
        var secrets: [String: [UInt8]] = [:]
        for entry in endUsers {
            secrets[entry.key] = try orFail { Array(try SecretSource(file: entry.secretFile, environment: nil).read().utf8) }
        }
        return secrets
    }
}
