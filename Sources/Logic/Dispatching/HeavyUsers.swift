import Selection

/// Decides which requests are heavy: those of a user who has many more open than the other users of the same model.
///
/// Alone, a user is heavy from the ninth request on. Beside users with five requests each, it takes the 29th.
package struct HeavyUsers: Sendable {
    private struct Entry {
        let model: UInt64
        let user: UInt64
        let name: String
        var open = 0
        var heavy = 0
    }

    /// One for each model of each user who has a request open.
    private var entries: [Entry] = []

    package init() {}

    /// Counts a request until its `end`.
    ///
    /// - Returns: whether it is heavy.
    package mutating func begin(model: UInt64, user: UInt64, name: String) -> Bool {
        guard let index = index(model: model, user: user) else {
            entries.append(Entry(model: model, user: user, name: name, open: 1))
            return false
        }
        let isHeavy = hasMany(at: index)
        entries[index].open += 1
        if isHeavy { entries[index].heavy += 1 }
        return isHeavy
    }

    private func index(model: UInt64, user: UInt64) -> Int? {
        entries.indices.first { entries[$0].user == user && entries[$0].model == model }
    }

    private func hasMany(at index: Int) -> Bool {
        let excess = entries[index].open - Rules.Heavy.minRequests
        guard excess >= 0 else { return false }
        // The median is low enough if at least half of the others are.
        var balance = 0
        for other in entries.indices where other != index && entries[other].model == entries[index].model {
            balance += entries[other].open * Rules.Heavy.medianFactor <= excess ? 1 : -1
        }
        return balance >= 0
    }

    package mutating func end(model: UInt64, user: UInt64, wasHeavy: Bool) {
        guard let index = index(model: model, user: user) else { return }
        entries[index].open -= 1
        if wasHeavy { entries[index].heavy -= 1 }
        guard entries[index].open == 0 else { return }
        entries.swapAt(index, entries.count - 1)
        entries.removeLast()
    }

    /// The users who have a heavy request open, with the number of all their requests for that model. The heaviest comes first.
    package var all: [(model: UInt64, name: String, requests: Int)] {
        entries.filter { $0.heavy > 0 }.sorted { $0.open > $1.open }.map { ($0.model, $0.name, $0.open) }
    }
}
