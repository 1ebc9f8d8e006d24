import Base
import OperatingSystem
import ServerProfiles
import Trust

/// What the servers of `discover` entries list, by their URLs.
///
/// It is kept in `discovered.json`, so that a node that starts before its server knows the models, and answers 503 for them and not 404.
package final class ServerLists: Sendable {
    private static let fileName = "discovered.json"
    private static let maxFileBytes = 64 << 20
    /// How long a server must list nothing before its models are dropped. One that is starting may list none for a moment.
    static let emptyListNanoseconds: UInt64 = 30_000_000_000

    private struct State {
        var lists: [String: [ListedModel]] = [:]
        /// Since when each server has listed nothing, in monotonic nanoseconds.
        var emptySince: [String: UInt64] = [:]
        var hasChanged = false
    }

    package let holders: NameHolders
    private let path: String
    private let state: Locked<State>

    /// An unreadable file counts as empty: the next poll replaces it.
    package init(directory: String) {
        holders = NameHolders(directory: directory)
        path = "\(directory)/\(Self.fileName)"
        let bytes = (try? PublicFile.read(path, maximumBytes: Self.maxFileBytes)) ?? []
        state = Locked(State(lists: JSONCoding.decode([String: [ListedModel]].self, bytes) ?? [:]))
    }

    package var current: [String: [ListedModel]] { state.withLock { $0.lists } }

    /// Whether a list has changed since the last `takeChange`.
    package var hasChanged: Bool { state.withLock { $0.hasChanged } }

    /// Takes the result of a poll.
    ///
    /// - Parameter listed: nil if the server gave no list. Its models then stay.
    package func onPoll(of url: String, listed: [ListedModel]?, now: UInt64) {
        state.withLock { state in
            state.emptySince[url] = listed?.isEmpty == true ? state.emptySince[url] ?? now : nil
            guard let listed else { return }
            if let since = state.emptySince[url], now &- since < Self.emptyListNanoseconds { return }
            let known = state.lists[url] ?? []
            let (before, after) = (Set(known), Set(listed))
            guard before != after else { return }
            // Known models stay in front, so that a new one cannot push one out of a full catalog.
            state.lists[url] = known.filter(after.contains) + listed.filter { !before.contains($0) }
            state.hasChanged = true
        }
    }

    /// Makes the next `takeChange` return true.
    package func markChanged() { state.withLock { $0.hasChanged = true } }

    /// Returns `hasChanged`, and resets it.
    package func takeChange() -> Bool {
        state.withLock { state in
            defer { state.hasChanged = false }
            return state.hasChanged
        }
    }

    /// Writes the lists of these servers, and forgets the others.
    package func save(keeping urls: Set<String>) throws(TrustError) {
        let lists = state.withLock { state in
            state.lists = state.lists.filter { urls.contains($0.key) }
            return state.lists
        }
        try SecretFile.write(path, JSONCoding.encode(lists) ?? [])
    }
}
