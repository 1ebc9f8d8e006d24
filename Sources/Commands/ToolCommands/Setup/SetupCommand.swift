import APITypes
import Base
import ClientCommands
import ClientSetup
import CommandLine
import Configuration
import Glibc
import OperatingSystem
import Transport
import Trust

/// `meshnode setup CLIENT --model MODEL`: configures a client to use a model of the federation, and verifies that it works.
package enum SetupCommand {
    package static func run(_ invocation: Invocation, allowEndUsers: OpenWebUISetup.AllowEndUsers) throws(CommandFailure) {
        guard let client = invocation.positional(CommandSpecification.client).flatMap(Client.named),
            let givenName = invocation.text(.clientModel)
        else { throw CommandFailure(exitCode: 2, message: "setup: a client and --model are needed") }
        let isOpenWebUI = client.name == Client.openWebUI.name
        guard isOpenWebUI || invocation.text(.embeddingModel) == nil else {
            throw CommandFailure(
                exitCode: 2, message: "--embedding-model is for open-webui: leave it out for \(client.name)")
        }
        guard let home = Environment.value("HOME"), home.hasPrefix("/") else {
            throw CommandFailure(
                exitCode: 1, message: "HOME is not an absolute path: cannot locate the client's configuration")
        }
        let files = try ConnectFiles()
        let local = invocation.text(.node) == nil ? files.running : nil
        let keys = ClientKey(directory: files.directory, isLocal: local != nil)
        let user =
            if let local { try NodeClient(node: local.url, token: local.key) } else { try keys.caller(of: invocation) }
        let model = try user.model(named: givenName)
        let name = client.modelName(given: givenName, id: model.id)
        var target = ClientTarget(
            node: user.node, model: name, contextTokens: model.context_tokens, capabilities: model.capabilities,
            variable: { Environment.value($0) }, home: home, keyFile: keys.path)
        let authority = user.node.hasPrefix("https:") ? BlockingHTTP.rootsFile(for: user.node) : nil
        if authority != nil { target.rootsFile = "\(files.directory)/roots.pem" }
        for warning in client.warnings(target) { Output.note(warning) }
        let isCodex = client.name == Client.codex.name
        let webUI = isOpenWebUI ? try OpenWebUISetup(user: user) : nil
        try webUI?.chooseEmbeddingModel(given: invocation.text(.embeddingModel), beside: model, for: &target)
        if invocation.flag(.show) { return show(client, target) }
        if isCodex { target.installedCodex = InstalledCodex.find() }

        let now = Int64(time(nil))
        let ownKey = try webUI?.ownKey(for: target, now: now)
        let (key, summary) =
            if let ownKey { ownKey } else if let local { (local.key, "that of meshnode connect") } else {
                try keys.findOrCreate(for: user, now: now)
            }
        if let local {
            var shared = files.address ?? local
            guard shared.isSame(as: local) else {
                throw CommandFailure(
                    exitCode: 1, message: "meshnode connect is moving to port \(shared.port): try again in a few seconds")
            }
            try keys.store(key)
            shared.clientFiles = Set(shared.clientFiles + [keys.path] + client.files(with: target, key: key).map(\.path))
                .sorted()
            try files.write(encode(shared), to: files.addressFile)
        }
        Output.write("key: \(summary); kept in \(ownKey == nil ? keys.path : OpenWebUI.path(target))\n")
        target.key = key
        // Test first, so that a working client is not pointed at a model that does not respond.
        let node = try NodeClient(node: user.node, token: key, timeoutSeconds: ToolCallProbe.timeoutSeconds)
        let outcome: ToolCallProbe.Outcome
        do throws(CommandFailure) {
            outcome =
                if client.embeds(with: target) { try node.embedTestText(model: name) } else {
                    try ToolCallProbe(api: client.api, model: name).send(to: node)
                }
        } catch {
            webUI?.revokeIfNew(key, target)
            throw error
        }
        if outcome.didCallTool { target.capabilities.append("tools") }
        if isOpenWebUI, outcome.didRefuseTools { Output.note(OpenWebUISetup.toolsWarning(for: name)) }
        target.openWebUI.secret = webUI?.countUsers(of: node, by: allowEndUsers)
        if let authority, let roots = target.rootsFile { try ClientRoots.write(authority: authority, to: roots) }
        let mergeFailure = try write(client.files(target), redacted: client.files(with: target, key: nil))
        if let code = client.code { Output.write(code(target)) }
        try report(outcome, of: client, target, mergeFailure: mergeFailure)
    }

    /// Says what works and how to start the client. Throws what the user still has to change.
    private static func report(
        _ outcome: ToolCallProbe.Outcome, of client: Client, _ target: ClientTarget, mergeFailure: CommandFailure?
    ) throws(CommandFailure) {
        let name = target.model
        let place = outcome.site.map { " at \(Quoting.cut($0))" } ?? ""
        if client.embeds(with: target) {
            Output.write("\(name)\(place) makes embeddings\n")
        } else if outcome.didCallTool {
            Output.write("\(name)\(place) called a tool when asked to\n")
        } else if client.needsTools {
            throw CommandFailure(
                exitCode: 1,
                message: "\(name)\(place) answers, but called no tool when asked to: \(client.name) needs a model that does")
        } else {
            Output.write("\(name)\(place) answers; it called no tool when asked to\n")
        }
        if let mergeFailure { throw mergeFailure }
        let overrides = client.overrides(target)
        guard overrides.isEmpty else {
            throw CommandFailure(
                exitCode: 1,
                message: "\(client.name) would still use another service; to change that:\n  "
                    + overrides.joined(separator: "\n  "))
        }
        Output.write(client.advice(target))
    }

    /// Prints what would be written, without a key.
    private static func show(_ client: Client, _ target: ClientTarget) {
        for file in client.files(target) {
            Output.note("in \(file.path):")
            Output.write(file.standaloneText)
        }
        if let code = client.code { Output.write(code(target)) }
    }

    /// Merges the settings into the client's files. For a file that cannot be parsed, prints the settings instead.
    ///
    /// - Returns: the failure to exit with if the user must edit a file by hand.
    private static func write(_ files: [ClientFile], redacted: [ClientFile]) throws(CommandFailure) -> CommandFailure? {
        var mergeFailure: CommandFailure?
        for (file, redactedFile) in zip(files, redacted) {
            do throws(TrustError) {
                let text = try FileText(reading: file.path)
                let merged: [UInt8]
                do throws(SettingsError) { merged = try file.merged(into: text.bytes) } catch {
                    Output.note("\(text.path) was not changed: \(error.message); put this into it:")
                    Output.write(redactedFile.standaloneText)
                    mergeFailure = CommandFailure(
                        exitCode: 1, message: "\(text.path) still has to be changed, as shown above")
                    continue
                }
                guard merged != text.bytes else {
                    Output.write("\(text.path) is already up to date\n")
                    continue
                }
                try text.replace(with: merged, isSecret: file.containsKey)
                Output.write("wrote \(text.path)\(text.bytes.isEmpty ? "" : "; backup: \(text.backup)")\n")
                if let note = file.note { Output.note(note) }
            } catch { throw CommandFailure(exitCode: 1, message: error.message) }
        }
        return mergeFailure
    }
}

extension NodeClient {
    func model(named name: String) throws(CommandFailure) -> ModelsResponse.Model {
        try decode(ModelsResponse.Model.self, get("/v1/models/\(percentEncoded(name))"))
    }

    fileprivate func embedTestText(model: String) throws(CommandFailure) -> ToolCallProbe.Outcome {
        _ = try post("/v1/embeddings", ["model": model, "input": "Hello."])
        return ToolCallProbe.Outcome(didCallTool: false, didRefuseTools: false, site: nil)
    }
}

extension Client {
    /// The name to configure. Two clients look their model up in the node's list, which has no aliases. Codex also works with a name that is
    /// not listed, so it keeps `NAME@SITE`.
    fileprivate func modelName(given: String, id: String) -> String {
        let needsID = name == Self.openWebUI.name || name == Self.codex.name && !given.contains("@")
        guard needsID, given != id, Names.isModel(id) else { return given }
        Output.note("\(name) knows models by their ids, so it gets \(id) in place of \(given)")
        return id
    }

    /// The client's files with the given key. Pass nil to get them for display.
    fileprivate func files(with target: ClientTarget, key: String?) -> [ClientFile] {
        var target = target
        target.key = key
        if key == nil { target.openWebUI.secret = nil }
        return files(target)
    }

    fileprivate func advice(_ target: ClientTarget) -> String {
        let roots = rootVariables.compactMap { name in target.rootsFile.map { "\(name)=\(shellQuoted($0)) " } }.joined()
        guard code == nil else {
            return
                "run it in a shell that has read the key: . \(shellQuoted(target.keyFile))\(roots.isEmpty ? "" : "; \(roots)python …")\n"
        }
        let start = roots + start(target)
        return readsVariable
            ? "start it in a shell that has read the key (put the first half into ~/.profile): . \(shellQuoted(target.keyFile)); \(start)\n"
            : "start it: \(start)\n"
    }
}

/// A test request that a model can answer only by calling a tool, sent the way a client would send it.
struct ToolCallProbe {
    struct Outcome {
        let didCallTool: Bool
        let didRefuseTools: Bool
        /// Where the model ran.
        let site: String?
    }

    let api: Client.API
    let model: String
    var offersTool = true

    /// The response timeout. A stopped model has to start first.
    static let timeoutSeconds = 180.0
    /// The output token limit, with room for a model that reasons before it calls the tool.
    private static let maxOutputTokens = 2048
    /// The limit for a model that has refused the tool, and only has to show that it answers. The Responses API allows no less.
    private static let maxOutputTokensWithoutTool = 16
    private static let question = "What is the weather in Paris? Ask the tool."
    private static let name = "get_weather"
    private static let toolDescription = "Tells the weather in a city."

    private var path: String {
        switch api {
        case .chat: "/v1/chat/completions"
        case .responses: "/v1/responses"
        case .messages: "/v1/messages"
        }
    }

    private var body: SettingValue {
        let parameters: SettingValue = [
            "type": "object", "properties": ["city": ["type": "string"]],
        ]
        let messages = SettingValue.items([[Setting("role", "user"), Setting("content", .text(Self.question))]])
        let limit = SettingValue.integer(offersTool ? Self.maxOutputTokens : Self.maxOutputTokensWithoutTool)
        let function = [Setting("name", .text(Self.name)), Setting("description", .text(Self.toolDescription))]
        switch api {
        case .chat:
            let tool = [
                Setting("type", "function"), Setting("function", .object(function + [Setting("parameters", parameters)])),
            ]
            return ["model": .text(model), "messages": messages, "max_tokens": limit, "tools": .items([tool])]
        case .responses:
            let tool = [Setting("type", "function")] + function + [Setting("parameters", parameters)]
            return [
                "model": .text(model), "input": messages, "max_output_tokens": limit, "tools": .items([tool]),
                "store": .boolean(false),
            ]
        case .messages:
            let tool = function + [Setting("input_schema", parameters)]
            return ["model": .text(model), "messages": messages, "max_tokens": limit, "tools": .items([tool])]
        }
    }

    /// The response fields that show whether a tool was called, in each of the three APIs.
    private struct Response: Decodable {
        struct Part: Decodable { var type: String }
        struct Choice: Decodable {
            struct Message: Decodable {
                // The name in the JSON response.
                // swift-format-ignore: AlwaysUseLowerCamelCase
                var tool_calls: [Part]?
            }
            var message: Message
        }
        var choices: [Choice]?
        var output: [Part]?
        var content: [Part]?

        var callsTool: Bool {
            choices?.contains { $0.message.tool_calls?.isEmpty == false } ?? false
                || (output ?? content ?? []).contains { $0.type == "function_call" || $0.type == "tool_use" }
        }
    }

    /// Sends the request to a node.
    ///
    /// - Throws: if the node rejects the request.
    func send(to node: NodeClient) throws(CommandFailure) -> Outcome {
        var request = node.request("POST", path)
        request.fields.append((name: "Content-Type", value: "application/json"))
        if api == .messages { request.fields.append((name: "anthropic-version", value: "2023-06-01")) }
        var body = body
        if !offersTool, case .object(let members) = body { body = .object(members.filter { $0.key != "tools" }) }
        request.body = Array(body.inline.utf8)
        let response = try node.send(request)
        // A model without tool support is still useful to some clients.
        if response.status == 400, offersTool {
            return try ToolCallProbe(api: api, model: model, offersTool: false).send(to: node)
        }
        guard (200..<300).contains(response.status) else {
            throw CommandFailure(exitCode: 1, message: node.explain(response))
        }
        return Outcome(
            didCallTool: try decode(Response.self, response.body).callsTool, didRefuseTools: !offersTool,
            site: response.fields.first { $0.name == "x-mesh-site" }?.value
        )
    }
}

extension ClientKey {
    /// A key is replaced when fewer than this many seconds remain.
    static let renewalSeconds: Int64 = 86_400
    static let givenSummary = "the one that you gave"

    /// Who sets a client up. A key in `MESHNODE_KEY` goes before a login and the operator's token.
    ///
    /// Many shells have that variable from an earlier `setup`. So the caller's own stored key, which may need renewal, does not count as given,
    /// and the key of another site is sent to no other machine.
    func caller(of invocation: Invocation) throws(CommandFailure) -> NodeClient {
        let (node, credential) = try CallerCredential.find(invocation)
        let usual = try NodeClient(node: node, credential: credential)
        guard try CallerCredential.explicitToken(invocation) == nil,
            let key = Environment.value(Self.variable).map(SecretText.token), key != credential.token
        else { return usual }
        // A shared node keeps its keys when a join changes its site's name.
        let isOwnNode = credential.recipient != nil
        let isOfThatSite = (try? NodeDiscovery.fetch(usual.node)).map { key.hasPrefix("mk_\($0.site)_") } ?? false
        guard isOwnNode && key.hasPrefix("mk_") || isOfThatSite,
            let holder = try? NodeClient(node: node, token: key), let identity = KeysCommand.Identity(of: holder)
        else {
            Output.note("\(Self.variable) is not used: it is not a valid API key of \(usual.node)")
            return usual
        }
        let isStored = key == VariableSettings.value(of: Self.variable, in: try read())
        return isStored && identity.subject == KeysCommand.Identity(of: usual)?.subject ? usual : holder
    }

    /// Returns a stored key if the node lists it, and it needs no renewal.
    static func keep(_ key: String?, among listed: [ListedKey], now: Int64) -> (key: String, summary: String)? {
        guard let key, let existing = listed.first(where: { $0.id == id(of: key) }) else { return nil }
        if let end = Timestamp.seconds(existing.expiresAt), end - now < renewalSeconds { return nil }
        return (key, "kept, valid until \(Quoting.cut(existing.expiresAt))")
    }

    /// Returns the stored key if the node still accepts it, or else creates a new one. A user who has only a key cannot create another, and
    /// keeps that one.
    func findOrCreate(for user: NodeClient, now: Int64) throws(CommandFailure) -> (key: String, summary: String) {
        if let given = user.apiKey {
            try store(given)
            return (given, Self.givenSummary)
        }
        let text = try read()
        let listed = try decode(KeyList.self, user.get(KeysCommand.path)).data
        if let kept = Self.keep(VariableSettings.value(of: Self.variable, in: text), among: listed, now: now) { return kept }
        let request = KeysCommand.CreateKeyRequest(
            named: "clients on \(NodeName.machine ?? "a machine")".prefix(64).description)
        let created = try KeysCommand.createdKey(user.post(KeysCommand.path, request))
        try store(created.key)
        return (created.key, "made, valid until \(Quoting.cut(created.expiresAt))")
    }

    /// Extracts the id from a key of the form `mk_SITE_ID_SECRET`.
    static func id(of key: String) -> String? {
        let parts = key.split(separator: "_", maxSplits: 3)
        return parts.count == 4 ? String(parts[2]) : nil
    }
}
