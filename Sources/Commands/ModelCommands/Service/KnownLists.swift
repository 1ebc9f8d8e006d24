import BackendsSettings
import Configuration
import NodeFolder
import ServerProfiles

extension NodeFileChange {
    /// What the servers that the node follows list. A server that it has not asked yet is asked now.
    func knownLists() -> [String: [ListedModel]] {
        let stored = configuration.lastLists
        var unasked = configuration
        unasked.models.removeAll { $0.discover == nil || $0.backend.listURLs.allSatisfy { stored[$0] != nil } }
        guard !unasked.models.isEmpty else { return stored }
        return stored.merging(checks.askForLists(unasked)) { _, asked in asked }
    }
}
