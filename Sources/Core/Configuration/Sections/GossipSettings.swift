import Base
import Gossip

/// The `gossip` section of a node's configuration. It maps directly to the protocol's settings, so that values tried in a simulation can be
/// copied unchanged.
extension Settings {
    /// Settings that are measured properties of this program, and not configurable.
    private static let measured = ["requestOverheadBytes", "answerOverheadBytes", "acknowledgementBytes"]
    private static let nodeFields = SettingField.all.filter { !measured.contains($0.name) }
    /// Settings that the manual explains and the field reference lists. The others tune the protocol's internals: files may set them, but
    /// nobody can choose a value without a simulation.
    private static let documented: Set = [
        "bytesPerSecond", "burstBytes", "peersPerTick", "requestsPerPeer", "deltaRecords", "deltaBytes", "bytesPerOrigin",
        "memoryBytes", "maximumNodes", "maximumTombstones", "activeViewAbove", "activePeers", "rotationSeconds",
        "periodSeconds", "loadIntervalSeconds", "deadAfterSeconds", "forgetAfterSeconds", "lowestVersion", "highestVersion",
    ]

    /// Only what differs from the defaults is written.
    static func visitNodeSettings(_ settings: inout Settings, _ table: SettingsTable) {
        let table = table.comment("Settings of gossip that differ from the defaults. See \(ManualPage.configuration).")
        table.written(if: settings != Settings()).object("gossip") { table in
            let isListingFields = table.reading?.cursor.decoding.survey != nil
            for setting in nodeFields where !isListingFields || documented.contains(setting.name) {
                table.custom(setting.name, write: setting.write(settings)) { setting.read($0, &settings) }
            }
            guard let fields = table.reading else { return }
            if settings.lowestVersion > settings.highestVersion {
                let field = fields["highestVersion"].isPresent ? fields["highestVersion"] : fields["lowestVersion"]
                field.fail(
                    "lowestVersion is \(settings.lowestVersion), highestVersion \(settings.highestVersion); "
                        + "allowed: at least one version between them")
            }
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

    private static func integer<Integer: FixedWidthInteger & Sendable>(
        _ name: String, _ value: any WritableKeyPath<Settings, Integer> & Sendable,
        _ range: any KeyPath<Settings, ClosedRange<Integer>> & Sendable
    ) -> SettingField {
        SettingField(
            name: name,
            read: { cursor, settings in
                let allowed = settings[keyPath: range]
                settings[keyPath: value] = Integer(
                    cursor.integer(
                        in: Int(allowed.lowerBound)...Int(allowed.upperBound), default: Int(settings[keyPath: value])))
            },
            write: { settings in
                let current = settings[keyPath: value]
                return current == Settings()[keyPath: value] ? nil : .integer(Int(current))
            })
    }

    /// All gossip settings, in the order of `Settings`.
    package static let all: [SettingField] = rounds + budget + announcements + load + failure + limits

    private static let rounds = [
        number("periodSeconds", \.periodSeconds, \.$periodSeconds),
        number("periodJitter", \.periodJitter, \.$periodJitter),
        integer("bucketNodes", \.bucketNodes, \.$bucketNodes),
        number("seedProbability", \.seedProbability, \.$seedProbability),
        integer("seedFanout", \.seedFanout, \.$seedFanout),
        number("downProbability", \.downProbability, \.$downProbability),
        integer("activeViewAbove", \.activeViewAbove, \.$activeViewAbove),
        integer("activePeers", \.activePeers, \.$activePeers),
        number("rotationSeconds", \.rotationSeconds, \.$rotationSeconds),
    ]

    private static let budget = [
        number("bytesPerSecond", \.bytesPerSecond, \.$bytesPerSecond),
        number("burstBytes", \.burstBytes, \.$burstBytes),
        integer("peersPerTick", \.peersPerTick, \.$peersPerTick),
        number("requestsPerPeer", \.requestsPerPeer, \.$requestsPerPeer),
        integer("bytesPerOrigin", \.bytesPerOrigin, \.$bytesPerOrigin),
        integer("memoryBytes", \.memoryBytes, \.$memoryBytes),
        integer("requestOverheadBytes", \.requestOverheadBytes, \.$requestOverheadBytes),
        integer("answerOverheadBytes", \.answerOverheadBytes, \.$answerOverheadBytes),
        integer("acknowledgementBytes", \.acknowledgementBytes, \.$acknowledgementBytes),
        integer("lowestVersion", \.lowestVersion, \.$lowestVersion),
        integer("highestVersion", \.highestVersion, \.$highestVersion),
    ]

    private static let announcements = [
        integer("announceFanout", \.announceFanout, \.$announceFanout),
        integer("widerAbove", \.widerAbove, \.$widerAbove),
        number("announceIntervalSeconds", \.announceIntervalSeconds, \.$announceIntervalSeconds),
        number("fetchPatienceSeconds", \.fetchPatienceSeconds, \.$fetchPatienceSeconds),
        integer("leaveFanout", \.leaveFanout, \.$leaveFanout),
    ]

    private static let load = [
        number("loadIntervalSeconds", \.loadIntervalSeconds, \.$loadIntervalSeconds),
        number("loadChange", \.loadChange, \.$loadChange),
        number("loadMinimumSeconds", \.loadMinimumSeconds, \.$loadMinimumSeconds),
        number("loadAnswerSeconds", \.loadAnswerSeconds, \.$loadAnswerSeconds),
    ]

    private static let failure = [
        number("probeTimeoutSeconds", \.probeTimeoutSeconds, \.$probeTimeoutSeconds),
        number("hasteShare", \.hasteShare, \.$hasteShare),
        number("transferTimeoutSeconds", \.transferTimeoutSeconds, \.$transferTimeoutSeconds),
        integer("indirectProbes", \.indirectProbes, \.$indirectProbes),
        number("suspicionMultiplier", \.suspicionMultiplier, \.$suspicionMultiplier),
        number("suspicionMaximumMultiplier", \.suspicionMaximumMultiplier, \.$suspicionMaximumMultiplier),
        integer("suspicionConfirmations", \.suspicionConfirmations, \.$suspicionConfirmations),
        integer("maximumHealthPenalty", \.maximumHealthPenalty, \.$maximumHealthPenalty),
        number("troubleSeconds", \.troubleSeconds, \.$troubleSeconds),
        integer("troubleClaims", \.troubleClaims, \.$troubleClaims),
        number("refutationSeconds", \.refutationSeconds, \.$refutationSeconds),
        number("evidenceBits", \.evidenceBits, \.$evidenceBits),
        number("lossyEvidenceBits", \.lossyEvidenceBits, \.$lossyEvidenceBits),
        number("suspectTryPeriods", \.suspectTryPeriods, \.$suspectTryPeriods),
        number("ownEvidenceBits", \.ownEvidenceBits, \.$ownEvidenceBits),
        number("mostPatience", \.mostPatience, \.$mostPatience),
        number("patienceSeconds", \.patienceSeconds, \.$patienceSeconds),
        number("lossyShare", \.lossyShare, \.$lossyShare),
        number("triesPerSecond", \.triesPerSecond, \.$triesPerSecond),
        number("falseClaims", \.falseClaims, \.$falseClaims),
        integer("suspectTries", \.suspectTries, \.$suspectTries),
        number("greylistScore", \.greylistScore, \.$greylistScore),
        number("forgivenessSeconds", \.forgivenessSeconds, \.$forgivenessSeconds),
        number("deadAfterSeconds", \.deadAfterSeconds, \.$deadAfterSeconds),
        number("forgetAfterSeconds", \.forgetAfterSeconds, \.$forgetAfterSeconds),
        number("offerKeptSeconds", \.offerKeptSeconds, \.$offerKeptSeconds),
        integer("doubtPeers", \.doubtPeers, \.$doubtPeers),
        number("doubtSeconds", \.doubtSeconds, \.$doubtSeconds),
        number("pauseSeconds", \.pauseSeconds, \.$pauseSeconds),
    ]

    private static let limits = [
        integer("futureLeewaySeconds", \.futureLeewaySeconds, \.$futureLeewaySeconds),
        integer("maximumRecordBytes", \.maximumRecordBytes, \.$maximumRecordBytes),
        integer("deltaBytes", \.deltaBytes, \.$deltaBytes),
        integer("deltaRecords", \.deltaRecords, \.$deltaRecords),
        integer("catchUpRounds", \.catchUpRounds, \.$catchUpRounds),
        integer("maximumNodes", \.maximumNodes, \.$maximumNodes),
        integer("maximumTombstones", \.maximumTombstones, \.$maximumTombstones),
        integer("maximumPendingExchanges", \.maximumPendingExchanges, \.$maximumPendingExchanges),
    ]
}
