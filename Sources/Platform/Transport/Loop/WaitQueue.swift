/// A queue that is first in, first out, until it backs up. Then the newest entry is served first, because its client is the most likely to be
/// still waiting (adaptive LIFO: Maurer, "Fail at Scale", ACM Queue 13(8), 2015).
struct WaitQueue<Element> {
    /// The queue is backed up while its oldest entry has waited this long, in nanoseconds.
    static var maxFairWait: UInt64 { 500_000_000 }

    /// Oldest first, each with the time of its arrival in monotonic nanoseconds.
    private(set) var entries: [(element: Element, since: UInt64)] = []

    var isEmpty: Bool { entries.isEmpty }
    var count: Int { entries.count }

    func isBackedUp(now: UInt64) -> Bool { entries.first.map { $0.since &+ Self.maxFairWait <= now } ?? false }

    mutating func append(_ element: Element, now: UInt64) { entries.append((element, now)) }

    /// Removes the entry whose turn it is, among those that match.
    mutating func removeNext(now: UInt64, where matches: (Element) -> Bool = { _ in true }) -> Element? {
        guard isBackedUp(now: now) else { return removeOldest(where: matches) }
        return entries.lastIndex { matches($0.element) }.map { entries.remove(at: $0).element }
    }

    @discardableResult
    mutating func removeOldest(where matches: (Element) -> Bool = { _ in true }) -> Element? {
        entries.firstIndex { matches($0.element) }.map { entries.remove(at: $0).element }
    }
}
