import APITypes
import Base
import Configuration
import Glibc
import OperatingSystem
import Storage
import Trust

/// What the `codex` on the user's PATH tells a model that it does not know. A catalog would replace that text.
package struct InstalledCodex: Sendable {
    let version: [Int]
    let instructions: String

    /// The first version that is known to read a provider's catalog.
    private static let catalogVersion = [0, 173]
    private static let timeoutSeconds = 30.0
    /// Codex has this tool only on request, and otherwise leaves out the sections about it. It does not do so with a file.
    private static let optionalTool = "update_plan"

    var readsCatalog: Bool { !version.lexicographicallyPrecedes(Self.catalogVersion) }

    /// Codex has no command that prints the text, but records it when a session begins. So this begins one in a folder of its own, with a
    /// provider whose key is missing: it ends before anything is sent.
    ///
    /// - Returns: nil if Codex is not installed, or has recorded nothing.
    package static func find() -> InstalledCodex? {
        var template = Array("\(Environment.value("TMPDIR") ?? "/tmp")/meshnode-codex-XXXXXX".utf8CString)
        guard let folder = mkdtemp(&template).map({ String(cString: $0) }) else { return nil }
        defer { removeTree(folder) }
        let settings = [
            #"model_provider="none""#,
            #"model_providers.none={name="none",base_url="http://none.invalid",env_key="NO_SUCH_KEY"}"#,
            "analytics.enabled=false", "features.plugins=false", "features.shell_snapshot=false",
        ]
        let command =
            ["env", "CODEX_HOME=\(folder)", "codex", "exec", "--skip-git-repo-check", "--cd", folder, "--model", "unknown"]
            + settings.flatMap { ["--config", $0] } + ["."]
        _ = try? ProgramRun.run(command, limits: ProgramRun.Limits(seconds: timeoutSeconds, discardsOutput: true))
        guard let record = firstFile(in: "\(folder)/sessions").flatMap({ try? PublicFile.read($0) }) else { return nil }
        return InstalledCodex(sessionStart: Array(record.prefix { $0 != UInt8(ascii: "\n") }))
    }

    /// Sessions are in folders by year, month and day.
    private static func firstFile(in folder: String) -> String? {
        guard let name = DirectoryNames.all(in: folder).first else { return nil }
        return name.hasSuffix(".jsonl") ? "\(folder)/\(name)" : firstFile(in: "\(folder)/\(name)")
    }

    /// - Parameter sessionStart: the first line of a session's record.
    init?(sessionStart: [UInt8]) {
        let session = (try? WireJSON.parse(sessionStart))?["payload"]
        guard let text = session?["base_instructions"]?["text"]?.text, let version = session?["cli_version"]?.text else {
            return nil
        }
        self.version = version.split(separator: ".").compactMap { Int($0) }
        let heading = "\n## "
        instructions = text.split(separator: heading).filter { !$0.contains(Self.optionalTool) }.joined(separator: heading)
    }
}

extension ClientTarget {
    private static let instructionsName = "meshnode-instructions.md"

    private var codexFolder: String { variable("CODEX_HOME") ?? "\(home)/.codex" }
    var codexFile: String { "\(codexFolder)/config.toml" }

    /// Codex's settings and, if the installed Codex reads a catalog, the instructions that it would otherwise lose.
    var codexFiles: [ClientFile] {
        let existing = existingSettings(codexFile)
        let usesCatalog = installedCodex?.readsCatalog != false
        let installed = usesCatalog ? installedCodex : nil
        var settings = [Setting("model", .text(model)), Setting("model_provider", "meshnode")]
        // This setting would also hold for the other models of the catalog, so it is only for a Codex that may not read that.
        if installed == nil || contextTokens == nil || existing.line("model_context_window") != nil {
            settings.append(Setting("model_context_window", .integer(context)))
        }
        var files: [ClientFile] = []
        if let installed, existing.line("model_instructions_file")?.hasSuffix(Self.instructionsName) ?? true {
            let path = "\(codexFolder)/\(Self.instructionsName)"
            files.append(ClientFile(path, .text(installed.instructions), [:]))
            settings.append(Setting("model_instructions_file", .text(path)))
        }
        let provider =
            [
                Setting("name", "MeshNode"), Setting("base_url", .text(api)), Setting("env_key", .text(ClientKey.variable)),
                Setting("wire_api", "responses"),
            ]
            + (usesCatalog ? [Setting("model_catalog_url", .text(node + CodexCatalog.path))] : [])
            + ifHeaders("http_headers", headerSettings)
        settings.append(Setting("model_providers", ["meshnode": .object(provider)]))
        var configuration = ClientFile(codexFile, .toml, [:]).adding(settings)
        if usesCatalog, installed == nil {
            configuration.note =
                "codex was not found, so it gets the node's short instructions: run this again once it is installed"
        }
        return files + [configuration]
    }
}
