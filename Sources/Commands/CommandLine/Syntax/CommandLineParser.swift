import Base
import Configuration
import Glibc
import OperatingSystem
import Transport

/// Parses the command line against the command table. Secrets are never passed as arguments, because other users could read them.
///
/// Options are `--name VALUE` or `--name=VALUE`, anywhere after the command; `--` ends them.
package struct CommandLineParser: Sendable {
    /// Maximum number of arguments, and maximum length of one, in bytes.
    static let maxArguments = 256
    static let maxArgumentBytes = 8192

    /// Returns the value of an option that was left out, in place of its usual default.
    package typealias Defaults = (OptionSpecification, Invocation) -> String?

    /// - Parameter arguments: without the program's own name.
    package static func parse(_ arguments: [String], defaults: @escaping Defaults = { _, _ in nil }) throws(UsageError)
        -> ParsedCommand
    {
        guard arguments.count <= maxArguments, arguments.allSatisfy({ $0.utf8.count <= maxArgumentBytes }) else {
            throw UsageError(
                description: "at most \(maxArguments) arguments of \(maxArgumentBytes) bytes are allowed")
        }
        guard let first = arguments.first else {
            throw UsageError(description: "a command is missing; allowed: \(names.joined(separator: ", ")), --help")
        }
        switch first {
        case "--help", "-h": return .help(HelpText.program)
        case "--version": return .version
        case "help": return .help(try help(about: Array(arguments.dropFirst())))
        default: break
        }
        if first.hasPrefix("-") {
            throw UsageError(
                description: "found \(Quoting.excerpt(first)); allowed before the command: --help, --version")
        }
        let (specification, rest) = try command(arguments)
        guard let specification else { return .help(HelpText.group(first)) }
        var reader = ArgumentReader(specification, defaults: defaults)
        return try reader.read(rest)
    }

    private static var names: [String] {
        CommandSpecification.all.filter { !$0.isEmulator }.map(\.name.rawValue)
    }

    /// Returns the command that the arguments start with, and the remaining arguments. The command is nil if they ask for help on a command
    /// group.
    private static func command(_ arguments: [String]) throws(UsageError) -> (CommandSpecification?, ArraySlice<String>) {
        // The longest match wins: `usage report` over `usage`.
        let matches = CommandSpecification.all.filter { arguments.starts(with: $0.name.words) }
        if let specification = matches.max(by: { $0.name.words.count < $1.name.words.count }) {
            return (specification, arguments.dropFirst(specification.name.words.count))
        }
        let word = arguments[0]
        let subcommands = CommandSpecification.all.map(\.name.words).filter { $0.count > 1 && $0[0] == word }.map { $0[1] }
        guard subcommands.isEmpty else {
            switch arguments.dropFirst().first {
            case "--help", "-h": return (nil, [])
            case nil: throw UsageError(description: "\(word): a command is missing; allowed: \(list(subcommands))")
            case .some(let other):
                throw UsageError(
                    description: "\(word): unknown command \(Quoting.excerpt(other)); allowed: \(list(subcommands))")
            }
        }
        let longer = CommandSpecification.all.map(\.name).filter { $0.words.last == word }.map(\.rawValue)
        guard longer.isEmpty else {
            let choices = longer.joined(separator: " or ")
            throw UsageError(description: "unknown command \(Quoting.excerpt(word)); did you mean \(choices)?")
        }
        let known = names + Set(CommandSpecification.all.map(\.name.words[0])).subtracting(names).sorted()
        var suggestion = Suggestions.question(word, among: known, quote: "")
        if suggestion.isEmpty { suggestion = "; allowed: \(list(names))" }
        throw UsageError(description: "unknown command \(Quoting.excerpt(word))\(suggestion)")
    }

    private static func help(about words: [String]) throws(UsageError) -> String {
        if words.isEmpty { return HelpText.program }
        if words == ["--all"] { return HelpText.allCommands }
        let (specification, rest) = try command(isGroup(words) ? words + ["--help"] : words)
        if let extra = rest.first {
            throw UsageError(description: "help: found \(Quoting.excerpt(extra)) after the command")
        }
        return specification.map(HelpText.command) ?? HelpText.group(words[0])
    }

    /// Whether the words start commands without being one, as `batch` does.
    private static func isGroup(_ words: [String]) -> Bool {
        CommandName.allCases.contains { $0.words.dropLast() == words[...] } && CommandName(rawValue: words[0]) == nil
    }

    private static func list(_ words: [String]) -> String { words.joined(separator: ", ") }
}

extension CommandLineParser {
    /// Reads the arguments of one command.
    struct ArgumentReader {
        private let specification: CommandSpecification
        private let defaults: Defaults
        private var invocation: Invocation

        init(_ specification: CommandSpecification, defaults: @escaping Defaults) {
            self.defaults = defaults
            self.specification = specification
            invocation = Invocation(command: specification.name)
        }

        mutating func read(_ arguments: ArraySlice<String>) throws(UsageError) -> ParsedCommand {
            // A help option takes precedence over any usage error.
            let options = arguments.prefix { $0 != "--" }
            if options.contains("--help") || options.contains("-h") { return .help(HelpText.command(specification)) }
            var rest = arguments
            var acceptsOptions = true
            while let argument = rest.popFirst() {
                if acceptsOptions && argument == "--" {
                    acceptsOptions = false
                } else if acceptsOptions && argument.hasPrefix("-") && argument != "-" {
                    try readOption(argument, &rest)
                } else {
                    try readPositional(argument)
                }
            }
            try complete()
            return .run(invocation)
        }

        private mutating func readOption(_ argument: String, _ rest: inout ArraySlice<String>) throws(UsageError) {
            let parts = argument.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false).map(String.init)
            guard let option = specification.options.first(where: { $0.name == parts[0] || $0.short == parts[0] }) else {
                throw unknownOption(parts[0])
            }
            guard invocation.values[option.name] == nil && !invocation.flags.contains(option.name) else {
                throw failure("\(option.name) is given twice; allowed: once")
            }
            if option.value == .flag {
                guard parts.count == 1 else {
                    throw failure("\(option.name) takes no value; found \(Quoting.excerpt(parts[1]))")
                }
                invocation.flags.insert(option.name)
                return
            }
            let problem = "\(option.name) needs a value: \(option.name) \(option.placeholder)"
            if parts.count == 2 {
                take(try check(parts[1], for: option), option)
            } else if let value = rest.first, !value.hasPrefix("--") || option.takesOptions {
                rest.removeFirst()
                take(try check(value, for: option), option)
            } else {
                throw failure(rest.first.map { "\(problem); found \(Quoting.excerpt($0))" } ?? problem)
            }
        }

        private mutating func take(_ value: String, _ option: OptionSpecification) {
            if option.isList {
                invocation.lists[option.name, default: []].append(value)
            } else {
                invocation.values[option.name] = value
            }
        }

        private mutating func readPositional(_ argument: String) throws(UsageError) {
            if specification.lastRepeats, let last = specification.positionals.last,
                invocation.positionals.count == specification.positionals.count
            {
                guard !argument.isEmpty else { throw failure("\(last.name) is empty; allowed: \(last.summary)") }
                invocation.more.append(argument)
                return
            }
            guard invocation.positionals.count < specification.positionals.count else {
                let names = specification.positionals.map(\.name)
                let allowed = names.isEmpty ? "options only" : "one \(names.joined(separator: " "))"
                throw failure("found \(Quoting.excerpt(argument)) too many; allowed: \(allowed)")
            }
            let positional = specification.positionals[invocation.positionals.count]
            guard !argument.isEmpty || !positional.choices.isEmpty else {
                throw failure("\(positional.name) is empty; allowed: \(positional.summary)")
            }
            guard positional.choices.isEmpty || positional.choices.contains(argument) else {
                let allowed = positional.choices.joined(separator: ", ")
                throw failure("\(positional.name): found \(Quoting.excerpt(argument)); allowed: \(allowed)")
            }
            invocation.positionals[positional.name] = argument
        }

        /// Fills in defaults and checks that no required argument is missing.
        private mutating func complete() throws(UsageError) {
            let required = specification.positionals.count - (specification.lastIsOptional ? 1 : 0)
            if invocation.positionals.count < required {
                let missing = specification.positionals[invocation.positionals.count]
                throw failure("\(missing.name) is missing: \(HelpText.summary(missing))")
            }
            for option in specification.options where invocation.values[option.name] == nil {
                let value = defaults(option, invocation) ?? option.fallback
                if option.isRequired, value == nil {
                    throw failure("\(option.name) \(option.placeholder) is missing: \(option.summary)")
                }
                invocation.values[option.name] = value
            }
        }

        private func check(_ value: String, for option: OptionSpecification) throws(UsageError) -> String {
            let (isValid, allowed) = option.value.validate(value)
            guard isValid else { throw failure("\(option.name): found \(Quoting.excerpt(value)); allowed: \(allowed)") }
            return value
        }

        private func unknownOption(_ name: String) -> UsageError {
            let names = specification.options.map(\.name) + ["--help"]
            var suggestion = Suggestions.question(name, among: names, quote: "")
            if suggestion.isEmpty { suggestion = "; allowed: \(names.joined(separator: ", "))" }
            return failure("unknown option \(Quoting.excerpt(name))\(suggestion)")
        }

        private func failure(_ message: String) -> UsageError {
            UsageError(description: "\(specification.name.rawValue): \(message)")
        }
    }
}

extension OptionSpecification.Value {
    /// Returns whether `text` is a valid value of this kind, and a description of the allowed values.
    package func validate(_ text: String) -> (isValid: Bool, allowed: String) {
        switch self {
        case .flag:
            return (false, "nothing")
        case .text:
            return (!text.isEmpty, "a text that is not empty")
        case .integer(let range):
            return (Int(text).map(range.contains) ?? false, "an integer from \(range.lowerBound) to \(range.upperBound)")
        case .number(let range):
            let low = ConfigurationCursor.text(of: range.lowerBound)
            return (
                Double(text).map(range.contains) ?? false,
                "a number from \(low) to \(ConfigurationCursor.text(of: range.upperBound))"
            )
        case .nodeAddress:
            let address = WebAddress(text)
            return (address?.isOrigin ?? false, "http://HOST[:PORT] or https://HOST[:PORT]")
        case .address:
            return (AddressBytes.parse(text) != nil, "an IP address")
        case .network:
            return (AddressRange(text) != nil, "an IP address or a block such as 10.0.0.0/8")
        case .group:
            return (Names.isGroup(text), Names.groupForms)
        case .uuid:
            return (Names.isUUID(text), "a UUID such as facd7ccc-c5f4-42aa-916b-a0e270e2c2a9")
        case .label:
            return (Names.isLabel(text), "a name such as site-a (a-z, 0-9, and - inside)")
        case .duration:
            return (Lifetime.seconds(text) != nil, "a time such as 90s, 30m, 24h or 7d")
        case .listenAddress:
            return (ListenAddress(text) != nil, "ADDRESS:PORT, such as 10.1.0.5:8201 or [::]:8201")
        case .hostAndPort:
            return (HostAndPort(text).map { $0.port > 0 } ?? false, "HOST:PORT, such as mesh.example.org:8201")
        case .range:
            return (SeedRange(text) != nil, "two whole numbers such as 1..200, at most \(SeedRange.maxCount) in all")
        case .choice(let names):
            return (names.contains(text), names.joined(separator: ", "))
        }
    }
}

/// A parsed command with its arguments, validated against the command table.
package struct Invocation: Equatable, Sendable {
    package var command: CommandName
    /// Option values by option name, including defaults.
    package var values: [String: String] = [:]
    /// Values of repeatable options, by option name.
    package var lists: [String: [String]] = [:]
    var flags: Set<String> = []
    var positionals: [String: String] = [:]
    /// Additional values of the last positional argument, if it is repeatable.
    package var more: [String] = []

    package func flag(_ option: OptionSpecification) -> Bool { flags.contains(option.name) }

    /// The value of an option; nil where it was not given and has no default.
    package func text(_ option: OptionSpecification) -> String? { values[option.name] }
    /// The values of an option that may be given more than once; nil where it was not given.
    package func list(_ option: OptionSpecification) -> [String]? { lists[option.name] }
    package func integer(_ option: OptionSpecification) -> Int? { text(option).flatMap { Int($0) } }
    package func number(_ option: OptionSpecification) -> Double? { text(option).flatMap { Double($0) } }

    /// The value of a positional argument, or nil if there is none with this name.
    package func positional(_ positional: PositionalSpecification) -> String? { positionals[positional.name] }

    /// The simulated server that the options of `emulate inference` describe.
    package var simulatedServer: SimulatedServerOptions {
        let defaults = SimulatedServerOptions()
        return SimulatedServerOptions(
            timeToFirstTokenSeconds: number(.timeToFirstToken) ?? defaults.timeToFirstTokenSeconds,
            tokensPerSecond: number(.tokensPerSecond) ?? defaults.tokensPerSecond, slots: integer(.slots) ?? defaults.slots,
            startupSeconds: number(.startup) ?? defaults.startupSeconds,
            failureRate: number(.failureRate) ?? defaults.failureRate,
            contextTokens: integer(.contextTokens) ?? defaults.contextTokens)
    }
}

/// What the command line asks for.
package enum ParsedCommand: Equatable, Sendable {
    case run(Invocation)
    /// Print this text on standard output and exit with 0.
    case help(String)
    /// Print the version on standard output and exit with 0.
    case version
}

/// An invalid command line. It is reported as one line on standard error, with exit code 2.
package struct UsageError: Error, Equatable, Sendable, CustomStringConvertible {
    package static let exitCode: Int32 = 2
    package var description: String
}

/// Determines a node's name. The default is the host name, if that is a valid node name.
package enum NodeName {
    package static func of(_ invocation: Invocation) throws(CommandFailure) -> String {
        if let name = invocation.text(.nodeName) { return name }
        guard let label = machine?.lowercased() else { return "n1" }
        guard Names.isLabel(label) else {
            throw CommandFailure(
                exitCode: 2,
                message: "this machine's name, \(Quoting.excerpt(label)), is not a valid node name: give --node NAME")
        }
        return label
    }

    /// This machine's name, without its domain.
    package static var machine: String? { hostName.map { String($0.prefix { $0 != "." }) } }

    /// This machine's name as the kernel has it, with or without a domain.
    package static var hostName: String? {
        var bytes = [CChar](repeating: 0, count: 256)
        guard gethostname(&bytes, 255) == 0 else { return nil }
        return String(decoding: bytes.prefix { $0 != 0 }.map { UInt8(bitPattern: $0) }, as: UTF8.self)
    }
}

extension Invocation {
    /// The command for this program: its bare name if it was invoked that way, otherwise its path.
    package static var program: String {
        let invokedAs = CommandLine.arguments.first ?? ""
        let isRelative = invokedAs.contains("/") && !invokedAs.hasPrefix("/")
        return shellWord(isRelative || invokedAs.isEmpty ? ChildProcess.executablePath : invokedAs)
    }
}
