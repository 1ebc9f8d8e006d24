import Storage

/// A folder in a node's batch directory. It has a directory for each item, which appears and disappears by a rename.
package enum BatchFolder: String, CaseIterable, Sendable {
    case files, batches

    /// Marks an item that is being removed.
    package static let removedSuffix = ".old"

    /// Marks an item that is being written. The node removes those at its start.
    package var incompleteSuffix: String { self == .files ? ".part" : ".new" }

    /// The names of the complete items, sorted.
    package func items(in directory: String) -> [String] {
        DirectoryNames.all(in: "\(directory)/\(rawValue)").filter {
            !$0.hasSuffix(incompleteSuffix) && !$0.hasSuffix(Self.removedSuffix)
        }
    }
}
