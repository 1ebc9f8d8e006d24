/// The pending events, earliest first.
struct EventQueue {
    private var heap = Heap<Event>()
    private var createdCount: UInt64 = 0

    var count: Int { heap.count }

    mutating func push(_ event: Event) {
        var event = event
        event.order = createdCount
        createdCount += 1
        heap.push(event)
    }

    /// Removes and returns the earliest event if it is due by `limit`.
    mutating func pop(until limit: UInt64) -> Event? {
        guard let first = heap.first, first.at <= limit else { return nil }
        return heap.pop()
    }
}

/// A scheduled event. Small and flat, since millions pass through the queue.
struct Event: Comparable {
    enum Kind: UInt8 {
        /// A machine's timer has fired.
        case tick
        /// A request, or another copy of one, has reached a node.
        case request
        /// A reply has reached the requester.
        case reply
        /// The requester learns that the connection was refused or reset.
        case reset
        /// The requester's timeout has expired.
        case timeout
        /// A step of the scenario.
        case step
        /// A node starts for the first time.
        case boot
        /// A node that has left exits.
        case exit
        case renewal
        case load
        case storm
        case mischief
        /// Checks for changes that a machine did not report.
        case audit
    }

    var at: UInt64
    /// The insertion order, which breaks ties between simultaneous events.
    var order: UInt64 = 0
    var kind: Kind
    /// Whether a slow node has already spent its processing time on the event.
    var isProcessed = false
    /// The index of the affected node, or of the step.
    var subject: Int32
    /// The slot of the exchange that the event belongs to; -1 for none.
    var flight: Int32 = -1
    /// The flight's tag or the node's epoch. The event is ignored if that has changed since.
    var tag: UInt32 = 0

    init(_ kind: Kind, at: UInt64, subject: Int, flight: Int = -1, tag: UInt32 = 0) {
        self.at = at
        self.kind = kind
        self.subject = Int32(truncatingIfNeeded: subject)
        self.flight = Int32(truncatingIfNeeded: flight)
        self.tag = tag
    }

    static func < (a: Event, b: Event) -> Bool { a.at == b.at ? a.order < b.order : a.at < b.at }
    static func == (a: Event, b: Event) -> Bool { a.order == b.order }
}

/// A 4-ary min-heap, in which siblings share a cache line or two.
struct Heap<Element: Comparable> {
    private var elements: [Element] = []

    var count: Int { elements.count }

    var first: Element? { elements.first }

    mutating func push(_ element: Element) {
        var hole = elements.count
        elements.append(element)
        while hole > 0 {
            let parent = (hole - 1) >> 2
            guard element < elements[parent] else { break }
            elements[hole] = elements[parent]
            hole = parent
        }
        elements[hole] = element
    }

    mutating func pop() -> Element? {
        guard let first = elements.first, let last = elements.popLast() else { return nil }
        guard !elements.isEmpty else { return first }
        var hole = 0
        while true {
            let child = hole << 2 + 1
            guard child < elements.count else { break }
            var least = child
            for other in child + 1..<min(child + 4, elements.count) where elements[other] < elements[least] { least = other }
            guard elements[least] < last else { break }
            elements[hole] = elements[least]
            hole = least
        }
        elements[hole] = last
        return first
    }
}

/// Virtual time: nanoseconds since the simulation started.
enum VirtualTime {
    static let never = UInt64.max

    static func nanoseconds(_ seconds: Double) -> UInt64 {
        seconds <= 0 ? 0 : seconds < 1e9 ? UInt64((seconds * 1e9).rounded()) : UInt64(1e18)
    }

    static func seconds(_ nanoseconds: UInt64) -> Double { Double(nanoseconds) / 1e9 }

    /// Formats a time as seconds with nine decimals, identically on every machine.
    static func text(_ nanoseconds: UInt64) -> String {
        let fraction = String(nanoseconds % 1_000_000_000)
        return "\(nanoseconds / 1_000_000_000).\(String(repeating: "0", count: 9 - fraction.utf8.count))\(fraction)"
    }
}
