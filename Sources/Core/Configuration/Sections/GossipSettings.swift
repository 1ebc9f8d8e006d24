import Base
import Gossip

/// The `gossip` section of a node's configuration. It maps directly to the protocol's settings, so that values tried in a simulation can be
/// copied unchanged.
extension Settings {
    /// Only what differs from the defaults is written.
    static func visitNodeSettings(_ settings: inout Settings, _ table: SettingsTable) {
        let table = table.comment("Settings of gossip that differ from the defaults. See \(ManualPage.configuration).")
        table.written(if: settings != Settings()).object("gossip") { table in
            for setting in SettingField.all {
                table.custom(setting.name, write: setting.write(settings)) { setting.read($0, &settings) }
            }
            guard let fields = table.reading else { return }
            let verdictSeconds = settings.suspicionMaximumMultiplier * settings.suspicionMultiplier * settings.periodSeconds
            if verdictSeconds >= settings.deadAfterSeconds {
                fields["deadAfterSeconds"].fail(
                    "a node would be dead before it is unreachable; allowed: more than \(verdictSeconds) seconds, "
                        + "which grows with periodSeconds")
            }
        }
    }

    /// Reads the gossip settings by name. Omitted ones keep their defaults.
    package static func decode(_ cursor: ConfigurationCursor) -> Settings {
        cursor.objectOrDefaults { fields in
            var settings = Settings()
            for setting in SettingField.all { setting.read(fields[setting.name], &settings) }
            return settings
        }
    }
}

/// One gossip setting, as named in files.
package struct SettingField: Sendable {
    package var name: String
    /// Reads the setting, if present, within the range that the protocol enforces.
    package var read: @Sendable (ConfigurationCursor, inout Settings) -> Void
    /// Returns the value if it differs from the default.
    package var write: @Sendable (Settings) -> ConfigurationWriter.Value?

    private static func number(
        _ name: String, _ value: any WritableKeyPath<Settings, Double> & Sendable,
        _ range: any KeyPath<Settings, ClosedRange<Double>> & Sendable
    ) -> SettingField {
        SettingField(
            name: name,
            read: { cursor, settings in
                let unit = name.hasSuffix("Seconds") ? "seconds" : ""
                settings[keyPath: value] = cursor.number(
                    in: settings[keyPath: range], unit: unit, default: settings[keyPath: value])
            },
            write: { settings in
                let current = settings[keyPath: value]
                return current == Settings()[keyPath: value] ? nil : .number(current)
            })
    }

    private static func integer(
        _ name: String, _ value: any WritableKeyPath<Settings, Int> & Sendable,
        _ range: any KeyPath<Settings, ClosedRange<Int>> & Sendable
    ) -> SettingField {
        SettingField(
            name: name,
            read: { cursor, settings in
                settings[keyPath: value] = cursor.integer(in: settings[keyPath: range], default: settings[keyPath: value])
            },
            write: { settings in
                let current = settings[keyPath: value]
                return current == Settings()[keyPath: value] ? nil : .integer(current)
            })
    }

    /// In the order of `Settings`.
    package static let all: [SettingField] = [
        number("periodSeconds", \.periodSeconds, \.$periodSeconds),
        integer("activeViewAbove", \.activeViewAbove, \.$activeViewAbove),
        integer("activePeers", \.activePeers, \.$activePeers),
        number("rotationSeconds", \.rotationSeconds, \.$rotationSeconds),
        number("bytesPerSecond", \.bytesPerSecond, \.$bytesPerSecond),
        number("burstBytes", \.burstBytes, \.$burstBytes),
        integer("peersPerTick", \.peersPerTick, \.$peersPerTick),
        number("requestsPerPeer", \.requestsPerPeer, \.$requestsPerPeer),
        integer("bytesPerOrigin", \.bytesPerOrigin, \.$bytesPerOrigin),
        integer("memoryBytes", \.memoryBytes, \.$memoryBytes),
        number("loadIntervalSeconds", \.loadIntervalSeconds, \.$loadIntervalSeconds),
        number("probeTimeoutSeconds", \.probeTimeoutSeconds, \.$probeTimeoutSeconds),
        number("deadAfterSeconds", \.deadAfterSeconds, \.$deadAfterSeconds),
        number("forgetAfterSeconds", \.forgetAfterSeconds, \.$forgetAfterSeconds),
        integer("deltaBytes", \.deltaBytes, \.$deltaBytes),
        integer("deltaRecords", \.deltaRecords, \.$deltaRecords),
        integer("maximumNodes", \.maximumNodes, \.$maximumNodes),
        integer("maximumTombstones", \.maximumTombstones, \.$maximumTombstones),
    ]
}
