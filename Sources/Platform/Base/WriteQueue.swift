/// A bounded queue of records that one task writes in the background, in order. It keeps the groups that it is given, without copying them.
///
/// Inlinable, because unspecialized generic code would cost more than the records.
public final class WriteQueue<Record: Sendable>: Sendable {
    @usableFromInline
    struct State {
        @usableFromInline init() {}
        @usableFromInline var groups: [[Record]] = []
        /// Index of the oldest group that is not removed yet.
        @usableFromInline var first = 0
        @usableFromInline var waiting = 0
        @usableFromInline var hasWriter = false
        @usableFromInline var written: UInt64 = 0
        @usableFromInline var dropped: UInt64 = 0
    }

    @usableFromInline let state = Locked(State())
    @usableFromInline let limit: Int

    /// - Parameter limit: maximum number of queued records.
    public init(limit: Int) { self.limit = limit }

    /// Adds records. Those that exceed the limit are dropped and counted.
    ///
    /// - Parameter lost: number of records that were already dropped before this group.
    /// - Returns: true if the caller must start a writer, because none is running.
    @inlinable
    public func put(_ records: [Record], lost: Int = 0) -> Bool {
        state.withLock { state in
            let room = min(limit - state.waiting, records.count)
            state.dropped += UInt64(lost + records.count - room)
            guard room > 0 else { return false }
            state.groups.append(room == records.count ? records : Array(records.prefix(room)))
            state.waiting += room
            defer { state.hasWriter = true }
            return !state.hasWriter
        }
    }

    /// The oldest group, whether it is the only one, and the number of dropped records. The group stays queued until `wrote` is called.
    @inlinable
    public func first() -> (records: [Record], isAll: Bool, dropped: UInt64)? {
        state.withLock { state in
            guard state.waiting > 0 else { return nil }
            return (state.groups[state.first], state.first + 1 == state.groups.count, state.dropped)
        }
    }

    /// The oldest groups with about `count` records together. They stay queued until `wrote` is called.
    @inlinable
    public func first(about count: Int) -> [[Record]] {
        state.withLock { state in
            var sum = 0
            return Array(
                state.groups[state.first...].prefix { group in
                    defer { sum += group.count }
                    return sum < count
                })
        }
    }

    /// Removes the oldest groups after they were written.
    @inlinable
    public func wrote(groups: Int = 1) { state.withLock { state in for _ in 0..<groups { Self.removeFirst(&state) } } }

    /// Removes and returns the oldest group.
    @inlinable
    public func take() -> [Record]? {
        state.withLock { state in
            guard state.waiting > 0 else { return nil }
            let records = state.groups[state.first]
            Self.removeFirst(&state)
            return records
        }
    }

    @inlinable
    static func removeFirst(_ state: inout State) {
        let count = state.groups[state.first].count
        state.groups[state.first] = []
        state.first += 1
        state.waiting -= count
        state.written += UInt64(count)
        guard state.waiting == 0 || state.first >= max(64, state.groups.count / 2) else { return }
        state.groups.removeFirst(state.first)
        state.first = 0
    }

    /// Whether the queue is empty, so that its writer can stop. After it returns true, the next `put` asks for a new writer.
    @inlinable
    public func stopIfEmpty() -> Bool {
        state.withLock { state in
            if state.waiting == 0 { state.hasWriter = false }
            return !state.hasWriter
        }
    }

    /// Stops the writer although records are queued. The next `put` or `claimWriter` asks for a new one.
    @inlinable
    public func stopWriter() { state.withLock { $0.hasWriter = false } }

    /// Returns true if records are queued and no writer is running. The caller must then start one.
    @inlinable
    public func claimWriter() -> Bool {
        state.withLock { state in
            guard state.waiting > 0, !state.hasWriter else { return false }
            state.hasWriter = true
            return true
        }
    }

    @inlinable
    public var hasWriter: Bool { state.withLock { $0.hasWriter } }

    /// Returns the number of dropped records and resets it.
    @inlinable
    public func takeDropped() -> UInt64 {
        state.withLock { state in
            defer { state.dropped = 0 }
            return state.dropped
        }
    }

    @inlinable
    public var counts: (held: Int, written: UInt64, dropped: UInt64) {
        state.withLock { ($0.waiting, $0.written, $0.dropped) }
    }
}
