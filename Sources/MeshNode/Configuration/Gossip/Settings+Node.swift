import Gossip

/// `gossip` of a node's configuration: the settings of the protocol, so that what was tried in a simulated mesh can be written down as
/// it is.
extension Settings {
    /// What is no node's to choose: measured of this program.
    private static let measured = ["requestOverheadBytes", "answerOverheadBytes", "acknowledgementBytes"]
    private static let fieldsOfNode = SettingField.all.filter { !measured.contains($0.name) }

    /// Only what differs from the defaults is written.
    static func visitOfNode(_ settings: inout Settings, _ table: SettingsTable) {
        let table = table.comment("How it gossips, where that differs: docs/reference/configuration.md.")
        table.written(if: settings != Settings()).object("gossip") { table in
            for setting in fieldsOfNode {
                table.custom(setting.name, write: setting.write(settings)) { setting.read($0, &settings) }
            }
            guard let fields = table.reading else { return }
            if settings.lowestVersion > settings.highestVersion {
                let given = fields["highestVersion"].isPresent ? fields["highestVersion"] : fields["lowestVersion"]
                given.fail(
                    "lowestVersion is \(settings.lowestVersion), highestVersion \(settings.highestVersion); "
                        + "allowed: at least one version between them")
            }
            if settings.suspicionMaximumMultiplier * settings.suspicionMultiplier * settings.periodSeconds
                >= settings.deadAfterSeconds
            {
                fields["deadAfterSeconds"].fail(
                    "a node would be dead before it is unreachable; allowed: more than suspicionMultiplier x "
                        + "suspicionMaximumMultiplier x periodSeconds")
            }
        }
    }
}
