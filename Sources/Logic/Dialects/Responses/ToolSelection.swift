import Base

/// An input item's change to the tools of a Responses API request. `path` is the field that holds it.
enum ToolChange {
    /// More tools, in the format of `tools` entries.
    case definitions([WireValue], path: String)
    /// The `tools` of a `configuration_update`, which adds, removes or replaces.
    case update(WireValue, path: String)
}

/// Which tools are active after a series of changes. A change takes constant time, however many tools it concerns.
struct ToolSelection {
    enum Group: Hashable {
        case all
        case namespace(String)
        /// One tool, by the name that the model sees.
        case function(String)
    }

    private var latestChanges: [Group: (number: Int, isActive: Bool)] = [:]
    private var changeCount = 0

    mutating func set(_ group: Group, isActive: Bool) {
        changeCount += 1
        latestChanges[group] = (changeCount, isActive)
    }

    /// Whether the latest change that concerns a tool has made it active.
    func contains(_ tool: ClientTool) -> Bool {
        var groups = [Group.all, .function(tool.functionName)]
        if let namespace = tool.namespace { groups.append(.namespace(namespace)) }
        let changes = groups.compactMap { latestChanges[$0] }
        return changes.max { $0.number < $1.number }?.isActive ?? false
    }
}
