import Base
import OperatingSystem
import Synchronization
import Trust

/// Who has offered which model names. A paid service takes no name over, so that unchanged requests never begin to go there.
///
/// It is kept in `names.json`, because the name of a place that is down is still that place's.
package final class NameHolders: Sendable {
    /// Stands for all holders but paid services, which go by their entry's prefix.
    package static let otherPlace = ""
    private static let fileName = "names.json"
    private static let maxFileBytes = 16 << 20
    /// Peers may make up names.
    static let maxNames = 32_768

    private let path: String
    private let holders: Locked<[String: String]>
    private let hasChanged = Atomic(false)

    /// An unreadable file counts as empty.
    package init(directory: String) {
        path = "\(directory)/\(Self.fileName)"
        let bytes = (try? PublicFile.read(path, maximumBytes: Self.maxFileBytes)) ?? []
        holders = Locked(JSONCoding.decode([String: String].self, bytes) ?? [:])
    }

    /// The holder of each name.
    package var current: [String: String] { holders.withLock { $0 } }

    /// Takes in who offers names now. A paid service loses a name to another place, but not to another paid service.
    ///
    /// - Parameter prefixes: those of the node's paid services. The names of a removed one become free.
    /// - Returns: whether a holder has changed.
    package func record(_ offers: [(name: String, holder: String)], prefixes: Set<String>) -> Bool {
        holders.withLock { holders in
            let before = holders
            holders = holders.filter { $0.value == Self.otherPlace || prefixes.contains($0.value) }
            for (name, holder) in offers {
                let isTaken = holders[name] == nil ? holders.count < Self.maxNames : holder == Self.otherPlace
                if isTaken { holders[name] = holder }
            }
            guard holders != before else { return false }
            hasChanged.store(true, ordering: .relaxed)
            return true
        }
    }

    package var isUnsaved: Bool { hasChanged.load(ordering: .relaxed) }

    package func saveChanges() throws(TrustError) {
        guard hasChanged.exchange(false, ordering: .relaxed) else { return }
        try SecretFile.write(path, JSONCoding.encode(current) ?? [])
    }
}

extension ModelConfiguration {
    /// The prefix of an entry that has a key, and so may cost money.
    package var paidPrefix: String? {
        switch backend {
        case .openAI(let server):
            let hasKey = [server.keyFile, server.keyEnvironment, server.tokenFile].contains { $0 != nil }
            return hasKey || server.tokenCommand != nil || !server.queries.isEmpty ? prefix : nil
        case .first: return prefix
        case .simulated, .globusCompute, .job: return nil
        }
    }
}
