import Base
import Glibc
import Trust

/// `meshnode setup CLIENT --model MODEL`: has a client use a model of the federation, and proves that it works.
enum SetupCommand {
    static func run(_ invocation: Invocation) throws(CommandFailure) {
        Signals.unblock()
        guard let client = invocation.positional(CommandSpecification.client).flatMap(Client.named),
            let name = invocation.text(.clientModel)
        else { throw CommandFailure(exitCode: 2, message: "setup: a client and --model are needed") }
        guard let home = Environment.value("HOME"), home.hasPrefix("/") else {
            throw CommandFailure(exitCode: 1, message: "HOME does not say where the client's configuration is")
        }
        let files = try ConnectFiles()
        let local = invocation.text(.node) == nil ? files.running : nil
        let user = if let local { try NodeClient(node: local.url, token: local.key) } else { try NodeClient(invocation) }
        let model = try decode(ModelsAnswer.Model.self, user.get("/v1/models/\(percentEncoded(name))"))
        let keys = ClientKey(directory: files.directory, isLocal: local != nil)
        var target = ClientTarget(
            node: user.node, model: name, contextTokens: model.context_tokens, capabilities: model.capabilities,
            variable: { Environment.value($0) }, home: home, keyFile: keys.path)
        for warning in client.warnings(target) { Output.note(warning) }
        if invocation.flag(.show) { return show(client, target) }

        let (key, about) =
            if let local { (local.key, "that of meshnode connect") } else {
                try keys.ready(for: user, now: Int64(time(nil)))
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
        Output.write("key: \(about); kept in \(keys.path)\n")
        target.key = key
        // First the proof: a client that works is not pointed at a model that does not answer.
        let node = try NodeClient(node: user.node, token: key, timeoutSeconds: ToolCall.timeoutSeconds)
        let (isCalled, site) = try ToolCall(api: client.api, model: name).make(at: node)
        if isCalled { target.capabilities.append("tools") }
        let refused = try write(client.files(target), shown: client.files(with: target, key: nil))
        if let code = client.code { Output.write(code(target)) }

        let place = site.map { " at \(Quoting.cut($0))" } ?? ""
        if isCalled {
            Output.write("\(name)\(place) called a tool when asked to\n")
        } else if client.needsTools {
            throw CommandFailure(
                exitCode: 1,
                message: "\(name)\(place) answers, but called no tool when asked to: \(client.name) needs a model that does")
        } else {
            Output.write("\(name)\(place) answers; it called no tool when asked to\n")
        }
        if let refused { throw refused }
        Output.write(client.advice(target))
    }

    /// Only what would be written, without a key.
    private static func show(_ client: Client, _ target: ClientTarget) {
        for file in client.files(target) {
            Output.note("in \(file.path):")
            Output.write(file.alone)
        }
        if let code = client.code { Output.write(code(target)) }
    }

    /// Puts the settings into the client's files, and shows those of files that it cannot read.
    ///
    /// - Returns: what to end with where a file is left for the user to change.
    private static func write(_ files: [ClientFile], shown: [ClientFile]) throws(CommandFailure) -> CommandFailure? {
        var refused: CommandFailure?
        for (file, shown) in zip(files, shown) {
            do throws(TrustError) {
                let text = try FileText(reading: file.path)
                let merged: [UInt8]
                do throws(SettingsError) { merged = try file.merged(into: text.bytes) } catch {
                    Output.note("\(text.path) is left as it is: \(error.message); put this into it:")
                    Output.write(shown.alone)
                    refused = CommandFailure(exitCode: 1, message: "\(text.path) still has to be changed, as shown above")
                    continue
                }
                guard merged != text.bytes else {
                    Output.write("\(text.path) has it already\n")
                    continue
                }
                try text.replace(with: merged, isSecret: file.holdsKey)
                Output.write("wrote \(text.path)\(text.bytes.isEmpty ? "" : "; as it was: \(text.backup)")\n")
            } catch { throw CommandFailure(exitCode: 1, message: error.message) }
        }
        return refused
    }
}

extension ClientFile {
    /// The settings as a file of their own.
    var alone: String { (try? merged(into: [])).map { String(decoding: $0, as: UTF8.self) } ?? "" }
}

extension Client {
    /// The files as they may be shown.
    fileprivate func files(with target: ClientTarget, key: String?) -> [ClientFile] {
        var target = target
        target.key = key
        return files(target)
    }

    /// What will not work, or not as the user expects.
    func warnings(_ target: ClientTarget) -> [String] {
        var warnings: [String] = []
        if let context = target.contextTokens {
            if context < contextTokensNeeded {
                warnings.append(
                    "\(target.model) has a context of \(context) tokens, and \(name) needs \(contextTokensNeeded): choose another model"
                )
            }
        } else {
            warnings.append(
                "no site says how long the context of \(target.model) is: \(name) is told \(target.context) tokens")
        }
        if needsTools, !target.capabilities.contains("tools") {
            warnings.append("no site says that \(target.model) can call tools, and \(name) needs them")
        }
        for variable in overriddenBy where target.variable(variable) != nil {
            warnings.append("\(variable) is set here, and \(name) takes it before what is set up now: unset it")
        }
        return warnings
    }

    fileprivate func advice(_ target: ClientTarget) -> String {
        guard code == nil else { return "run it in a shell that has read the key: . \(shellQuoted(target.keyFile))\n" }
        let start = start(target)
        return readsVariable
            ? "start it in a shell that has read the key (put the first half into ~/.profile): . \(shellQuoted(target.keyFile)); \(start)\n"
            : "start it: \(start)\n"
    }
}
