import API
import Configuration

/// The steps by which a user sets up a client by hand, on a machine without `meshnode`. The settings are those of `Client`.
package struct SetupGuide: Sendable {
    /// The shell of macOS and Linux, or that of Windows.
    package enum Shell: String, CaseIterable, Sendable { case posix, powershell }

    package struct Step: Sendable {
        package var text: String
        package var code: String
    }

    /// Stands for the API key, which the node does not know. It needs no quotes in any of the formats.
    package static let keyPlaceholder = "PASTE-YOUR-KEY-HERE"

    package var name: String
    package var title: String
    package var warnings: [String] = []
    package var steps: [Step]

    /// - Parameter root: the root by which the node is trusted; nil if the system's suffice.
    package static func all(
        node: String, model: String, contextTokens: Int?, capabilities: [String], root: OfferedRoot? = nil, shell: Shell
    ) -> [SetupGuide] {
        let target = ClientTarget(
            node: node, model: model, contextTokens: contextTokens, capabilities: capabilities, variable: { _ in nil },
            home: "~", keyFile: "", key: keyPlaceholder, root: root, isOnThisMachine: false)
        let request = FirstRequest(target)
        let guides = [request.map { curl($0, target, shell) }, python(request, target, shell)].compactMap(\.self)
        guard request == .chat else { return guides }
        let agents = [(Client.claudeCode, "Claude Code"), (.codex, "Codex"), (.opencode, "opencode"), (.aider, "aider")]
        return guides + agents.map { agent($0, title: $1, target, shell) } + [openWebUI(target)]
    }

    private static func curl(_ request: FirstRequest, _ target: ClientTarget, _ shell: Shell) -> SetupGuide {
        // On Windows, curl would look for a list of revoked certificates.
        let trust = target.root.map { "--cacert \(shell.file(of: $0)) \(shell == .posix ? "" : "--ssl-no-revoke ")" }
        let options = #"-sS \#(trust ?? "")\#(shell.quoted(target.api + request.path)) -H "Content-Type: application/json""#
        let body = shell.quoted(request.body(model: target.model).inline)
        let command =
            switch shell {
            case .posix: "curl \(options) \\\n  -H \"Authorization: Bearer $\(ClientKey.variable)\" \\\n  -d \(body)"
            // Windows PowerShell drops the quotes inside a program's arguments, so the body goes to its standard input.
            case .powershell:
                "\(body) |\n  curl.exe \(options) -H \"Authorization: Bearer $env:\(ClientKey.variable)\" -d '@-'"
            }
        return SetupGuide(
            name: "curl", title: "curl",
            steps: [shell.run(shell.save(target.root) + [shell.export(ClientKey.variable, keyPlaceholder), command])])
    }

    private static func python(_ request: FirstRequest?, _ target: ClientTarget, _ shell: Shell) -> SetupGuide {
        let python = shell == .posix ? "python3" : "py"
        let code = (Client.openAI.code?(target) ?? "") + (request?.python ?? "")
        return SetupGuide(
            name: Client.openAI.name, title: "Python",
            steps: [
                Step(text: "Save as ask.py. It needs OpenAI's package: \(python) -m pip install openai", code: code),
                shell.run([shell.export(ClientKey.variable, keyPlaceholder), "\(python) ask.py"]),
            ])
    }

    /// A file of variables becomes lines for the shell, because only `meshnode setup` knows a path by which to refer to it.
    private static func agent(_ client: Client, title: String, _ target: ClientTarget, _ shell: Shell) -> SetupGuide {
        let files = client.files(target)
        let edits = files.filter { $0.format != .variables }.map { file in
            Step(text: "Merge into \(shell.path(file.path)), or create that file", code: file.standaloneText)
        }
        let variables = files.filter { $0.format == .variables }.flatMap(\.settings).compactMap { setting -> String? in
            guard case .text(let value) = setting.value else { return nil }
            return shell.export(setting.key, value == "${\(ClientKey.variable)}" ? keyPlaceholder : value)
        }
        let exports = variables.isEmpty ? [shell.export(client.keyVariable, keyPlaceholder)] : variables
        // Claude Code is given its roots in its settings only where their path is known.
        let rootVariable = client.rootVariables.first ?? "NODE_EXTRA_CA_CERTS"
        let start = target.root.map { shell.command(client.start(target), with: rootVariable, shell.file(of: $0)) }
        return SetupGuide(
            name: client.name, title: title, warnings: client.warnings(target),
            steps: edits + [shell.run(shell.save(target.root) + exports + [start ?? client.start(target)])])
    }

    private static func openWebUI(_ target: ClientTarget) -> SetupGuide {
        let client = Client.openWebUI
        let variables = client.files(target).map {
            Step(
                text: "Or, before its first start: save as open-webui.env, for docker run --env-file",
                code: $0.standaloneText)
        }
        let trust = target.root.map {
            Step(text: "Append this certificate to the file of roots that SSL_CERT_FILE names for Open WebUI", code: $0.pem)
        }
        return SetupGuide(
            name: client.name, title: "Open WebUI", warnings: client.warnings(target),
            steps: [trust].compactMap(\.self) + [
                Step(
                    text: "In Admin Panel > Settings > Connections, add an OpenAI connection with this URL", code: target.api
                ),
                Step(text: "Enter this key there", code: keyPlaceholder),
            ] + variables)
    }
}

extension SetupGuide.Shell {
    fileprivate func run(_ lines: [String]) -> SetupGuide.Step {
        SetupGuide.Step(
            text: self == .posix ? "Run in a terminal" : "Run in PowerShell", code: lines.joined(separator: "\n") + "\n")
    }

    /// The quoted path at which `save` puts a root.
    fileprivate func file(of root: OfferedRoot) -> String { "\"$HOME\(self == .posix ? "/" : "\\")\(root.fileName)\"" }

    /// The lines that write a root to the user's home folder.
    fileprivate func save(_ root: OfferedRoot?) -> [String] {
        guard let root else { return [] }
        return [
            self == .posix
                ? "cat > \(file(of: root)) <<'END'\n\(root.pem)END"
                : "@'\n\(root.pem)'@ | Set-Content -Encoding ascii \(file(of: root))"
        ]
    }

    /// A command that has one more variable.
    fileprivate func command(_ command: String, with name: String, _ quotedValue: String) -> String {
        self == .posix ? "\(name)=\(quotedValue) \(command)" : "$env:\(name) = \(quotedValue)\n\(command)"
    }

    fileprivate func export(_ name: String, _ value: String) -> String {
        self == .posix ? "export \(name)=\(quoted(value))" : "$env:\(name) = \(quoted(value))"
    }

    /// Other sites choose their models' names, so a name must not be able to end the quotes.
    fileprivate func quoted(_ text: String) -> String {
        // PowerShell also takes typographic single quotes for quotes.
        let quotes = "'\u{2018}\u{2019}\u{201A}\u{201B}".unicodeScalars
        let escaped = text.unicodeScalars.map { scalar in
            switch self {
            case .posix: scalar == "'" ? #"'\''"# : "\(scalar)"
            case .powershell: quotes.contains(scalar) ? "\(scalar)\(scalar)" : "\(scalar)"
            }
        }
        return "'\(escaped.joined())'"
    }

    fileprivate func path(_ path: String) -> String {
        self == .posix ? path : path.replacing("~", with: "%USERPROFILE%", maxReplacements: 1).replacing("/", with: "\\")
    }
}

/// The request with which a user tries a model.
private enum FirstRequest {
    case chat, completion, embedding

    private static let prompt = "Name the capital of France."

    /// Nil for a model that takes no text, or more than one.
    init?(_ target: ClientTarget) {
        let known: [(String, FirstRequest)] = [("chat", .chat), ("embeddings", .embedding), ("completions", .completion)]
        guard
            let request = target.capabilities.isEmpty ? .chat : known.first(where: { target.capabilities.contains($0.0) })?.1
        else { return nil }
        self = request
    }

    var path: String {
        switch self {
        case .chat: "/chat/completions"
        case .completion: "/completions"
        case .embedding: "/embeddings"
        }
    }

    func body(model: String) -> SettingValue {
        switch self {
        case .chat:
            [
                "model": .text(model),
                "messages": .items([[Setting("role", "user"), Setting("content", .text(Self.prompt))]]),
            ]
        case .completion: ["model": .text(model), "prompt": .text(Self.prompt)]
        case .embedding: ["model": .text(model), "input": .text(Self.prompt)]
        }
    }

    var python: String {
        switch self {
        case .chat:
            """
            messages = [{"role": "user", "content": "\(Self.prompt)"}]
            answer = client.chat.completions.create(model=model, messages=messages)
            print(answer.choices[0].message.content)

            """
        case .completion: "print(client.completions.create(model=model, prompt=\"\(Self.prompt)\").choices[0].text)\n"
        case .embedding: "print(client.embeddings.create(model=model, input=\"\(Self.prompt)\").data[0].embedding)\n"
        }
    }
}
