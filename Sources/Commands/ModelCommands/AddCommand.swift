import Base
import ClientCommands
import ClientSetup
import CommandLine
import Configuration
import NodeFolder
import OperatingSystem

/// `meshnode add`: writes an entry into a node's file, and says how to use it.
package enum AddCommand {
    /// What one form of the command has put into a change.
    struct Addition {
        /// A model to try first, and a capability of it. Nil if none is known.
        var model: String?
        var capability = "chat"
        /// What the user should know, a line for each.
        var notes: [String] = []
        /// How long the first request should wait, if it has to start the model.
        var waitSeconds: Int?
        /// Runs once the node has the entry, and the file is free for other commands.
        var onReloaded: () -> Void = {}
        /// Set if what there is to say is known only once the change is saved.
        var complete: (() -> Addition)?
    }

    package static func run(_ invocation: Invocation, checks: any NodeChecks) throws(CommandFailure) {
        try add(invocation, checks: checks)?.onReloaded()
    }

    /// - Returns: nil unless a running node has taken the change.
    private static func add(_ invocation: Invocation, checks: any NodeChecks) throws(CommandFailure) -> Addition? {
        let source = invocation.positional(AddOptions.source) ?? ""
        var change = try NodeFileChange(invocation, checks: checks)
        let begun = try add(source, to: &change)
        let outcome = try change.commit()
        let addition = begun.complete?() ?? begun
        for note in addition.notes {
            // The output of a dry run can be pasted into a file.
            change.isDryRun ? Output.note(note) : Output.write("- \(note)\n")
        }
        if !change.isDryRun { Output.write(usage(of: addition, change)) }
        return outcome == .reloaded ? addition : nil
    }

    static func add(_ source: String, to change: inout NodeFileChange) throws(CommandFailure) -> Addition {
        let invocation = change.invocation
        if invocation.has(ServiceOptions.member) { return try GroupAddition.add(source, to: &change) }
        guard let weights = try Weights(source, invocation) else { return try ServiceAddition.add(source, to: &change) }
        try invocation.refuse(ServiceOptions.ofService, "is for a service's URL, such as https://HOST/v1")
        return try JobAddition.add(weights, to: &change)
    }

    private static func usage(of addition: Addition, _ change: NodeFileChange) -> String {
        guard let model = addition.model, let request = FirstRequest.all(for: [addition.capability]).first else { return "" }
        guard request.isJSON else { return "ask it at \(change.configuration.apiURL)\(request.path), as \(model)\n" }
        let deadline = addition.waitSeconds.map { "-H 'Mesh-Deadline: \($0)' " } ?? ""
        let node = LocalNode(ofFile: change.path)
        let url = node?.address.url ?? change.configuration.apiURL
        let roots = node?.address.rootsFile.flatMap { url.hasPrefix("https:") ? " --cacert \(shellWord($0))" : nil } ?? ""
        // In an argument of curl, other users of the machine could read the token.
        let token = node.map { "$(cat \(shellWord($0.folder.operatorTokenFile)))" } ?? "$\(ClientKey.variable)"
        // While the node is down, another user may have its port. A command of the node's own fails then, and curl would not.
        let isShared = change.path == JoinFolder.shared?.configurationFile
        let check = isShared && url.hasPrefix("http:") ? "\(shellWord(Invocation.program)) peers >/dev/null && " : ""
        let curl = """
            ask it:
              \(check)echo "Authorization: Bearer \(token)" |
                curl -sS\(roots) \(shellWord(url + request.path)) -H @- -H 'Content-Type: application/json' \\
                \(deadline)-d \(shellQuoted(request.body(model: model).inline))

            """
        guard addition.capability == "chat" else { return curl }
        return curl + """
            or about each row of a table:
              \(Invocation.program) batch submit TABLE.csv --model \(shellWord(model)) --prompt 'Summarize: {COLUMN}'

            """
    }
}
