/// What was used of a limit in the windows that the clock has left. A wrong clock comes back to one of them when it is corrected.
struct LeftWindows: Sendable {
    struct Use: Sendable {
        let window: UInt64
        var taken = 0
        var lent = 0
        var borrowed = 0

        var isEmpty: Bool { taken + lent + borrowed == 0 }
        /// How much of the node's own share is gone.
        var ofOwnShare: Int { taken + lent - borrowed }
    }

    /// A count outlasts a clock that shows this many other windows, and has the limit used in each.
    static let maxCount = 8
    /// A window lasts for this long before its start, for a caller that has read the clock a little earlier than another.
    static let toleranceMilliseconds: UInt64 = 10_000

    /// The one that was left first comes first.
    private(set) var all: [Use] = []

    mutating func add(_ use: Use) {
        guard !use.isEmpty else { return }
        if all.count == Self.maxCount { all.removeFirst() }
        all.append(use)
    }

    /// Leaves one window, and returns what counts as used in another.
    ///
    /// Time does not run backwards, so an earlier window is no new one: it has no more left than the later one had.
    mutating func move(from left: Use, to window: UInt64) -> Use {
        let known = all.firstIndex { $0.window == window }.map { all.remove(at: $0) } ?? Use(window: window)
        add(left)
        guard window < left.window, left.ofOwnShare > known.ofOwnShare else { return known }
        return Use(window: window, taken: left.taken, lent: left.lent, borrowed: left.borrowed)
    }
}

extension QuotaKey.Window {
    /// Whether a time, in milliseconds since 1970, is outside a window.
    func hasLeft(_ window: UInt64, at wall: UInt64) -> Bool {
        let current = number(at: wall)
        return current > window || current < window && number(at: wall &+ LeftWindows.toleranceMilliseconds) < window
    }
}
