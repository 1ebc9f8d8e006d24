import BackendsSettings
import Base
import ClientCommands
import CommandLine
import Configuration
import Glibc
import NodeFolder
import OperatingSystem

/// `meshnode remove`: takes a model, a service, a group or a shared job out of a node's file.
package enum RemoveCommand {
    package static func run(_ invocation: Invocation, checks: any NodeChecks) throws(CommandFailure) {
        let name = SecretQuery.split(invocation.positional(AddOptions.removed) ?? "").address
        var change = try NodeFileChange(invocation, checks: checks)
        let before = change.configuration
        try remove(name, from: &change)
        let after = try change.result()
        let lost = offeredNames(before).subtracting(offeredNames(after))
        if !invocation.flag(AddOptions.removeInUse) { try refuseIfInUse(name, lost: lost, change) }
        guard try change.commit() != .dryRun else { return }
        if before.models.contains(where: { $0.job != nil && lost.contains($0.id) }) {
            Output.write("the node ends its servers after their last request, and releases the jobs that are then empty\n")
        }
        for (group, members) in after.modelGroups.members.sorted(by: { $0.key < $1.key })
        where !lost.isDisjoint(with: members) {
            Output.write("the model group \(group) still names \(members.filter(lost.contains).joined(separator: ", "))\n")
        }
    }

    private static func remove(_ name: String, from change: inout NodeFileChange) throws(CommandFailure) {
        let models = change.configuration.models
        let matches = try indices(meantBy: name, in: models)
        for index in matches.reversed() { try change.remove(at: index, from: "models", named: models[index].id) }
        guard matches.isEmpty else { return }

        if case .object(let groups)? = change["modelGroups"]?.content,
            let index = groups.firstIndex(where: { $0.key == name })
        {
            return try change.remove(at: index, from: "modelGroups", named: name)
        }
        guard let index = change.index(ofSharedJob: name) else { throw unknown(name, change) }
        let tenants = models.filter { $0.job?.sharedJob == name }.map(\.id)
        guard tenants.isEmpty else {
            throw CommandFailure(
                exitCode: 1, message: "the shared job \(name) has models: remove \(Quoting.list(tenants)) first")
        }
        try change.remove(at: index, from: "sharedJobs", named: name)
    }

    /// The beginning of a URL will do, as for `add`, if only one service has it.
    private static func indices(meantBy name: String, in models: [ModelConfiguration]) throws(CommandFailure) -> [Int] {
        let exact = models.indices.filter {
            models[$0].serverURLs.map(\.withoutTrailingSlashes) == [name.withoutTrailingSlashes]
        }
        guard exact.isEmpty else { return exact }
        let matches = models.indices.filter { models[$0].isMeant(by: name) }
        let urls = matches.compactMap { models[$0].serverURLs.first }.uniqued
        guard urls.count > 1 else { return matches }
        throw CommandFailure(exitCode: 2, message: "several services are at \(name): name one of \(Quoting.list(urls))")
    }

    private static func unknown(_ name: String, _ change: NodeFileChange) -> CommandFailure {
        let configuration = change.configuration
        if let model = configuration.lastOfferedModels.first(where: { $0.isMeant(by: name) }),
            let url = model.serverURLs.first
        {
            return CommandFailure(
                exitCode: 1,
                message: "\(name) has no entry of its own, but is on the list of \(url): remove that URL, "
                    + "or run \(Invocation.program) block model \(shellWord(model.id))")
        }
        let names = configuration.models.flatMap { $0.discover == nil ? [$0.id] : $0.serverURLs }.uniqued
        let suggestion = Suggestions.question(name, among: names, quote: "")
        let known = names.isEmpty ? "" : "; it has \(names.listed)"
        return CommandFailure(
            exitCode: 1,
            message: "\(change.path) has no entry \(Quoting.excerpt(name))\(suggestion.isEmpty ? known : suggestion)")
    }

    /// The names that this node can answer for by itself.
    private static func offeredNames(_ configuration: NodeConfiguration) -> Set<String> {
        let models = Set(configuration.lastOfferedModels.flatMap { [$0.id] + $0.aliases })
        return models.union(configuration.modelGroups.members.filter { !models.isDisjoint(with: $0.value) }.keys)
    }

    /// A node that cannot be asked finishes its requests all the same.
    private static func refuseIfInUse(_ name: String, lost: Set<String>, _ change: NodeFileChange) throws(CommandFailure) {
        guard let client = change.runningNode?.client,
            let use = try? ModelUse(at: change.configuration, client).description(of: lost)
        else { return }
        throw CommandFailure(
            exitCode: 1,
            message:
                "\(name) is in use: \(use). With --force, running requests finish, and all other work needs another site")
    }
}

extension ModelConfiguration {
    fileprivate var serverURLs: [String] { if case .first(let gateway) = backend { [gateway.url] } else { backend.urls } }

    /// Whether a name is one of this entry's, or an address that leads to all its servers.
    fileprivate func isMeant(by name: String) -> Bool {
        if id == name || aliases.contains(name) { return true }
        guard WebAddress(name) != nil, !serverURLs.isEmpty else { return false }
        return serverURLs.allSatisfy { "\($0)/".hasPrefix("\(name.withoutTrailingSlashes)/") }
    }
}
