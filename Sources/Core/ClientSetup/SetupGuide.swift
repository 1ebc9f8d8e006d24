import APITypes
import Base
import Configuration

/// The steps by which a user sets up a client by hand, on a machine without `meshnode`. The settings are those of `Client`.
package struct SetupGuide: Codable, Sendable {
    /// The shell of macOS and Linux, or that of Windows.
    package enum Shell: String, CaseIterable, Sendable { case posix, powershell }

    package struct Step: Codable, Sendable {
        package var text: String
        package var code: String
    }

    /// Stands for the API key, which the node does not know. It needs no quotes in any of the formats.
    package static let keyPlaceholder = "PASTE-YOUR-KEY-HERE"

    package var name: String
    package var title: String
    package var warnings: [String] = []
    package var steps: [Step]

    /// - Parameters:
    ///   - root: the root by which the node is trusted; nil if the system's suffice.
    ///   - headers: header fields that every request must have, by name.
    package static func all(
        node: String, model: String, contextTokens: Int?, capabilities: [String], request: FirstRequest,
        embeddingModel: ListedOffer? = nil, root: OfferedRoot? = nil,
        headers: [(name: String, value: String)] = [], shell: Shell
    ) -> [SetupGuide] {
        var target = ClientTarget(
            node: node, model: model, contextTokens: contextTokens, capabilities: capabilities, variable: { _ in nil },
            home: "~", keyFile: "")
        target.key = keyPlaceholder
        target.root = root
        target.openWebUI.embeddingModel = embeddingModel
        target.headers = headers
        target.isOnThisMachine = false
        var guides = [
            curl(request, target, shell), python(request, target, shell), notebook(request, target), inR(request, target),
        ]
        if request.form == .upload {
            for index in guides.indices {
                guides[index].warnings = ["first save a recording as \(FirstRequest.recording) in the same folder"]
            }
        }
        guard request.isChat else { return guides }
        let agents = [(Client.claudeCode, "Claude Code"), (.codex, "Codex"), (.opencode, "opencode"), (.aider, "aider")]
        return guides + agents.map { agent($0, title: $1, target, shell) } + [openWebUI(target)]
    }

    private static func curl(_ request: FirstRequest, _ target: ClientTarget, _ shell: Shell) -> SetupGuide {
        // On Windows, curl would look for a list of revoked certificates.
        let trust = target.root.map { "--cacert \(shell.file(of: $0))\(shell == .posix ? "" : " --ssl-no-revoke")" }
        let start = [
            "-sS", trust, shell.quoted(target.node + request.path),
            request.form == .sound ? "-o \(FirstRequest.speechFile)" : nil,
        ]
        let key = "-H \"Authorization: Bearer $\(shell == .posix ? "" : "env:")\(ClientKey.variable)\""
        var parts =
            [start.compactMap(\.self).joined(separator: " "), key]
            + target.headers.map { "-H \(shell.quoted("\($0): \($1)"))" }
        let body = shell.quoted(request.body(model: target.model).inline)
        if request.form == .upload {
            parts.append("--form-string \(shell.quoted("model=\(target.model)")) -F 'file=@\(FirstRequest.recording)'")
        } else {
            parts.append(#"-H "Content-Type: application/json" -d \#(shell == .posix ? body : "'@-'")"#)
        }
        // Windows PowerShell drops the quotes inside a program's arguments, so the body goes to its standard input.
        let input = request.form == .upload ? "" : "\(body) |\n  "
        let command =
            shell == .posix
            ? "curl \(parts.joined(separator: " \\\n  "))" : "\(input)curl.exe \(parts.joined(separator: " "))"
        return SetupGuide(
            name: "curl", title: "curl",
            steps: [shell.run(shell.save(target.root) + [shell.export(ClientKey.variable, keyPlaceholder), command])])
    }

    private static func script(_ request: FirstRequest, _ target: ClientTarget) -> String {
        (Client.openAI.code?(target) ?? "") + request.python(node: target.node)
    }

    private static func python(_ request: FirstRequest, _ target: ClientTarget, _ shell: Shell) -> SetupGuide {
        // Debian, Ubuntu and Homebrew allow pip only in a virtual environment.
        let install =
            shell == .posix
            ? "python3 -m venv .venv\n. .venv/bin/activate\npip install openai\n" : "py -m pip install openai\n"
        return SetupGuide(
            name: Client.openAI.name, title: "Python",
            steps: [
                Step(text: "Save as ask.py", code: script(request, target)),
                Step(text: "Unless your Python has OpenAI's package, run", code: install),
                shell.run([shell.export(ClientKey.variable, keyPlaceholder), "\(shell == .posix ? "python3" : "py") ask.py"]
                ),
            ])
    }

    /// The key is asked for, because people share notebooks.
    private static func notebook(_ request: FirstRequest, _ target: ClientTarget) -> SetupGuide {
        let asking = """
            import getpass
            import os

            os.environ["\(ClientKey.variable)"] = getpass.getpass("Your key: ")

            """
        return SetupGuide(
            name: "notebook", title: "Jupyter notebook",
            steps: [
                Step(text: "Run in a cell", code: "%pip install -q openai\n\(asking)"),
                Step(text: "Paste this key when it asks. It is not saved in the notebook", code: keyPlaceholder),
                Step(text: "Run in the next cell", code: script(request, target)),
            ])
    }

    private static func inR(_ request: FirstRequest, _ target: ClientTarget) -> SetupGuide {
        let headers =
            [#"Authorization = paste("Bearer", Sys.getenv("\#(ClientKey.variable)"))"#]
            + target.headers.map { "\(Quoting.json($0)) = \(Quoting.json($1))" }
        let body =
            request.form == .upload
            ? #"body = list(model = \#(Quoting.json(target.model)), file = upload_file("\#(FirstRequest.recording)"))"#
            : #"body = \#(request.body(model: target.model).inR), encode = "json""#
        let arguments =
            [Quoting.json(target.node + request.path), "add_headers(\(headers.joined(separator: ", ")))", body]
            + (target.root == nil ? [] : ["config(cainfo = root)"])
        let root = target.root.map { "root <- tempfile()\nwriteLines(\"\($0.pem)\", root)\n" } ?? ""
        let code = """
            library(httr)

            \(root)answer <- POST(
              \(arguments.joined(separator: ",\n  "))
            )
            if (http_error(answer)) stop(content(answer, "text", encoding = "UTF-8"))
            \(request.shownInR)

            """
        let preparation = """
            if (!requireNamespace("httr")) install.packages("httr", repos = "https://cloud.r-project.org")
            Sys.setenv(\(ClientKey.variable) = "\(keyPlaceholder)")

            """
        return SetupGuide(
            name: "r", title: "R",
            steps: [
                Step(text: "Run in R's console, so that the key is in no script", code: preparation),
                Step(text: "Run in R", code: code),
            ])
    }

    /// A file of variables becomes lines for the shell, because only `meshnode setup` knows a path by which to refer to it.
    private static func agent(_ client: Client, title: String, _ target: ClientTarget, _ shell: Shell) -> SetupGuide {
        let files = client.files(target)
        let edits = files.filter { $0.format != .variables }.flatMap { steps(for: $0, shell) }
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
            steps: edits + [
                shell.run(shell.save(target.root) + exports + [start ?? client.start(target)]), shell.keep(exports),
            ])
    }

    private static func steps(for file: ClientFile, _ shell: Shell) -> [Step] {
        let path = shell.path(file.path)
        let text = file.standaloneText
        // In TOML, a line belongs to the last table above it.
        guard file.format == .toml, let tables = text.firstRange(of: "\n[") else {
            return [Step(text: "Merge into \(path), or create that file", code: text)]
        }
        return [
            Step(
                text: "Put at the very top of \(path), in place of any lines with the same names",
                code: String(text[..<tables.lowerBound]) + "\n"),
            Step(text: "Put at the end of \(path), below all other lines", code: String(text[tables.lowerBound...])),
        ]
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
        let headers = Step(text: "Enter this under Headers", code: target.headerSettings.inline)
        return SetupGuide(
            name: client.name, title: "Open WebUI", warnings: client.warnings(target),
            steps: [trust].compactMap(\.self) + [
                Step(
                    text: "In Admin Panel > Settings > Connections, add an OpenAI connection with this URL", code: target.api
                ),
                Step(
                    text: "Enter this key there, and switch the other connections off: they go around this node",
                    code: keyPlaceholder),
            ] + (target.headers.isEmpty ? variables : [headers]))
    }
}

extension SetupGuide.Shell {
    fileprivate func run(_ lines: [String]) -> SetupGuide.Step {
        SetupGuide.Step(
            text: self == .posix ? "Run in a terminal" : "Run in PowerShell", code: lines.joined(separator: "\n") + "\n")
    }

    fileprivate func keep(_ exports: [String]) -> SetupGuide.Step {
        let place =
            self == .posix
            ? "~/.bashrc or ~/.zshrc, and make that file private with chmod 600" : "the file that notepad $PROFILE opens"
        return SetupGuide.Step(
            text: "A new terminal has forgotten the key. To keep it, add this to \(place)",
            code: exports.joined(separator: "\n") + "\n")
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
        if self == .posix { return shellQuoted(text) }
        // PowerShell also takes typographic single quotes for quotes.
        let quotes = "'\u{2018}\u{2019}\u{201A}\u{201B}".unicodeScalars
        let escaped = text.unicodeScalars.map { quotes.contains($0) ? "\($0)\($0)" : "\($0)" }
        return "'\(escaped.joined())'"
    }

    fileprivate func path(_ path: String) -> String {
        self == .posix ? path : path.replacing("~", with: "%USERPROFILE%", maxReplacements: 1).replacing("/", with: "\\")
    }
}
