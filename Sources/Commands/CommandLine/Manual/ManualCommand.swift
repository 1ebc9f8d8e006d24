import Configuration
import Glibc
import Gossip
import OperatingSystem

/// `meshnode manual`: prints one manual page, or writes all of them to a directory.
package enum ManualCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let name = invocation.positional(CommandSpecification.manualCommand)
        if let directory = invocation.text(.manualDirectory) {
            guard name == nil else {
                throw CommandFailure(
                    exitCode: 2, message: "manual: COMMAND and --directory are both given; allowed: one of them")
            }
            return try write(to: directory)
        }
        guard let name else { return Output.write(ManPage.overview.text) }
        guard let command = CommandSpecification.all.first(where: { $0.name.rawValue == name }) else {
            let suggestion = Suggestions.question(name, among: CommandName.allCases.map(\.rawValue), quote: "")
            throw CommandFailure(exitCode: 2, message: "manual: there is no command \(Quoting.excerpt(name))\(suggestion)")
        }
        Output.write(ManPage.page(command).text)
    }

    private static func write(to directory: String) throws(CommandFailure) {
        for page in ManPage.all {
            let path = "\(directory)/\(page.name).1"
            guard let file = fopen(path, "we") else { throw failure(path) }
            let bytes = Array(page.text.utf8)
            let isWritten = fwrite(bytes, 1, bytes.count, file) == bytes.count
            guard fclose(file) == 0, isWritten else { throw failure(path) }
        }
        Output.write("\(ManPage.all.count) pages are in \(Quoting.cut(directory, scalars: 300))\n")
    }

    private static func failure(_ path: String) -> CommandFailure {
        CommandFailure(
            exitCode: 1, message: "\(Quoting.cut(path, scalars: 300)) cannot be written: \(String(cString: strerror(errno)))"
        )
    }
}

/// A section 1 manual page in man(7) format, generated from the command table.
struct ManPage {
    /// The page name without its section, such as `meshnode-status`.
    let name: String
    let text: String

    private static let program = "meshnode"

    static var all: [ManPage] { [overview] + CommandSpecification.all.map(page) }

    private init(_ name: String, _ summary: String, _ body: String) {
        self.name = name
        text = """
            .\\" Made by: meshnode manual
            .TH \(name.uppercased()) 1 \(Version.date) "meshnode \(Version.text)" "User Commands"
            .SH NAME
            \(Self.escaped(name)) \\- \(Self.escaped(summary))
            \(body)
            """
    }

    // MARK: The program

    static var overview: ManPage {
        var body = """
            .SH SYNOPSIS
            .B meshnode
            .I COMMAND
            .RI [ OPTIONS ]
            .SH DESCRIPTION
            Every site of a federation runs a node; any node accepts an OpenAI request and routes it to the best site.
            .PP
            Each command has a page of its own, such as
            .BR meshnode\\-status (1).
            .B meshnode \\-\\-help
            says where the manual is.
            .SH COMMANDS

            """
        body += CommandSpecification.all.map { tagged(bold(HelpText.usage($0)), $0.summary) }.joined()
        body += ".SH OPTIONS\n"
        body += [OptionSpecification.help, .version].map { tagged(bold($0.name), $0.summary) }.joined()
        body +=
            exitStatus + environment + """
                .SH FILES
                .TP
                .I ~/.config/meshnode/tokens.json
                The login tokens that
                .B meshnode login
                stores. Readable only by its owner.
                .SH SEE ALSO

                """
        body += ".BR meshnode\\-status (1),\n.BR meshnode\\-doctor (1),\n.BR meshnode\\-serve (1)\n"
        return ManPage(program, "one mesh of many sites' inference servers", body)
    }

    private static let exitStatus = """
        .SH EXIT STATUS
        .TP
        .B 0
        Success.
        .TP
        .B 1
        The command failed or found a problem; standard error has the details.
        .TP
        .B 2
        The command line or a file is invalid.

        """

    private static var environment: String {
        let variables = [
            ("MESHNODE_KEY", "your API key, for clients. Commands use it if you give --node and are not logged in"),
            ("MESHNODE_TOKEN", "an API key or a static token that commands use even if you are logged in"),
            ("MESHNODE_CA", "roots for the servers that commands call, in PEM, instead of the system's"),
            ("MESHNODE_FIPS", "required: use a FIPS provider for all cryptography, or fail"),
            ("MESHNODE_PASSPHRASE", "the passphrase of a federation's root key"),
            ("HTTPS_PROXY, NO_PROXY", "proxies for commands; nodes take theirs from the configuration"),
            ("NO_COLOR", "no colours, whatever its value"),
        ]
        return ".SH ENVIRONMENT\n" + variables.map { tagged(bold($0.0), $0.1) }.joined()
    }

    // MARK: A command

    static func page(_ command: CommandSpecification) -> ManPage {
        let options = command.options + [.help]
        var body = ".SH SYNOPSIS\n.B meshnode\n\(escaped(HelpText.usage(command)))\n[\\fIOPTIONS\\fR]\n"
        if !command.discussion.isEmpty {
            let paragraphs = command.discussion.split(separator: "\n").map { escaped(String($0)) }
            body += ".SH DESCRIPTION\n\(paragraphs.joined(separator: "\n.PP\n"))\n"
        }
        if !command.positionals.isEmpty {
            body +=
                ".SH ARGUMENTS\n"
                + command.positionals.map { tagged("\\fI\(escaped($0.name))\\fR", HelpText.summary($0)) }.joined()
        }
        body += ".SH OPTIONS\n" + options.map { tagged(bold(HelpText.form($0)), HelpText.summary($0)) }.joined()
        body += ".SH SEE ALSO\n.BR meshnode (1)\n"
        return ManPage("\(program)-\(command.name.words.joined(separator: "-"))", command.summary, body)
    }

    // MARK: Formatting

    private static func tagged(_ tag: String, _ text: String) -> String { ".TP\n\(tag)\n\(escaped(text))\n" }
    private static func bold(_ text: String) -> String { "\\fB\(escaped(text))\\fR" }

    /// Escapes text for roff, so that it contains no escapes or requests and its hyphens can be searched for and pasted.
    static func escaped(_ text: String) -> String {
        let plain = text.replacing("\\", with: "\\e").replacing("-", with: "\\-").replacing("~", with: "\\(ti")
            .replacing("^", with: "\\(ha").replacing("`", with: "\\(ga").replacing("'", with: "\\(aq")
        return plain.hasPrefix(".") ? "\\&" + plain : plain
    }
}
