import Glibc
import OperatingSystem

/// Help texts, generated from the command table.
enum HelpText {
    /// What `meshnode --help` shows.
    static var program: String {
        let rows = CommandGroup.all.map { $0.rows.map { (name: $0.label, summary: $0.summary) } }
        let width = (rows.joined().map(\.name.count).max() ?? 0) + 2
        return """
            meshnode: the language models of many sites behind one API

            Usage: meshnode COMMAND [OPTIONS]

            \(groups(rows, width: width))

            meshnode COMMAND --help  shows the details of a command
            meshnode help --all      lists every command
            meshnode --version       shows the version

            \(manualLocation(forExecutable: ChildProcess.executablePath))

            """
    }

    /// Says where the manual is. An installation has it in `PREFIX/share/doc/meshnode`. The program is in `PREFIX/bin`, or for the
    /// wheel in `PREFIX/libexec/meshnode`.
    ///
    /// - Parameter path: absolute, and without symbolic links.
    static func manualLocation(forExecutable path: String) -> String {
        let folders = path.split(separator: "/").dropLast()
        let isInWheel = folders.suffix(2) == ["libexec", "meshnode"]
        let prefix = folders.dropLast(isInWheel ? 2 : 1).map { "/\($0)" }.joined()
        let folder = prefix + "/share/doc/meshnode"
        // Slim container images keep the folder, but only its copyright file.
        guard access(folder + "/README.md", F_OK) == 0 else { return "The manual is the folder docs of MeshNode's source." }
        return "The manual is in \(folder). Start with README.md."
    }

    /// What `meshnode help --all` shows.
    static var allCommands: String {
        let rows = CommandGroup.all.map { $0.commands.map { (name: usage($0), summary: $0.summary) } }
        return """
            Usage: meshnode COMMAND [OPTIONS]

            \(groups(rows, width: maximumColumnWidth))

            Options:
            \(table([OptionSpecification.help, .version].map { ($0.name, $0.summary) }))

            """
    }

    /// What `meshnode COMMAND --help` shows.
    static func command(_ command: CommandSpecification) -> String {
        var text = wrap("meshnode \(command.name.rawValue): \(command.summary)") + "\n\n"
        text += wrap("Usage: meshnode \(usage(command))\(command.options.isEmpty ? "" : " [OPTIONS]")") + "\n"
        if !command.discussion.isEmpty { text += "\n\(wrap(command.discussion))\n" }
        if !command.positionals.isEmpty {
            text += "\nArguments:\n\(table(command.positionals.map { ($0.name, summary($0)) }))\n"
        }
        let subcommands = subcommands(of: command.name.rawValue)
        if !subcommands.isEmpty { text += "\nCommands:\n\(table(subcommands))\n" }
        let options = command.options + [.help]
        return text + "\nOptions:\n\(table(options.map { (form($0), summary($0)) }))\n"
    }

    /// What `meshnode GROUP --help` shows, for commands of two words.
    static func group(_ word: String) -> String {
        "Usage: meshnode \(word) COMMAND [OPTIONS]\n\nCommands:\n\(table(subcommands(of: word)))\n"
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

    static func summary(_ positional: PositionalSpecification) -> String {
        positional.summary + listing(positional.choices)
    }

    static func summary(_ option: OptionSpecification) -> String { meaning(option) + listing(option.choices) }

    private static func listing(_ choices: [String]) -> String {
        choices.isEmpty ? "" : "; values: \(choices.joined(separator: ", "))"
    }

    private static func meaning(_ option: OptionSpecification) -> String {
        if option == .config { return "\(option.summary) (required, unless share has set up a node)" }
        if option.isRequired { return "\(option.summary) (required)" }
        return option.fallback.map { "\(option.summary) (default: \($0))" } ?? option.summary
    }

    private typealias Row = (name: String, summary: String)

    private static func subcommands(of word: String) -> [Row] {
        CommandSpecification.all.filter { $0.name.words.dropLast() == [word] }.map { ($0.name.words[1], $0.summary) }
    }

    /// - Parameter rows: those of each of `CommandGroup.all`.
    private static func groups(_ rows: [[Row]], width: Int) -> String {
        zip(CommandGroup.all, rows).map { "\($0.title):\n\(table($1, width: width))" }.joined(separator: "\n\n")
    }

    private static func table(_ rows: [Row], width: Int? = nil) -> String {
        // A name that is wider than the column gets its summary on the next line.
        let width = width ?? min((rows.map(\.name.count).max() ?? 0) + 2, maximumColumnWidth)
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
