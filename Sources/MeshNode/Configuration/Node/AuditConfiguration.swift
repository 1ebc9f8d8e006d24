/// Where the audit log goes beside its own file.
struct AuditConfiguration: Equatable, Sendable {
    /// A syslog server, by TLS.
    struct Syslog: Equatable, Sendable {
        var host: String
        var port = 6514
        /// PEM file of the authorities that its certificate is checked by; nil: the system's.
        var caFile: String?
    }

    /// nil: where systemd started the node.
    var journald: Bool?
    /// The journal's socket of the native protocol.
    var journaldSocket = "/run/systemd/journal/socket"
    var syslog: Syslog?

    /// systemd says by JOURNAL_STREAM that what is written goes to the journal (systemd.exec).
    var usesJournal: Bool { journald ?? (Environment.value("JOURNAL_STREAM") != nil) }
}

extension AuditConfiguration: ConfigurationSection {
    static var initial: Self { Self() }
    static let comment = "Where the audit log goes beside its own file."

    mutating func visit(_ table: SettingsTable) {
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
    static var initial: Self { Self(host: "") }

    mutating func visit(_ table: SettingsTable) {
        table.text("host", &host) {
            $0.string(length: 1...255, allowed: "a host name or IP address") {
                Names.isVisible($0) && !$0.utf8.contains(UInt8(ascii: "/"))
            }
        }
        table.integer("port", &port, in: 1...65535)
        table.file("caFile", &caFile)
    }
}
