import Storage

/// Whether responses are kept for the users who ask for it, and how many.
struct ResponseConfiguration: Equatable, Sendable {
    /// Off: what is said here is nowhere on the disk.
    var store = false
    var keptDays = 30
    var countPerUser = 1000
    var bytesPerUser = 67_108_864
    /// Of all users together.
    var keptBytes = 4_294_967_296

    /// nil: nothing is kept.
    var shelf: ResponseShelf.Limits? {
        guard store else { return nil }
        return ResponseShelf.Limits(
            days: keptDays, countPerUser: countPerUser, bytesPerUser: bytesPerUser, bytes: keptBytes)
    }
}

extension ResponseConfiguration {
    static func decode(_ cursor: ConfigurationCursor) -> ResponseConfiguration {
        cursor.objectOrDefaults { fields in
            let own = ResponseConfiguration()
            return ResponseConfiguration(
                store: fields["store"].boolean(default: own.store),
                keptDays: fields["keptDays"].integer(in: 1...3650, default: own.keptDays),
                countPerUser: fields["countPerUser"].integer(in: 1...1_000_000, default: own.countPerUser),
                bytesPerUser: fields["bytesPerUser"].size(in: 65_536...1_099_511_627_776, default: own.bytesPerUser),
                keptBytes: fields["keptBytes"].size(in: 1_048_576...1_099_511_627_776, default: own.keptBytes))
        }
    }

    /// Writes it; nothing where all is as without it.
    func render(_ out: inout ConfigurationWriter) {
        guard self != ResponseConfiguration() else { return }
        out.comment("Responses that users ask to be kept: docs/compatibility.md.")
        out.object("responses") { out in
            out.field("store", .boolean(store))
            out.field("keptDays", .integer(keptDays))
            out.field("countPerUser", .integer(countPerUser))
            out.field("bytesPerUser", .integer(bytesPerUser))
            out.field("keptBytes", .integer(keptBytes))
        }
    }
}
