/// Help texts, generated from the command table.
enum HelpText {
    /// What `meshnode --help` shows.
    static var program: String {
        let commands = CommandSpecification.all.filter { !$0.isEmulator }
        let emulators = CommandSpecification.all.filter(\.isEmulator)
        return """
            meshnode: every site of a federation runs it; any node answers for all of them

            Usage: meshnode COMMAND [OPTIONS]

            Commands:
            \(table(commands.map { (usage($0), $0.summary) }))

            Emulators, which demo and up start automatically:
            \(table(emulators.map { ($0.name.rawValue, $0.summary) }))

            Options:
            \(table([OptionSpecification.help, .version].map { ($0.name, $0.summary) }))

            meshnode COMMAND --help shows details of a command.

            """
    }

    /// What `meshnode COMMAND --help` shows.
    static func command(_ command: CommandSpecification) -> String {
        var text = wrap("meshnode \(command.name.rawValue): \(command.summary)") + "\n\n"
        text += wrap("Usage: meshnode \(usage(command))\(command.options.isEmpty ? "" : " [OPTIONS]")") + "\n"
        if !command.discussion.isEmpty { text += "\n\(wrap(command.discussion))\n" }
        if !command.positionals.isEmpty {
            text += "\nArguments:\n\(table(command.positionals.map { ($0.name, $0.summary) }))\n"
        }
        let options = command.options + [.help]
        return text + "\nOptions:\n\(table(options.map { (form($0), summary($0)) }))\n"
    }

    /// What `meshnode GROUP --help` shows, for commands of two words.
    static func group(_ word: String) -> String {
        let commands = CommandSpecification.all.filter { $0.name.words.first == word }
        let rows = commands.map { ($0.name.words.dropFirst().joined(separator: " "), $0.summary) }
        return "Usage: meshnode \(word) COMMAND [OPTIONS]\n\nCommands:\n\(table(rows))\n"
    }

    static func usage(_ command: CommandSpecification) -> String {
        let required = command.options.filter(\.isRequired).map(form)
        var names = command.positionals.map(\.name)
        if command.lastIsOptional, let last = names.popLast() { names.append("[\(last)]") }
        if command.lastRepeats, let last = names.popLast() { names.append("\(last)...") }
        return ([command.name.rawValue] + names + required).joined(separator: " ")
    }

    static func form(_ option: OptionSpecification) -> String {
        let names = (option.short.map { "\($0), " } ?? "") + option.name
        return option.placeholder.isEmpty ? names : "\(names) \(option.placeholder)"
    }

    static func summary(_ option: OptionSpecification) -> String {
        if option.isRequired { return "\(option.summary) (required)" }
        return option.fallback.map { "\(option.summary) (default: \($0))" } ?? option.summary
    }

    private static func table(_ rows: [(name: String, summary: String)]) -> String {
        // A name that is wider than the column gets its summary on the next line.
        let width = min((rows.map(\.name.count).max() ?? 0) + 2, maximumColumnWidth)
        return rows.map { row in
            let gap =
                row.name.count + 2 > width
                ? "\n" + "".padded(to: width + 2) : "".padded(to: width - row.name.count)
            return "  \(row.name)\(gap)\(wrap(row.summary, indent: width + 2))"
        }.joined(separator: "\n")
    }

    /// Wraps a text that starts at column `indent`.
    private static func wrap(_ text: String, indent: Int = 0) -> String {
        text.split(separator: "\n", omittingEmptySubsequences: false)
            .flatMap { String($0).wrapped(at: Width.prose - indent) }
            .joined(separator: "\n" + "".padded(to: indent))
    }

    private static let maximumColumnWidth = 30
}
