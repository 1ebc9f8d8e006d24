import Backends
import Configuration
import OperatingSystem
import ServerProfiles
import Transport

/// What the servers that a node follows list, for a command.
enum KnownLists {
    private static let timeoutNanoseconds: UInt64 = 3_000_000_000

    /// The lists that the node has stored. A server that it has not asked yet is asked now.
    static func of(_ node: NodeConfiguration) -> [String: [ListedModel]] {
        var lists = node.lastLists
        var unasked = node
        unasked.models.removeAll { $0.discover == nil || $0.backend.listURLs.allSatisfy { lists[$0] != nil } }
        let log = Logger(level: .error, json: false, source: "add")
        guard !unasked.models.isEmpty,
            let backends = try? ModelBackends(unasked, site: nil, proxy: node.proxy?.httpProxy(), log: log),
            let worker = try? Worker(index: 0)
        else { return lists }
        worker.start()
        defer { worker.stop() }
        for (url, server) in backends.followed {
            let probe = Blocking.run {
                await worker.run { await server.probe(for: [], takesOnlyTasks: false, on: $0, timeout: timeoutNanoseconds) }
            }
            if case .lists(let names?) = probe { lists[url] = names.map { ListedModel(id: $0) } }
        }
        return lists
    }
}
