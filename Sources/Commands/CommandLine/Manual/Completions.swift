import Base
import Gossip
import OperatingSystem

/// The shells that completions can be generated for.
enum Shell: String, CaseIterable, Sendable {
    case bash, zsh, fish

    var completions: String {
        switch self {
        case .bash: BashCompletions.text
        case .zsh: ZshCompletions.text
        case .fish: FishCompletions.text
        }
    }
}

/// `meshnode completions SHELL`.
package enum CompletionsCommand {
    package static func run(_ invocation: Invocation) throws(CommandFailure) {
        let shell = invocation.positional(CommandSpecification.shell).flatMap(Shell.init(rawValue:))
        Output.write(shell?.completions ?? "")
    }
}

/// What a shell can offer as completions for a value. Derived from the command table, like help.
enum Completion: Equatable, Sendable {
    case words([String])
    case files
    case directories
    /// Free-form input, with no completions.
    case nothing

    fileprivate init(placeholder: String) {
        switch placeholder {
        case "FILE", "TOPOLOGY", "SCENARIO", "BACKUP": self = .files
        case "DIR": self = .directories
        default: self = .nothing
        }
    }
}

extension OptionSpecification {
    var completion: Completion { choices.isEmpty ? Completion(placeholder: placeholder) : .words(choices) }
}

extension PositionalSpecification {
    var completion: Completion { choices.isEmpty ? Completion(placeholder: name) : .words(choices) }
}

extension CommandSpecification {
    /// The first words of two-word commands, such as `usage` and `federation`.
    package static var groups: [String] { all.map(\.name.words).filter { $0.count > 1 }.map { $0[0] }.uniqued }

    /// The valid first words of a command, each with a summary.
    static var firstWords: [(word: String, summary: String)] {
        all.filter { $0.name.words.count == 1 }.map { (word: $0.name.rawValue, summary: $0.summary) }
            + groups.filter { CommandName(rawValue: $0) == nil }.map { group -> (word: String, summary: String) in
                let subcommands = all.filter { $0.name.words[0] == group }.map { $0.name.words[1] }
                return (group, subcommands.joined(separator: ", "))
            }
    }

    /// The subcommands of a group, each with a summary.
    static func secondWords(_ group: String) -> [(word: String, summary: String)] {
        all.filter { $0.name.words.count > 1 && $0.name.words[0] == group }.map {
            (word: $0.name.words[1], summary: $0.summary)
        }
    }
}

/// Completions for bash, 4.0 or later, without the package bash-completion.
enum BashCompletions {
    static var text: String {
        """
        # bash completions for meshnode \(Version.text), made by: meshnode completions bash
        _meshnode() {
            local word=${COMP_WORDS[COMP_CWORD]} before=${COMP_WORDS[COMP_CWORD - 1]} first=${COMP_WORDS[1]} second=${COMP_WORDS[2]}
            local command=$first options='' words='' kind=''
            # --name=value comes in three words.
            if [[ $word == '=' ]]; then word=''
            elif [[ $before == '=' ]]; then before=${COMP_WORDS[COMP_CWORD - 2]}; fi
            COMPREPLY=()
            if ((COMP_CWORD == 1)); then
                COMPREPLY=($(compgen -W '\(list(CommandSpecification.firstWords) + " --help --version")' -- "$word"))
                return
            fi
            case $first in
        \(CommandSpecification.groups.map(group).joined(separator: "\n"))
            esac
            case $command in
        \(CommandSpecification.all.map(options).joined(separator: "\n"))
            esac
            case "$command $before" in
        \(CommandSpecification.all.flatMap(values).joined(separator: "\n"))
            esac
            if [[ -z $kind && $word == -* ]]; then kind=words words=$options; fi
            if [[ -z $kind ]]; then
                case $command in
        \(CommandSpecification.all.compactMap(arguments).joined(separator: "\n"))
                esac
            fi
            case $kind in
                words) COMPREPLY=($(compgen -W "$words" -- "$word")) ;;
                files) compopt -o filenames 2>/dev/null; mapfile -t COMPREPLY < <(compgen -f -- "$word") ;;
                directories) compopt -o filenames 2>/dev/null; mapfile -t COMPREPLY < <(compgen -d -- "$word") ;;
            esac
        }
        complete -F _meshnode meshnode

        """
    }

    private static func list(_ words: [(word: String, summary: String)]) -> String {
        words.map(\.word).joined(separator: " ")
    }

    private static func group(_ word: String) -> String {
        let subcommands = list(CommandSpecification.secondWords(word))
        // `usage` is a command by itself, too.
        let isCommand = CommandName(rawValue: word) != nil
        return """
                    \(word))
                        if ((COMP_CWORD == 2)) && [[ $word != -* ]]; then
                            COMPREPLY=($(compgen -W '\(subcommands)' -- "$word"))
                            return
                        fi
                        \(isCommand ? "[[ ' \(subcommands) ' == *\" $second \"* ]] && " : "")command="$first $second" ;;
            """
    }

    private static func options(_ command: CommandSpecification) -> String {
        let names = (command.options + [.help]).map(\.name).joined(separator: " ")
        return "        \(shellQuoted(command.name.rawValue))) options='\(names)' ;;"
    }

    private static func values(_ command: CommandSpecification) -> [String] {
        command.options.filter { $0.value != .flag }.map { option in
            let names = ([option.name] + [option.short].compactMap { $0 }).map {
                shellQuoted("\(command.name.rawValue) \($0)")
            }
            return "        \(names.joined(separator: " | "))) \(assignment(option.completion)) ;;"
        }
    }

    private static func arguments(_ command: CommandSpecification) -> String? {
        guard let completion = command.positionals.first?.completion, completion != .nothing else { return nil }
        return "            \(shellQuoted(command.name.rawValue))) \(assignment(completion)) ;;"
    }

    private static func assignment(_ completion: Completion) -> String {
        switch completion {
        case .words(let words): "kind=words words=\(shellQuoted(words.joined(separator: " ")))"
        case .files: "kind=files"
        case .directories: "kind=directories"
        case .nothing: "kind=nothing"
        }
    }
}

/// Completions for zsh, as a function that `compinit` can load or that can be sourced.
enum ZshCompletions {
    static var text: String {
        """
        #compdef meshnode
        # zsh completions for meshnode \(Version.text), made by: meshnode completions zsh
        _meshnode() {
            local -a candidates
            if ((CURRENT == 2)); then
                candidates=(\(described(CommandSpecification.firstWords)))
                _describe -t commands command candidates
                return
            fi
            local name=$words[2]
            case $name in
        \(CommandSpecification.groups.map(group).joined(separator: "\n"))
            esac
            shift words
            ((CURRENT--))
            case $name in
        \(CommandSpecification.all.map(arguments).joined(separator: "\n"))
            esac
        }
        if [[ $funcstack[1] == _meshnode ]]; then _meshnode "$@"; else compdef _meshnode meshnode; fi

        """
    }

    private static func described(_ words: [(word: String, summary: String)]) -> String {
        words.map { shellQuoted("\($0.word):\($0.summary.replacing(":", with: "\\:"))") }.joined(separator: " ")
    }

    private static func group(_ word: String) -> String {
        let subcommands = CommandSpecification.secondWords(word)
        return """
                    \(word))
                        if ((CURRENT == 3)) && [[ $PREFIX != -* ]]; then
                            candidates=(\(described(subcommands)))
                            _describe -t commands command candidates
                            return
                        fi
                        if [[ $words[3] == (\(subcommands.map(\.word).joined(separator: "|"))) ]]; then
                            name="$name $words[3]"
                            shift words
                            ((CURRENT--))
                        fi ;;
            """
    }

    private static func arguments(_ command: CommandSpecification) -> String {
        var specifications = (command.options + [.help]).flatMap(options)
        for (index, positional) in command.positionals.enumerated() {
            let isLast = index == command.positionals.count - 1
            let position = isLast && command.lastRepeats ? "*" : "\(index + 1)\(isLast && command.lastIsOptional ? ":" : "")"
            specifications.append("\(position):\(positional.name):\(action(positional.completion))")
        }
        return
            "        \(shellQuoted(command.name.rawValue))) _arguments \(specifications.map(shellQuoted).joined(separator: " ")) ;;"
    }

    private static func options(_ option: OptionSpecification) -> [String] {
        var summary = option.summary
        for special in ["\\", "[", "]"] { summary = summary.replacing(special, with: "\\" + special) }
        let value = option.value == .flag ? "" : ":\(option.placeholder):\(action(option.completion))"
        return ([option.name] + [option.short].compactMap { $0 }).map { name in
            // A long option's value may also follow `=`.
            let form = option.value == .flag || !name.hasPrefix("--") ? name : "\(name)="
            return "\(option.isList ? "*" : "")\(form)[\(summary)]\(value)"
        }
    }

    private static func action(_ completion: Completion) -> String {
        switch completion {
        case .words(let words): "(\(words.joined(separator: " ")))"
        case .files: "_files"
        case .directories: "_files -/"
        case .nothing: " "
        }
    }
}

/// Completions for fish.
enum FishCompletions {
    static var text: String {
        let all = CommandSpecification.all
        let pairs = all.map(\.name).filter { $0.words.count > 1 }.map { quoted($0.rawValue) }
        var text = """
            # fish completions for meshnode \(Version.text), made by: meshnode completions fish
            function __meshnode_is
                set -l words (commandline -opc)
                set -l name $words[2]
                if set -q words[3]; and contains -- "$words[2] $words[3]" \(pairs.joined(separator: " "))
                    set name "$words[2] $words[3]"
                end
                test "$name" = "$argv[1]"
            end
            function __meshnode_counts
                test (count (commandline -opc)) -eq $argv[1]
            end
            complete -c meshnode -f
            complete -c meshnode -n '__meshnode_counts 1' -l version -d \(quoted(OptionSpecification.version.summary))

            """
        for (word, summary) in CommandSpecification.firstWords {
            text += "complete -c meshnode -n '__meshnode_counts 1' -a \(word) -d \(quoted(summary))\n"
        }
        for group in CommandSpecification.groups {
            for (word, summary) in CommandSpecification.secondWords(group) {
                text +=
                    "complete -c meshnode -n '__meshnode_counts 2; and __meshnode_is \(group)' -a \(word) -d \(quoted(summary))\n"
            }
        }
        return text + all.map(command).joined()
    }

    private static func command(_ command: CommandSpecification) -> String {
        let condition = quoted("__meshnode_is \(quoted(command.name.rawValue))")
        var text = ""
        for option in command.options + [.help] {
            let short = option.short.map { " -s \($0.dropFirst())" } ?? ""
            let value = option.value == .flag ? "" : " -r\(action(option.completion))"
            text +=
                "complete -c meshnode -n \(condition) -l \(option.name.dropFirst(2))\(short)\(value) -d \(quoted(option.summary))\n"
        }
        if let completion = command.positionals.first?.completion, completion != .nothing {
            text += "complete -c meshnode -n \(condition)\(action(completion))\n"
        }
        return text
    }

    private static func action(_ completion: Completion) -> String {
        switch completion {
        case .words(let words): " -f -a \(quoted(words.joined(separator: " ")))"
        case .files: " -F"
        case .directories: " -f -a '(__fish_complete_directories)'"
        case .nothing: " -f"
        }
    }

    /// Quotes text for fish, which recognizes two escapes inside single quotes.
    private static func quoted(_ text: String) -> String {
        "'\(text.replacing("\\", with: "\\\\").replacing("'", with: "\\'"))'"
    }
}
