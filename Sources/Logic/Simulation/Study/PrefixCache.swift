/// An inference server's LRU cache of prompt prefixes, by conversation.
struct PrefixCache: Sendable {
    private struct Entry {
        var conversation: Int
        var tokens: Double
    }

    /// The capacity in tokens.
    let capacity: Double
    /// The entries, most recently used last.
    private var entries: [Entry] = []
    private(set) var tokens = 0.0

    init(capacity: Double) { self.capacity = capacity }

    /// How many of a prompt's leading tokens are cached.
    func cachedTokens(_ conversation: Int, prefix: Double) -> Double {
        min(entries.last { $0.conversation == conversation }?.tokens ?? 0, prefix)
    }

    /// Returns the same, and marks the entry as used.
    mutating func use(_ conversation: Int, prefix: Double) -> Double {
        guard let index = entries.lastIndex(where: { $0.conversation == conversation }) else { return 0 }
        let entry = entries.remove(at: index)
        entries.append(entry)
        return min(entry.tokens, prefix)
    }

    /// Caches at least the given number of a conversation's tokens.
    mutating func insert(_ conversation: Int, tokens minTokens: Double) {
        var count = minTokens
        if let index = entries.lastIndex(where: { $0.conversation == conversation }) {
            let before = entries.remove(at: index).tokens
            tokens -= before
            count = max(count, before)
        }
        guard count <= capacity else { return }
        entries.append(Entry(conversation: conversation, tokens: count))
        tokens += count
        var evicted = 0
        while tokens > capacity {
            tokens -= entries[evicted].tokens
            evicted += 1
        }
        entries.removeFirst(evicted)
    }

    mutating func removeAll() {
        entries = []
        tokens = 0
    }
}
