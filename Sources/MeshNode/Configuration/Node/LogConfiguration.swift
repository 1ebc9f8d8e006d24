/// What is logged and how.
struct LogConfiguration: Equatable, Sendable {
    enum Level: String, CaseIterable, Sendable {
        case debug, info, warning, error
    }

    enum Format: String, CaseIterable, Sendable {
        case text, json
    }

    /// Of which requests there is a line.
    enum Requests: String, CaseIterable, Sendable {
        case all, failed, none
    }

    /// How a line names who asked.
    enum Users: String, CaseIterable, Sendable {
        case digest, name, none
    }

    var level = Level.info
    var format = Format.text
    var requests = Requests.all
    var users = Users.digest
}

extension LogConfiguration: ConfigurationSection {
    static var initial: Self { Self() }

    mutating func visit(_ table: SettingsTable) {
        table.choice("level", &level)
        table.choice("format", &format)
        table.choice("requests", &requests)
        table.choice("users", &users)
    }
}
