import OperatingSystem

/// What is logged and how.
package struct LogConfiguration: Equatable, Sendable {
    package enum Level: String, CaseIterable, Sendable {
        case debug, info, warning, error
    }

    package enum Format: String, CaseIterable, Sendable {
        case text, json
    }

    /// Which requests are logged.
    package enum Requests: String, CaseIterable, Sendable {
        case all, failed, none
    }

    /// How a log line identifies the user.
    package enum Users: String, CaseIterable, Sendable {
        case digest, name, none
    }

    package var level = Level.info
    package var format = Format.text
    package var requests = Requests.all
    package var users = Users.digest
}

extension LogConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }

    package mutating func visit(_ table: SettingsTable) {
        table.choice("level", &level)
        table.choice("format", &format)
        table.choice("requests", &requests)
        table.choice("users", &users)
    }
}

/// Destinations of the audit log in addition to its own file.
package struct AuditConfiguration: Equatable, Sendable {
    /// A syslog server, reached over TLS.
    package struct Syslog: Equatable, Sendable {
        package var host: String
        package var port = 6514
        /// A PEM file of CA roots for verifying the server; nil for the system's.
        package var caFile: String?
    }

    /// Whether to log to journald. If nil, only when systemd started the node.
    var journald: Bool?
    /// The journal's native protocol socket.
    package var journaldSocket = "/run/systemd/journal/socket"
    package var syslog: Syslog?

    /// systemd sets JOURNAL_STREAM when the process's output goes to the journal (systemd.exec).
    package var usesJournal: Bool { journald ?? (Environment.value("JOURNAL_STREAM") != nil) }
}

extension AuditConfiguration: ConfigurationSection {
    package static var initial: Self { Self() }
    package static let comment = "Where the audit log goes beside its own file."

    package mutating func visit(_ table: SettingsTable) {
        table.boolean("journald", &journald)
        table.custom("journaldSocket", write: journaldSocket == Self().journaldSocket ? nil : .text(journaldSocket)) {
            cursor in
            guard cursor.isPresent else { return }
            journaldSocket = cursor.string(length: 1...100, allowed: "the path of a socket") { $0.hasPrefix("/") }
        }
        table.section("syslog", &syslog)
    }
}

extension AuditConfiguration.Syslog: ConfigurationSection {
    package static var initial: Self { Self(host: "") }

    package mutating func visit(_ table: SettingsTable) {
        table.text("host", &host) {
            $0.string(length: 1...255, allowed: "a host name or IP address") {
                Names.isVisible($0) && !$0.utf8.contains(UInt8(ascii: "/"))
            }
        }
        table.integer("port", &port, in: 1...65535)
        table.file("caFile", &caFile)
    }
}
