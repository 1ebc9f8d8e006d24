import Base
import CLinux
import Trust

/// Receives entries after they are written, such as the system journal or a syslog server. Must not block.
public protocol AuditSink: Sendable {
    func take(_ entries: [AuditEntry])
}

/// Rotation and retention settings of the audit log.
public struct AuditSettings: Sendable, Equatable {
    /// Entries per file. A full file is archived as `audit-FIRST-LAST.db`, and the chain continues in a new one.
    public var entriesPerFile: UInt64 = 100_000
    /// Number of archives to retain. Older ones are deleted, and the deletion is itself logged.
    public var retainedFiles = 50

    public init() {}
}

/// The append-only, hash-chained log of security-relevant events at this node, stored in `audit.db`.
///
/// Events are queued without blocking and written in batches on the storage thread. Events that overflow the queue are counted, and the count is
/// logged.
public final class AuditLog: Sendable {
    private struct State {
        var refusals = RefusalCounter()
        /// Events that did not fit into the queue; a coalesced event counts with all its repeats.
        var lost: UInt64 = 0
        var isTicking = false
        var head: ChainHead
    }

    /// Maximum number of events waiting to be written.
    static let maxQueuedEvents = 4096

    let store: AuditStore
    let witnessed = Locked(WitnessedHeads())
    let log: @Sendable (String) -> Void
    private let state: Locked<State>
    private let queue = WriteQueue<AuditEvent>(limit: maxQueuedEvents)
    private let sinks: [any AuditSink]

    /// Opens or creates the log.
    ///
    /// - Parameters:
    ///   - directory: the node's state directory.
    ///   - sinks: receive each entry after it is written.
    ///   - log: receives error messages for the node's regular log.
    /// - Throws: if the file is unusable; the error says what to do.
    public init(
        directory: String, federation: String, site: String, node: String, settings: AuditSettings = AuditSettings(),
        thread: StorageThread, sinks: [any AuditSink] = [], log: @escaping @Sendable (String) -> Void = { _ in }
    ) throws(StorageError) {
        let owner = AuditOwner(federation: federation, site: site, node: node)
        let opened = try AuditFile.open(directory, owner, nowSeconds: mesh_realtime_ns() / 1_000_000_000)
        let (head, notice) = (opened.head, opened.notice)
        store = AuditStore(opened, directory: directory, owner: owner, settings: settings, thread: thread)
        state = Locked(State(head: head))
        self.sinks = sinks
        self.log = log
        if let notice {
            if head.sequence > 0 || notice.contains("damaged") { log(notice) }
            record(.audit, actor: "\(site)/\(node)", subject: "audit.db", detail: notice)
        }
    }

    /// Queues an event. Cheap, thread-safe and non-blocking.
    ///
    /// - Parameters:
    ///   - actor: who did it: an operator's name, a node, a network address. At most 256 bytes, like `subject`.
    ///   - subject: what it was done to.
    ///   - detail: a human-readable line of at most 1024 bytes. Must not contain secrets.
    public func record(_ kind: AuditKind, actor: String, subject: String = "", detail: String = "") {
        record(kind, actor: actor, subject: subject, detail: detail, at: mesh_realtime_ns() / 1_000_000)
    }

    func record(_ kind: AuditKind, actor: String, subject: String, detail: String, at now: UInt64) {
        let event = AuditEvent(kind, actor: actor, subject: subject, detail: detail, at: now)
        let (drain, tick): (Bool, Bool) = state.withLock { state in
            let due = kind.isCoalesced ? state.refusals.take(event) : [event]
            let drain = add(due, &state)
            let tick = !state.refusals.isEmpty && !state.isTicking
            if tick { state.isTicking = true }
            return (drain, tick)
        }
        if drain { Task { await self.drain() } }
        if tick { Task { await self.tick() } }
    }

    /// Queues events, and returns true if the caller must start a writer.
    private func add(_ events: [AuditEvent], _ state: inout State) -> Bool {
        let room = Self.maxQueuedEvents - queue.counts.held
        for event in events.dropFirst(room) { state.lost += event.count }
        return queue.put(Array(events.prefix(room)))
    }

    /// The newest written entry.
    public var head: ChainHead { state.withLock { $0.head } }

    /// Writes all queued and coalesced events, for shutdown and tests. Gives up after 2 s.
    public func flush() async {
        closeWindows(now: .max)
        for _ in 0..<400 where queue.hasWriter {
            await store.barrier()
            try? await Task.sleep(for: .milliseconds(5))
        }
    }

    // MARK: Writing

    /// Writes until the queue is empty.
    private func drain() async {
        repeat {
            let groups = queue.first(about: Self.maxQueuedEvents)
            if handleOutcome(await store.append(Array(groups.joined()))) {
                state.withLock { state in
                    queue.wrote(groups: groups.count)
                    reportLosses(&state)
                }
            } else {
                // The disk may be full. The events stay queued.
                try? await Task.sleep(for: .seconds(Self.retrySeconds))
            }
        } while !queue.stopIfEmpty()
    }

    private static let retrySeconds = 5

    private func reportLosses(_ state: inout State) {
        guard state.lost > 0 else { return }
        let detail = "\(state.lost) events were lost because the queue was full"
        state.lost = 0
        _ = add(
            [
                AuditEvent(
                    .audit, actor: "this node", subject: "audit.db", detail: detail, at: mesh_realtime_ns() / 1_000_000)
            ], &state)
    }

    /// Handles the outcome of a write. Returns false if it failed.
    private func handleOutcome(_ outcome: AuditStore.Outcome) -> Bool {
        switch outcome {
        case .written(let entries, let head, let notices):
            state.withLock { $0.head = head }
            for sink in sinks { sink.take(entries) }
            for notice in notices {
                log(notice)
                record(.audit, actor: "this node", subject: "audit.db", detail: notice)
            }
            return true
        case .failed(let error):
            log("the audit log cannot be written: \(error)")
            return false
        }
    }

    // MARK: Coalesced refusals

    /// Flushes coalesced refusals when their one-minute window ends.
    private func tick() async {
        repeat {
            try? await Task.sleep(for: .milliseconds(RefusalCounter.windowMilliseconds + 100))
            closeWindows(now: mesh_realtime_ns() / 1_000_000)
        } while keepsTicking
    }

    func closeWindows(now: UInt64) {
        let drain = state.withLock { state in add(state.refusals.closeWindows(now: now), &state) }
        if drain { Task { await self.drain() } }
    }

    private var keepsTicking: Bool {
        state.withLock { state in
            state.isTicking = !state.refusals.isEmpty
            return state.isTicking
        }
    }
}

extension AuditLog: DatabaseWriter {
    public var databaseName: String { AuditFile.name }
    public var waitingCount: Int { queue.counts.held }
}

/// Coalesces repeated refusals so that a persistent attacker cannot fill the disk. The first refusal of a kind is written at once, and repeats
/// within the next minute become one entry with a count. Only a few sources are tracked separately; the rest share one window.
///
/// It produces at most `2 * (maxDistinctKeys + 1)` entries a minute, whatever the input.
struct RefusalCounter: Sendable {
    private struct Key: Hashable, Sendable {
        let kind: AuditKind
        let actor: String
        let subject: String
    }

    private struct Window: Sendable {
        var until: UInt64
        /// The coalesced repeats after the first event.
        var repeats: AuditEvent?
    }

    static let windowMilliseconds: UInt64 = 60_000
    static let maxDistinctKeys = 8

    private var windows: [Key: Window] = [:]
    private var others: Window?

    /// Whether no window is open, so that no count is pending.
    var isEmpty: Bool { windows.isEmpty && others == nil }

    /// Counts a refusal.
    ///
    /// - Returns: the events to write now.
    mutating func take(_ event: AuditEvent) -> [AuditEvent] {
        var due = closeWindows(now: event.at)
        let key = Key(kind: event.kind, actor: event.actor, subject: event.subject)
        if var window = windows[key] {
            Self.count(event, in: &window)
            windows[key] = window
        } else if windows.count < Self.maxDistinctKeys {
            windows[key] = Window(until: event.at + Self.windowMilliseconds)
            due.append(event)
        } else if var window = others {
            Self.count(event, in: &window)
            window.repeats?.actor = "others"
            window.repeats?.subject = ""
            others = window
        } else {
            others = Window(until: event.at + Self.windowMilliseconds)
            due.append(event)
        }
        return due
    }

    /// Closes expired windows.
    ///
    /// - Parameter now: milliseconds since 1970; `.max` closes all windows.
    /// - Returns: the events to write, in a deterministic order.
    mutating func closeWindows(now: UInt64) -> [AuditEvent] {
        var due: [AuditEvent] = []
        // A window also expires if the clock was set back, so that none stays open too long.
        func hasExpired(_ window: Window) -> Bool { now >= window.until || window.until - now > Self.windowMilliseconds }
        for (key, window) in windows where hasExpired(window) {
            windows[key] = nil
            if let repeats = window.repeats { due.append(repeats) }
        }
        if let window = others, hasExpired(window) {
            others = nil
            if let repeats = window.repeats { due.append(repeats) }
        }
        return due.sorted { ($0.firstAt, $0.actor) < ($1.firstAt, $1.actor) }
    }

    private static func count(_ event: AuditEvent, in window: inout Window) {
        guard var repeats = window.repeats else {
            window.repeats = event
            return
        }
        repeats.count += 1
        repeats.at = max(repeats.at, event.at)
        repeats.detail = event.detail
        window.repeats = repeats
    }
}
