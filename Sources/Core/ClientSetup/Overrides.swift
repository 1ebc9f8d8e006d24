import Base
import Configuration
import Glibc
import Trust

/// Reads single values of a client's configuration file. A file that is missing or invalid has none.
struct ExistingSettings {
    let path: String
    private let text: [UInt8]

    init(_ path: String, isRead: Bool = true) {
        self.path = path
        text = isRead ? (try? Array(PublicFile.readText(path).utf8)) ?? [] : []
    }

    func json(_ keys: String...) -> JSON5Value? {
        keys.reduce(try? JSON5Reader.read(text).root) { value, key in
            guard case .object(let members)? = value?.content else { return nil }
            return members.last { $0.key == key }?.value
        }
    }

    /// A scalar of YAML or TOML that stands on one line.
    ///
    /// - Parameter table: a TOML table; nil for the top level.
    func line(_ key: String, in table: String? = nil) -> String? {
        var current: String?
        for line in String(decoding: text, as: UTF8.self).split(whereSeparator: \.isNewline) {
            let words = line.prefix { $0 != "#" }.filter { !$0.isWhitespace && !"\"'".contains($0) }
            if words.hasPrefix("[") { current = words.filter { !"[]".contains($0) } }
            if current == table, words.hasPrefix("\(key)=") || words.hasPrefix("\(key):") {
                return String(words.dropFirst(key.count + 1))
            }
        }
        return nil
    }

    /// A value in a file of variables.
    func variable(_ name: String) -> String? { VariableSettings.value(of: name, in: text) }

    /// What to do about a setting, unless it is absent or as wanted.
    func override(_ name: String, _ found: String?, wanted: String? = nil) -> String? {
        found.flatMap { $0.isEmpty || $0 == wanted ? nil : "remove \(name) from \(path)" }
    }
}

extension JSON5Value {
    var scalarText: String? {
        switch content {
        case .string(let text): text
        case .null: nil
        default: json
        }
    }

    var keys: [String] { if case .object(let members) = content { members.map(\.key) } else { [] } }
}

extension ClientTarget {
    /// The working directory and those above it up to its repository's root, where clients look for a project's settings.
    fileprivate var projectFolders: [String] {
        var parts = ConfigurationFile.absolute(".").split(separator: "/").filter { $0 != "." }
        var folders: [String] = []
        while !parts.isEmpty, folders.last.map({ FileText.exists("\($0)/.git") }) != true {
            folders.append("/" + parts.joined(separator: "/"))
            parts.removeLast()
        }
        return folders
    }

    fileprivate func projectFiles(_ names: String...) -> [ExistingSettings] {
        projectFolders.flatMap { folder in names.map { ExistingSettings("\(folder)/\($0)") } }
    }

    fileprivate func unset(_ names: String...) -> [String] {
        names.filter { variable($0)?.isEmpty == false }.map { "unset the variable \($0)" }
    }
}

/// Finds what a client prefers to the settings that `setup` has written, and that `setup` should not change. Each result says what to do.
enum Overrides {
    /// Variables that make Claude Code use another service, key or model. An empty value turns each off.
    static let claudeVariables = [
        "ANTHROPIC_API_KEY", "ANTHROPIC_AUTH_TOKEN", "ANTHROPIC_CUSTOM_HEADERS", "ANTHROPIC_MODEL",
        "ANTHROPIC_SMALL_FAST_MODEL",
        "CLAUDE_CODE_SUBAGENT_MODEL", "CLAUDE_CODE_USE_BEDROCK", "CLAUDE_CODE_USE_VERTEX", "CLAUDE_CODE_USE_FOUNDRY",
        "CLAUDE_CODE_USE_MANTLE", "CLAUDE_CODE_USE_ANTHROPIC_AWS",
    ]

    @Sendable
    static func claudeCode(_ target: ClientTarget) -> [String] {
        let files =
            target.projectFiles(".claude/settings.json", ".claude/settings.local.json") + [
                ExistingSettings("/etc/claude-code/managed-settings.json")
            ]
        return files.flatMap { file in
            (claudeVariables + ["ANTHROPIC_BASE_URL"]).compactMap { name in
                file.override(
                    "env.\(name)", file.json("env", name)?.scalarText,
                    wanted: name == "ANTHROPIC_BASE_URL" ? target.node : nil)
            }
        }
    }

    @Sendable
    static func codex(_ target: ClientTarget) -> [String] {
        ([ExistingSettings(target.codexFile)] + target.projectFiles(".codex/config.toml")).flatMap { file in
            let provider = file.line("profile").flatMap { file.line("model_provider", in: "profiles.\($0)") }
            return [
                file.override("the line `profile = …`", provider, wanted: "meshnode"),
                file.override("model_provider", file.line("model_provider"), wanted: "meshnode"),
            ].compactMap(\.self)
        }
    }

    @Sendable
    static func crush(_ target: ClientTarget) -> [String] {
        target.projectFiles("crush.json", ".crush.json", ".crush/crush.json").flatMap { file in
            ["large", "small"].compactMap {
                file.override("models.\($0)", file.json("models", $0, "provider")?.scalarText, wanted: "meshnode")
            }
        }
    }

    @Sendable
    static func opencode(_ target: ClientTarget) -> [String] {
        let named = [target.opencodeFile, target.variable("OPENCODE_CONFIG")].compactMap { $0.map { ExistingSettings($0) } }
        let files =
            named
            + target.projectFiles("opencode.json", "opencode.jsonc", ".opencode/opencode.json", ".opencode/opencode.jsonc")
        return target.unset("OPENCODE_CONFIG_CONTENT")
            + files.flatMap { file in
                let agents = (file.json("agent")?.keys ?? []).map {
                    ("agent.\(Quoting.cut($0)).model", file.json("agent", $0, "model"))
                }
                return (["model", "small_model"].map { ($0, file.json($0)) } + agents).compactMap { name, model in
                    file.override(name, model?.scalarText?.split(separator: "/").first.map(String.init), wanted: "meshnode")
                }
            }
    }

    @Sendable
    static func aider(_ target: ClientTarget) -> [String] {
        target.unset("AIDER_MODEL", "AIDER_WEAK_MODEL", "AIDER_EDITOR_MODEL")
            + target.projectFiles(".aider.conf.yml", ".env").flatMap { file in
                ["model", "weak-model", "editor-model", "AIDER_MODEL", "AIDER_WEAK_MODEL", "AIDER_EDITOR_MODEL"].compactMap {
                    file.override($0, file.line($0), wanted: "hosted_vllm/\(target.model)")
                }
            }
    }
}
