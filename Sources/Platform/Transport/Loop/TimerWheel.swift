/// A timer with a deadline, linked into a wheel. Deadlines are monotonic nanoseconds; `.max` means no deadline.
public class TimerNode {
    final var deadline = UInt64.max
    fileprivate final var slot = -1
    fileprivate final var next: TimerNode?
    fileprivate final unowned(unsafe) var previous: TimerNode?

    init() {}

    /// Called on the loop once the deadline has passed.
    func expired() {}
}

/// A hashed timer wheel for one loop's deadlines: 512 slots of 16 ms.
///
/// Postponing a deadline, which every read does, is free: the node stays in its slot and is moved when that slot comes up. A deadline beyond the
/// wheel's 8 s span is revisited on each rotation.
struct TimerWheel: ~Copyable {
    private static let slotCount = 512
    /// Nanoseconds per slot. Timers fire up to this much late.
    static let tick: UInt64 = 16_000_000

    private var slots: [TimerNode?] = Array(repeating: nil, count: slotCount)
    /// One bit for each slot that has a node.
    private var occupied = InlineArray<8, UInt64>(repeating: 0)
    private var position: UInt64
    private(set) var count = 0

    init(now: UInt64) { position = now / Self.tick }

    /// Nanoseconds until the next occupied slot; nil if the wheel is empty.
    func wait(now: UInt64) -> UInt64? {
        guard count > 0 else { return nil }
        var next = position &+ 1
        while next &- position <= Self.slotCount {
            let ahead = occupied[Self.index(next) / 64] >> (next % 64)
            if ahead != 0 {
                let at = (next &+ UInt64(ahead.trailingZeroBitCount)) &* Self.tick
                return at > now ? at &- now : 0
            }
            next &+= 64 - next % 64
        }
        return nil
    }

    private static func index(_ tick: UInt64) -> Int { Int(truncatingIfNeeded: tick & UInt64(slotCount - 1)) }

    /// Schedules `node` to fire at `deadline`, rounded up to a tick.
    mutating func arm(_ node: TimerNode, at deadline: UInt64) {
        let earlier = deadline < node.deadline
        node.deadline = deadline
        guard node.slot < 0 || earlier else { return }
        if node.slot >= 0 { unlink(node) }
        link(node)
    }

    mutating func disarm(_ node: TimerNode) {
        node.deadline = .max
        if node.slot >= 0 { unlink(node) }
    }

    private mutating func link(_ node: TimerNode) {
        let tick = min(max(node.deadline / Self.tick &+ 1, position &+ 1), position &+ UInt64(Self.slotCount - 1))
        let slot = Self.index(tick)
        node.slot = slot
        node.previous = nil
        node.next = slots[slot]
        slots[slot]?.previous = node
        slots[slot] = node
        occupied[slot / 64] |= 1 &<< UInt64(slot % 64)
        count &+= 1
    }

    private mutating func unlink(_ node: TimerNode) {
        if let previous = node.previous { previous.next = node.next } else { slots[node.slot] = node.next }
        if slots[node.slot] == nil { occupied[node.slot / 64] &= ~(1 &<< UInt64(node.slot % 64)) }
        node.next?.previous = node.previous
        node.next = nil
        node.previous = nil
        node.slot = -1
        count &-= 1
    }

    /// Advances the wheel and appends the expired nodes to `due`.
    ///
    /// - Returns: by how many nanoseconds it is too late for the first occupied slot.
    @discardableResult
    mutating func advance(to now: UInt64, due: inout [TimerNode]) -> UInt64 {
        let target = now / Self.tick
        guard count > 0, target &- position < 1 << 40 else {
            position = max(position, target)
            return 0
        }
        var turns = min(target &- position, UInt64(Self.slotCount))
        var lateTurns: UInt64 = 0
        position = target &- turns
        while turns > 0 {
            turns &-= 1
            position &+= 1
            if slots[Self.index(position)] != nil { lateTurns = max(lateTurns, turns) }
            visit(Self.index(position), now: now, due: &due)
        }
        return lateTurns &* Self.tick
    }

    private mutating func visit(_ slot: Int, now: UInt64, due: inout [TimerNode]) {
        var node = slots[slot]
        while let current = node {
            node = current.next
            unlink(current)
            if current.deadline <= now {
                current.deadline = .max
                due.append(current)
            } else if current.deadline != .max {
                link(current)
            }
        }
    }
}

/// Runs a closure periodically on a loop until it returns false or `stop` is called. Use it only on that loop.
public final class Ticker {
    private final class Node: TimerNode {
        let tick: () -> Void
        init(_ tick: @escaping () -> Void) {
            self.tick = tick
            super.init()
        }
        override func expired() { tick() }
    }

    private let loop: Loop
    private let every: UInt64
    /// Returns whether to continue.
    private let body: () -> Bool
    private lazy var node = Node { [unowned self] in if body() { arm() } }

    /// - Parameter every: the interval in nanoseconds, which is also the initial delay.
    public init(loop: Loop, every: UInt64, _ body: @escaping () -> Bool) {
        self.loop = loop
        self.every = every
        self.body = body
        arm()
    }

    deinit { stop() }

    private func arm() { loop.arm(node, at: loop.now &+ every) }

    public func stop() { loop.disarm(node) }
}

/// An interruptible sleep.
public final class Alarm {
    private final class Node: TimerNode {
        var waiter: UnsafeContinuation<Void, Never>?
        override func expired() {
            waiter?.resume()
            waiter = nil
        }
    }

    private let loop: Loop
    private let node = Node()

    /// For use on `loop` only.
    public init(loop: Loop) { self.loop = loop }

    /// Waits until `nanoseconds` from now, or until `ring`.
    public func sleep(nanoseconds: UInt64) async {
        precondition(node.waiter == nil, "an alarm has one sleeper")
        await withUnsafeContinuation { continuation in
            node.waiter = continuation
            loop.arm(node, at: loop.now &+ nanoseconds)
        }
    }

    /// Wakes the sleeper now, if there is one.
    public func ring() {
        guard node.waiter != nil else { return }
        loop.disarm(node)
        node.expired()
    }
}
