import BackendsSettings
import Base
import CommandLine
import Configuration
import NodeFolder
import OperatingSystem

/// `meshnode add NAME --member A --member B`: writes a name into `modelGroups`.
enum GroupAddition {
    static func add(_ name: String, to change: inout NodeFileChange) throws(CommandFailure) -> AddCommand.Addition {
        let invocation = change.invocation
        let unused = ServiceOptions.ofService + JobOptions.all + [AddOptions.name, AddOptions.offer, AddOptions.user]
        try invocation.refuse(unused, "is not for a model group: each member keeps its own settings and users")
        guard !name.contains("://") else {
            throw CommandFailure(exitCode: 2, message: "add: --member needs the model group's name, and no address")
        }
        let lists = change.knownLists()
        // A member may leave its own name to the group.
        let holder = change.configuration.offeredModels(by: lists).first {
            $0.names.contains(name) || $0.id == "\($0.prefix ?? "")\(name)"
        }
        let members = (invocation.list(ServiceOptions.member) ?? []).map { $0 == name ? holder?.lastingName ?? $0 : $0 }
        let known = change.configuration.modelGroups.members[name]
        guard known == nil || known == members || invocation.flag(AddOptions.replace) else {
            throw CommandFailure(
                exitCode: 1,
                message: "the model group \(name) has other members in \(change.path): give --replace to overwrite it"
            )
        }
        guard known == members || change.configuration.modelGroups.defaults[name] == nil else {
            throw CommandFailure(
                exitCode: 1,
                message: "the model group \(name) has defaults, which would be lost: change its members in \(change.path)")
        }
        if known != members { try change.set(name, of: "modelGroups", to: .texts(members)) }
        let names = try change.result().offeredModels(by: lists).flatMap(\.names)
        guard !names.contains(name) else {
            throw CommandFailure(
                exitCode: 1,
                message: "the name \(Quoting.excerpt(name)) is taken by a model, which never falls back: choose another")
        }
        let notes = members.filter { !names.contains($0) }.map {
            "this node has no \($0), so that member answers only if another site offers it\(Suggestions.question($0, among: names, quote: ""))"
        }
        return AddCommand.Addition(model: name, notes: notes)
    }
}
