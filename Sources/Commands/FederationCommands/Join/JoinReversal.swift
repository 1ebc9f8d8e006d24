import BackendsSettings
import Configuration
import NodeFolder
import OperatingSystem

/// Takes back what a join has changed besides the node's names. What the operator has changed since stays.
struct JoinReversal {
    let copy: JoinCopy
    /// The configuration as a member.
    let member: NodeConfiguration

    /// - Returns: a line for each change.
    func apply(to editor: inout NodeFileEditor) throws(CommandFailure) -> [String] {
        try [restoreMeshPort(&editor), restoreOffer(&editor)].compactMap(\.self)
    }

    private func restoreMeshPort(_ editor: inout NodeFileEditor) throws(CommandFailure) -> String? {
        let sections = ["listen", "advertise"]
        let isAsJoinLeftIt = copy.after.map { after in
            sections.allSatisfy { after[$0]?["mesh"]?.json == editor[$0]?["mesh"]?.json }
        }
        let isNeeded = !member.links.isEmpty || !member.submittedJobs.isEmpty
        guard isAsJoinLeftIt ?? true, !isNeeded, !member.listen.mesh.isLoopback,
            let before = copy.before["listen"]?["mesh"]?.text.flatMap({ ListenAddress($0) }), before.isLoopback,
            before.port == member.listen.mesh.port || before.bindProblem == nil
        else { return nil }
        for section in sections where editor[section]?["mesh"] != nil {
            try editor.set("mesh", of: section, to: copy.before[section]?["mesh"]?.json ?? "null")
        }
        return "its mesh port is closed to other machines again"
    }

    private static let offersAgain = "sites that it invites or links may use its models, as before the join"

    private func restoreOffer(_ editor: inout NodeFileEditor) throws(CommandFailure) -> String? {
        let key = NodeConfiguration.offerModelsKey
        guard let joined = copy.after?[key]?.json else { return try restorePolicies(&editor) }
        let offeredBefore = copy.before[key]?.json != "false"
        guard editor[key]?.json == joined, member.offersModels != offeredBefore else { return nil }
        try editor.set(key, to: "\(offeredBefore)")
        return offeredBefore ? Self.offersAgain : "its models are for its own users only, as before the join"
    }

    /// A join with a release up to 0.5 has written its choice into each entry.
    private func restorePolicies(_ editor: inout NodeFileEditor) throws(CommandFailure) -> String? {
        let offeredBefore = Self.offeredEntries(of: copy.before["models"])
        // A join makes all entries local, or none.
        guard offeredBefore.isDisjoint(with: Self.offeredEntries(of: copy.after?["models"] ?? editor["models"])) else {
            return nil
        }
        // An entry that was replaced since may be meant to be private.
        let joined = copy.after?["models"]?.children.map(\.json)
        var count = 0
        try editor.set("policy", inEachOf: "models", to: "null") { entry in
            guard offeredBefore.contains(entry.modelEntryName), joined?.contains(entry.json) ?? true else { return false }
            count += 1
            return true
        }
        return count == 0 || !member.offersModels ? nil : Self.offersAgain
    }

    private static func offeredEntries(of models: JSON5Value?) -> Set<String> {
        Set((models?.children ?? []).filter { $0["policy"]?.text != "local" }.map(\.modelEntryName))
    }
}
