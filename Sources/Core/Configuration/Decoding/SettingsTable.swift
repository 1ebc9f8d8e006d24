import OperatingSystem
import Selection
import Transport

/// An object of a node's configuration whose settings are each declared once, in `visit`.
package protocol ConfigurationSection: Equatable {
    /// The value before a file is read. It holds the defaults, and placeholders for required settings.
    static var initial: Self { get }
    /// The comment above the section in a written file.
    static var comment: String { get }
    /// Declares each setting in the table, then checks the settings against each other.
    mutating func visit(_ table: SettingsTable)
}

extension ConfigurationSection {
    package static var comment: String { "" }

    /// Reads the section from its own object. If the object is omitted, the defaults apply.
    package static func decode(_ cursor: ConfigurationCursor) -> Self { cursor.objectOrDefaults { decode($0) } }

    /// Reads the section from the fields of an object, which may have other fields too.
    package static func decode(_ fields: ConfigurationFields) -> Self {
        SettingsTable.read(initial, from: fields) { $0.visit($1) }
    }
}

/// The settings of one object, which it either reads from a file or writes to one.
///
/// Each call declares one setting: its key, its property and what is allowed. The property's value before reading is the default. The
/// field reference comes from the same calls, because `FieldSurvey` reads through them. Settings are read and written in the order of
/// the calls. Nil, an empty list and a section that has only defaults are not written.
package struct SettingsTable {
    /// How an omitted object is treated.
    package enum Presence {
        /// Omitting it is an error.
        case required
        /// Its settings are not visited.
        case optional
        /// Its settings have their defaults.
        case defaults
    }

    /// The written settings of one object.
    private final class Output {
        var entries: [(key: String, lines: [String])] = []
        var first: [String] = []
        var last: [String] = []
        var quotesKeys = false

        var lines: [String] {
            let middle = entries.map(\.key).filter { !first.contains($0) && !last.contains($0) }
            return (first + middle + last).flatMap { key in entries.first { $0.key == key }?.lines ?? [] }
        }
    }

    /// The object that is read, for checks that concern several settings; nil while writing.
    package let reading: ConfigurationFields?
    private let output = Output()
    private var comment = ""
    private var isWritten: Bool?

    package static func read<Value>(
        _ initial: Value, from fields: ConfigurationFields, _ visit: (inout Value, SettingsTable) -> Void
    ) -> Value {
        var value = initial
        visit(&value, SettingsTable(reading: fields))
        return value
    }

    /// The lines that `visit` writes, without indentation.
    static func lines(_ visit: (SettingsTable) -> Void) -> [String] {
        let table = SettingsTable(reading: nil)
        visit(table)
        return table.output.lines
    }

    private init(reading: ConfigurationFields?) { self.reading = reading }

    // MARK: Layout of the written file

    /// A table that writes a comment above its setting.
    package func comment(_ text: String) -> SettingsTable {
        var table = self
        table.comment = text
        return table
    }

    /// A table that writes its setting if and only if the condition is true.
    package func written(if condition: Bool) -> SettingsTable {
        var table = self
        table.isWritten = condition
        return table
    }

    /// Writes these keys before and after all others, whatever the order of reading.
    package func order(first: [String] = [], last: [String] = []) {
        output.first += first
        output.last += last
    }

    private func add(_ key: String, byDefault: Bool, _ value: () -> [String]) {
        guard isWritten ?? byDefault else { return }
        var lines = value()
        lines[0] = "\(output.quotesKeys ? Quoting.json(key) : key): \(lines[0])"
        lines[lines.count - 1] += ","
        output.entries.append((key, comment.isEmpty ? lines : ["", "// \(comment)"] + lines))
    }

    private static func indented(_ lines: [String]) -> [String] { lines.map { $0.isEmpty ? "" : "  \($0)" } }

    // MARK: Values

    /// A setting with its own code to write and to read it. Nil is not written.
    package func custom(_ key: String, write value: ConfigurationWriter.Value?, read: (ConfigurationCursor) -> Void) {
        if let reading { return read(reading[key]) }
        guard let value else { return }
        add(key, byDefault: value != .texts([])) { [value.json] }
    }

    /// A required string.
    package func text<Text: SettingText>(_ key: String, _ value: inout Text, _ read: (ConfigurationCursor) -> Text) {
        custom(key, write: .text(value.settingText)) { value = read($0) }
    }

    package func text<Text: SettingText>(_ key: String, _ value: inout Text?, _ read: (ConfigurationCursor) -> Text) {
        custom(key, write: value.map { .text($0.settingText) }) { value = $0.optional(read) }
    }

    package func file(_ key: String, _ value: inout String) { text(key, &value) { $0.file() } }
    package func file(_ key: String, _ value: inout String?) { text(key, &value) { $0.file() } }

    /// An object that is passed through unchanged.
    package func json(_ key: String, _ value: inout String?) {
        custom(key, write: value.map { .json($0) }) { value = $0.optional { $0.jsonObject() } }
    }

    package func boolean(_ key: String, _ value: inout Bool) {
        custom(key, write: .boolean(value)) { value = $0.boolean(default: value) }
    }

    package func boolean(_ key: String, _ value: inout Bool?) {
        custom(key, write: value.map { .boolean($0) }) { value = $0.optional { $0.boolean(default: false) } }
    }

    /// A boolean that is false by default, and written only if it is true.
    package func flag(_ key: String, _ value: inout Bool) { written(if: value).boolean(key, &value) }

    package func integer(_ key: String, _ value: inout Int, in range: ClosedRange<Int>) {
        custom(key, write: .integer(value)) { value = $0.integer(in: range, default: value) }
    }

    package func integer(_ key: String, _ value: inout Int?, in range: ClosedRange<Int>) {
        custom(key, write: value.map { .integer($0) }) { value = $0.optional { $0.integer(in: range) } }
    }

    package func number(_ key: String, _ value: inout Double, in range: ClosedRange<Double>, unit: String = "") {
        custom(key, write: .number(value)) { value = $0.number(in: range, unit: unit, default: value) }
    }

    package func number(_ key: String, _ value: inout Double?, in range: ClosedRange<Double>, unit: String = "") {
        custom(key, write: value.map { .number($0) }) { value = $0.optional { $0.number(in: range, unit: unit) } }
    }

    package func seconds(_ key: String, _ value: inout Double, in range: ClosedRange<Double>) {
        number(key, &value, in: range, unit: "seconds")
    }

    package func seconds(_ key: String, _ value: inout Double?, in range: ClosedRange<Double>) {
        number(key, &value, in: range, unit: "seconds")
    }

    package func choice<Choice: CaseIterable & RawRepresentable<String>>(_ key: String, _ value: inout Choice) {
        custom(key, write: .text(value.rawValue)) { value = $0.enumeration(Choice.self, default: value) }
    }

    /// A list of strings.
    /// - Parameter unique: whether a duplicate item is an error.
    package func list<Text: SettingText>(
        _ key: String, _ value: inout [Text], atLeast: Int = 0, atMost: Int, unique: Bool = false,
        _ read: (ConfigurationCursor) -> Text
    ) {
        custom(key, write: .texts(value.map(\.settingText))) { cursor in
            let names = UniqueNames()
            let items = cursor.list(atLeast: atLeast, atMost: atMost) { item in
                let text = read(item)
                if unique { names.claim(text.settingText, by: item) }
                return text
            }
            if cursor.value != nil { value = items }
        }
    }

    /// A list of strings that distinguishes empty from omitted.
    package func list<Text: SettingText>(
        _ key: String, _ value: inout [Text]?, atLeast: Int = 0, atMost: Int, _ read: (ConfigurationCursor) -> Text
    ) {
        written(if: true).custom(key, write: value.map { .texts($0.map(\.settingText)) }) { cursor in
            value = cursor.optional { $0.list(atLeast: atLeast, atMost: atMost, read) }
        }
    }

    // MARK: Objects

    /// An object whose settings `visit` declares.
    package func object(_ key: String, _ presence: Presence = .defaults, _ visit: (SettingsTable) -> Void) {
        guard let cursor = reading?[key] else {
            return add(key, byDefault: true) { ["{"] + Self.indented(Self.lines(visit)) + ["}"] }
        }
        switch presence {
        case .required: cursor.object { visit(SettingsTable(reading: $0)) }
        case .optional: _ = cursor.optional { $0.object { visit(SettingsTable(reading: $0)) } }
        case .defaults: cursor.objectOrDefaults { visit(SettingsTable(reading: $0)) }
        }
    }

    package func section<Section: ConfigurationSection>(_ key: String, _ value: inout Section) {
        heading(Section.comment).written(if: isWritten ?? (value != Section.initial)).object(key) { value.visit($0) }
    }

    /// - Parameter check: checks the section's fields against settings outside of it.
    package func section<Section: ConfigurationSection>(
        _ key: String, _ value: inout Section?, check: (ConfigurationFields) -> Void = { _ in }
    ) {
        heading(Section.comment).written(if: value != nil).object(key, .optional) { table in
            var section = value ?? Section.initial
            section.visit(table)
            if let fields = table.reading { check(fields) }
            value = section
        }
    }

    private func heading(_ text: String) -> SettingsTable { comment.isEmpty ? comment(text) : self }

    /// A list of objects, each of which is `initial` before it is read.
    package func objects<Item>(
        _ key: String, _ items: inout [Item], initial: Item, atMost: Int, _ visit: (inout Item, SettingsTable) -> Void
    ) {
        if let reading {
            items = reading[key].list(atMost: atMost) { $0.object { Self.read(initial, from: $0, visit) } }
            return
        }
        add(key, byDefault: !items.isEmpty) {
            var lines: [String] = []
            for var item in items { lines += ["{"] + Self.indented(Self.lines { visit(&item, $0) }) + ["},"] }
            return lines.isEmpty ? ["[]"] : ["["] + Self.indented(lines) + ["]"]
        }
    }

    /// The keys of an object with user-defined keys: those of the file while reading, `current` while writing.
    /// - Parameters:
    ///   - noun: what the keys name, in the plural.
    ///   - problem: returns why a key is invalid; nil if it is valid.
    package func keys(_ current: [String], atMost: Int, _ noun: String, problem: (String) -> String?) -> [String] {
        output.quotesKeys = true
        guard let reading else { return current }
        let entries = reading.entries()
        if entries.count > atMost { reading.cursor.fail("found \(entries.count) \(noun); allowed: at most \(atMost)") }
        return entries.prefix(atMost).map { key, value, _ in
            reading.cursor.decoding.survey?.recordOptionalAccess(value.path)
            if let message = problem(key) { value.fail(message) }
            return key
        }
    }
}

/// A value that is written as a string in a configuration file.
package protocol SettingText {
    var settingText: String { get }
}

extension SettingText where Self: CustomStringConvertible {
    package var settingText: String { description }
}

extension SettingText where Self: RawRepresentable<String> {
    package var settingText: String { rawValue }
}

extension String: SettingText {}
extension ListenAddress: SettingText {}
extension HostAndPort: SettingText {}
extension AddressRange: SettingText {}
