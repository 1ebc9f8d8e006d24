import APITypes
import Base
import Configuration

/// What a client is configured to use: a node, a model, and the model's capabilities.
package struct ClientTarget: Sendable {
    /// The node's address, without a path.
    var node: String
    package var model: String
    /// The context length in tokens, or nil if no site reports it.
    package var contextTokens: Int?
    package var capabilities: [String]
    /// Looks up a variable in the user's environment.
    var variable: @Sendable (String) -> String?
    var home: String
    /// The path of the file with the clients' API key.
    package var keyFile: String
    /// The API key, for clients that store it in their own files. Nil if the configuration is only displayed.
    package var key: String?
    /// A file with the roots by which the node is trusted; nil if the system's suffice.
    package var rootsFile: String?
    /// For a machine elsewhere: the root that it lacks.
    var root: OfferedRoot?
    /// Header fields for every request, such as a data label.
    var headers: [(name: String, value: String)] = []
    /// False if the settings are for a user's machine elsewhere: no file is read then, and there is no key file.
    var isOnThisMachine = true
    /// Nil unless `setup` has found one.
    package var installedCodex: InstalledCodex?
    package var openWebUI = OpenWebUI()

    package init(
        node: String, model: String, contextTokens: Int?, capabilities: [String],
        variable: @escaping @Sendable (String) -> String?, home: String, keyFile: String
    ) {
        self.node = node
        self.model = model
        self.contextTokens = contextTokens
        self.capabilities = capabilities
        self.variable = variable
        self.home = home
        self.keyFile = keyFile
    }

    func existingSettings(_ path: String) -> ExistingSettings { ExistingSettings(path, isRead: isOnThisMachine) }

    var headerSettings: SettingValue { .object(headers.map { Setting($0, .text($1)) }) }

    /// A setting that is needed only if there are header fields.
    func ifHeaders(_ key: String, _ value: SettingValue) -> [Setting] { headers.isEmpty ? [] : [Setting(key, value)] }

    var api: String { "\(node)/v1" }
    /// The context length to configure if no site reports one.
    static let assumedContextTokens = 32_768
    package var context: Int { contextTokens ?? Self.assumedContextTokens }
    /// Maximum output tokens that a client may request. The rest of the context is left for its input.
    var maxOutputTokens: Int { min(32_000, context / 4) }
    var onlyEmbeds: Bool { capabilities.contains("embeddings") && !capabilities.contains("chat") }
    var acceptsImages: Bool { capabilities.contains("images") }

    /// The user's folder for configurations (XDG Base Directory Specification).
    var configHome: String {
        variable("XDG_CONFIG_HOME").flatMap { $0.hasPrefix("/") ? $0 : nil } ?? "\(home)/.config"
    }

    /// If both files exist, the client uses the `.jsonc` one.
    var opencodeFile: String {
        let file = "\(configHome)/opencode/opencode.json"
        return isOnThisMachine && FileText.exists("\(file)c") ? "\(file)c" : file
    }
}

/// A client's configuration file and the settings that it needs.
package struct ClientFile: Equatable, Sendable {
    package enum Format: Equatable, Sendable {
        case json, toml, yaml
        /// A YAML list in which one item describes the model.
        case yamlItem
        case variables
        /// A file that has this text, and no settings.
        case text(String)
    }

    package var path: String
    package var format: Format
    package var settings: [Setting]
    /// Whether the file contains the key, so that only its owner may read it.
    package var containsKey = false
    /// What the user should know of a change to it.
    package var note: String?

    package init(
        _ path: String, _ format: Format, _ settings: KeyValuePairs<String, SettingValue>, containsKey: Bool = false
    ) {
        self.path = path
        self.format = format
        self.settings = settings.map { Setting($0, $1) }
        self.containsKey = containsKey
    }

    /// The file with more settings, in the object of a key or else at the top.
    func adding(_ more: [Setting], to key: String? = nil) -> ClientFile {
        var file = self
        guard let index = settings.firstIndex(where: { $0.key == key }), case .object(let members) = settings[index].value
        else {
            file.settings += more
            return file
        }
        file.settings[index].value = .object(members + more)
        return file
    }

    /// Returns the file's text with the settings merged in, in UTF-8.
    package func merged(into bytes: [UInt8]) throws(SettingsError) -> [UInt8] {
        let text: [UInt8]
        do { text = try TextDecoder().decode(bytes, isLast: true) } catch { throw SettingsError(error) }
        return switch format {
        case .json: try JSONSettings.merge(settings, into: text)
        case .toml: try TOMLSettings.merge(settings, into: text)
        case .yaml: try YAMLSettings.merge(settings, into: text)
        case .yamlItem: try YAMLSettings.mergeItem(settings, into: text)
        case .variables: VariableSettings.merge(settings, into: text)
        case .text(let content): Array(content.utf8)
        }
    }

    /// The settings, rendered as a standalone file.
    package var standaloneText: String { (try? merged(into: [])).map { String(decoding: $0, as: UTF8.self) } ?? "" }
}

/// A program or library through which people use models.
package struct Client: Sendable {
    /// The API that it speaks.
    package enum API: Sendable { case chat, responses, messages }

    /// The name on the command line.
    package var name: String
    package var api: API
    /// Whether it can also be set up for a model that only makes embeddings.
    var takesEmbedders = false
    /// Whether the client requires tool calling.
    package var needsTools = false
    /// Minimum context length that leaves room beside the client's own instructions, in tokens.
    package var minContextTokens = 4096
    /// What the user must change for the client's files to take effect.
    package var overrides: @Sendable (ClientTarget) -> [String] = { _ in [] }
    /// The variables from which it takes its trusted roots.
    package var rootVariables = ["SSL_CERT_FILE"]
    package var files: @Sendable (ClientTarget) -> [ClientFile] = { _ in [] }
    /// For libraries: the code that uses the model.
    package var code: (@Sendable (ClientTarget) -> String)?
    /// Whether the client reads the key from the environment.
    package var readsVariable = true
    /// The variable that gives it the key where there is no key file.
    var keyVariable = ClientKey.variable
    /// The command that starts it.
    package var start: @Sendable (ClientTarget) -> String = { _ in "" }

    /// Whether it is set up to make embeddings, and not to chat.
    package func embeds(with target: ClientTarget) -> Bool { takesEmbedders && target.onlyEmbeds }

    package static func named(_ name: String) -> Client? { all.first { $0.name == name } }
}

/// The configuration that each client reads, according to its source code. `scripts/check-clients` tests it with the real clients.
extension Client {
    package static let all = [claudeCode, codex, crush, opencode, aider, llm, openWebUI, langChain, openAI, anthropic]

    private static let keyVariable = ClientKey.variable

    static let claudeCode = Client(
        name: "claude-code", api: .messages, needsTools: true, minContextTokens: 65_536,
        overrides: Overrides.claudeCode, rootVariables: [],
        files: { target in
            let folder = target.variable("CLAUDE_CONFIG_DIR") ?? "\(target.home)/.claude"
            let existing = target.existingSettings("\(folder)/settings.json")
            // The file's variables replace the shell's.
            let emptied = Overrides.claudeVariables.filter {
                (existing.json("env", $0)?.scalarText ?? target.variable($0))?.isEmpty == false
            }
            let roots = target.rootsFile.map { [Setting("NODE_EXTRA_CA_CERTS", .text($0))] } ?? []
            let headers = target.ifHeaders(
                "ANTHROPIC_CUSTOM_HEADERS", .text(target.headers.map { "\($0): \($1)" }.joined(separator: "\n")))
            var file =
                ClientFile(
                    existing.path, .json,
                    [
                        "model": .text(target.model),
                        // Use a command instead of the key, because this file is often shared.
                        "apiKeyHelper": .text(". \(shellQuoted(target.keyFile)); echo \"$\(keyVariable)\""),
                        "env": [
                            "ANTHROPIC_BASE_URL": .text(target.node),
                            // The client also requests these models, for titles and subagents.
                            "ANTHROPIC_DEFAULT_HAIKU_MODEL": .text(target.model),
                            "ANTHROPIC_DEFAULT_SONNET_MODEL": .text(target.model),
                            "ANTHROPIC_DEFAULT_OPUS_MODEL": .text(target.model),
                            "CLAUDE_CODE_MAX_CONTEXT_TOKENS": .text("\(target.context)"),
                            "CLAUDE_CODE_MAX_OUTPUT_TOKENS": .text("\(target.maxOutputTokens)"),
                            "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1",
                        ],
                    ]
                ).adding(emptied.map { Setting($0, "") } + roots + headers, to: "env")
            if !target.isOnThisMachine { file.settings.removeAll { $0.key == "apiKeyHelper" } }
            if !emptied.isEmpty { file.note = "it turns off what would take precedence: \(emptied.joined(separator: ", "))" }
            return [file]
        },
        readsVariable: false, keyVariable: "ANTHROPIC_AUTH_TOKEN", start: { _ in "claude" })

    package static let codex = Client(
        name: "codex", api: .responses, needsTools: true, minContextTokens: 32_768,
        overrides: Overrides.codex, files: { $0.codexFiles },
        start: { _ in "codex" })

    private static let crush = Client(
        name: "crush", api: .chat, needsTools: true, minContextTokens: 32_768,
        overrides: Overrides.crush,
        files: { target in
            let folder = target.variable("CRUSH_GLOBAL_CONFIG") ?? "\(target.configHome)/crush"
            let selected: SettingValue = ["model": .text(target.model), "provider": "meshnode"]
            let dataHome =
                target.variable("XDG_DATA_HOME").flatMap { $0.hasPrefix("/") ? $0 : nil } ?? "\(target.home)/.local/share"
            // The client keeps the models that its user has picked here, and prefers them.
            let picked = ClientFile(
                "\(target.variable("CRUSH_GLOBAL_DATA") ?? "\(dataHome)/crush")/crush.json", .json,
                ["models": ["large": selected, "small": selected]])
            return [
                ClientFile(
                    "\(folder)/crush.json", .json,
                    [
                        "providers": [
                            "meshnode": [
                                "name": "MeshNode", "type": "openai-compat", "base_url": .text(target.api),
                                "api_key": .text("$\(keyVariable)"),
                                "models": .items([
                                    [
                                        Setting("id", .text(target.model)), Setting("name", .text(target.model)),
                                        Setting("context_window", .integer(target.context)),
                                        Setting("default_max_tokens", .integer(target.maxOutputTokens)),
                                        Setting("supports_attachments", .boolean(target.acceptsImages)),
                                    ]
                                ]),
                            ]
                        ],
                        "models": ["large": selected, "small": selected],
                    ])
            ] + (FileText.exists(picked.path) ? [picked] : [])
        },
        start: { _ in "crush" })

    static let opencode = Client(
        name: "opencode", api: .chat, needsTools: true, minContextTokens: 32_768,
        overrides: Overrides.opencode, rootVariables: ["NODE_EXTRA_CA_CERTS"],
        files: { target in
            let name = "meshnode/\(target.model)"
            return [
                ClientFile(
                    target.opencodeFile, .json,
                    [
                        "provider": [
                            "meshnode": [
                                "npm": "@ai-sdk/openai-compatible", "name": "MeshNode",
                                "options": .object(
                                    [
                                        Setting("baseURL", .text(target.api)),
                                        Setting("apiKey", .text("{env:\(keyVariable)}")),
                                    ] + target.ifHeaders("headers", target.headerSettings)),
                                "models": [
                                    target.model: [
                                        "name": .text(target.model), "tool_call": .boolean(true),
                                        "attachment": .boolean(target.acceptsImages),
                                        "modalities": [
                                            "input": .texts(["text"] + (target.acceptsImages ? ["image"] : [])),
                                            "output": .texts(["text"]),
                                        ],
                                        "limit": [
                                            "context": .integer(target.context), "output": .integer(target.maxOutputTokens),
                                        ],
                                    ]
                                ],
                            ]
                        ],
                        "model": .text(name), "small_model": .text(name),
                    ])
            ]
        },
        start: { _ in "opencode" })

    static let aider = Client(
        name: "aider", api: .chat, minContextTokens: 8192, overrides: Overrides.aider,
        files: { target in
            // LiteLLM's provider for self-hosted servers. With "openai/" it would send OPENAI_API_KEY to the node.
            let name = "hosted_vllm/\(target.model)"
            let variables = "\(target.configHome)/meshnode/aider.env"
            let existing = target.existingSettings("\(target.home)/.aider.conf.yml")
            let variablesFile = target.isOnThisMachine ? [Setting("env-file", .text(variables))] : []
            // These write commit messages and edits, and default to the main model.
            let helpers = ["weak-model", "editor-model"].filter { existing.line($0) != nil }.map { Setting($0, .text(name)) }
            let headers = ClientFile(
                "\(target.home)/.aider.model.settings.yml", .yamlItem,
                ["name": .text(name), "extra_params": ["extra_headers": target.headerSettings]])
            return (target.headers.isEmpty ? [] : [headers]) + [
                ClientFile(
                    variables, .variables,
                    ["HOSTED_VLLM_API_BASE": .text(target.api), "HOSTED_VLLM_API_KEY": .text("${\(keyVariable)}")]),
                ClientFile(existing.path, .yaml, ["model": .text(name)]).adding(variablesFile + helpers),
                ClientFile(
                    "\(target.home)/.aider.model.metadata.json", .json,
                    [
                        name: [
                            "max_input_tokens": .integer(target.context),
                            "max_output_tokens": .integer(target.maxOutputTokens),
                            "input_cost_per_token": .integer(0), "output_cost_per_token": .integer(0),
                            "litellm_provider": "hosted_vllm", "mode": "chat",
                        ]
                    ]),
            ]
        },
        start: { _ in "aider" })

    private static let llm = Client(
        name: "llm", api: .chat,
        files: { target in
            let folder = target.variable("LLM_USER_PATH") ?? "\(target.configHome)/io.datasette.llm"
            return [
                ClientFile(
                    "\(folder)/extra-openai-models.yaml", .yamlItem,
                    [
                        "model_id": .text("meshnode/\(target.model)"), "model_name": .text(target.model),
                        "api_base": .text(target.api), "api_key_name": "meshnode",
                        "supports_tools": .boolean(target.capabilities.contains("tools")),
                        "supports_schema": .boolean(target.capabilities.contains("structuredOutput")),
                        "vision": .boolean(target.acceptsImages),
                    ]),
                // The client reads keys only from this file. Without one it would send OPENAI_API_KEY.
                ClientFile(
                    "\(folder)/keys.json", .json, ["meshnode": .text(target.key ?? "$\(keyVariable)")], containsKey: true),
            ]
        },
        readsVariable: false, start: { "llm -m \(shellQuoted("meshnode/\($0.model)"))" })

    package static let openWebUI = Client(
        name: "open-webui", api: .chat, overrides: OpenWebUI.overrides, rootVariables: [],
        files: { [OpenWebUI.file($0)] }, readsVariable: false, start: OpenWebUI.start)

    // MARK: Libraries

    private static let langChain = Client(
        name: "langchain", api: .chat, takesEmbedders: true,
        code: { target in
            let type = target.onlyEmbeds ? "OpenAIEmbeddings" : "ChatOpenAI"
            // By default it sends OpenAI's token numbers, and more texts at once than some servers take.
            let options = target.onlyEmbeds ? "\n    check_embedding_ctx_length=False,\n    chunk_size=32," : ""
            return """
                import os

                from langchain_openai import \(type)

                model = \(type)(
                    model=\(Quoting.json(target.model)),
                    base_url=\(Quoting.json(target.api)),
                    api_key=os.environ["\(keyVariable)"],\(options)
                )

                """
        })

    static let openAI = Client(
        name: "openai", api: .chat,
        code: { target in
            let headers = target.headers.isEmpty ? "" : ",\n                default_headers=\(target.headerSettings.inline)"
            let arguments = #"base_url=\#(Quoting.json(target.api)), api_key=os.environ["\#(keyVariable)"]\#(headers)"#
            guard let root = target.root else {
                return """
                    import os

                    from openai import OpenAI

                    model = \(Quoting.json(target.model))
                    client = OpenAI(\(arguments))

                    """
            }
            return #"""
                import os
                import ssl

                from openai import DefaultHttpxClient, OpenAI

                # This certificate can vouch for \#(root.names.joined(separator: ", ")) only.
                trusted = ssl.create_default_context()
                trusted.load_verify_locations(cadata="""\#(root.pem)""")
                model = \#(Quoting.json(target.model))
                client = OpenAI(\#(arguments),
                                http_client=DefaultHttpxClient(verify=trusted))

                """#
        })

    private static let anthropic = Client(
        name: "anthropic", api: .messages,
        code: { target in
            """
            import os

            from anthropic import Anthropic

            model = \(Quoting.json(target.model))
            client = Anthropic(base_url=\(Quoting.json(target.node)), auth_token=os.environ["\(keyVariable)"])

            """
        })
}

extension Client {
    /// Warnings about what will not work, or will behave unexpectedly.
    package func warnings(_ target: ClientTarget) -> [String] {
        guard !embeds(with: target) else { return [] }
        var warnings: [String] = []
        if let context = target.contextTokens {
            if context < minContextTokens {
                warnings.append(
                    "\(target.model) has a context of \(context) tokens, and \(name) needs \(minContextTokens): choose another model"
                )
            }
        } else {
            warnings.append(
                "no site reports the context length of \(target.model): \(name) is configured for \(target.context) tokens")
        }
        if needsTools, !target.capabilities.contains("tools") {
            warnings.append("no site reports that \(target.model) can call tools, and \(name) needs them")
        }
        return warnings
    }
}
