import APITypes
import Base
import CLinux
import Configuration
import Synchronization
import Transport
import Trust

/// Requests with an `Idempotency-Key`. Each runs once, and its response is replayed to retries.
///
/// The request does not depend on any one client: the first client reads the response as later ones do. Nothing is written to disk.
package final class IdempotentRequests: Sendable {
    /// Identifies a request, apart from its body.
    package struct Name: Codable, Hashable, Sendable {
        /// The caller's subject.
        package var caller: String
        /// The ID of the caller's API key. Another key may have fewer rights.
        var apiKey: String?
        package var path: String
        package var key: String
    }

    private struct Entry {
        let name: Name
        let username: String
        let body: SHA256Digest
        let response: SharedResponse
        /// When the response completed, in monotonic nanoseconds; nil while in flight.
        var endedAt: UInt64?
    }

    private struct Caller {
        /// The memory budget for the caller's responses, including those in flight.
        let budget: ByteBudget
        /// The oldest first.
        var entries: [Entry] = []
    }

    private struct State {
        var callers: [String: Caller] = [:]
        var isSweeping = false
    }

    /// How to handle a request.
    package enum Claim {
        /// The key is new: run the request.
        case first(SharedResponse, reader: Int)
        /// The response is cached or in flight.
        case replay(SharedResponse, reader: Int)
        /// The key was used with a different body.
        case bodyMismatch
        /// The cache has no room: run the request as if it had no key.
        case full
    }

    package let settings: IdempotencySettings
    /// One per event loop, in index order.
    package let workers: [Worker]
    private let responses: ByteBudget
    private let state = Locked(State())
    /// The number of requests served with a replayed response.
    package let replayed = Atomic<Int>(0)

    package init(_ settings: IdempotencySettings, workers: [Worker]) {
        self.settings = settings
        self.workers = workers
        responses = ByteBudget(bytes: settings.keptBytes)
    }

    /// The memory currently used by all responses.
    package var cachedBytes: Int { responses.inUse }

    private var retentionNanoseconds: UInt64 { UInt64(settings.keptSeconds) * 1_000_000_000 }

    private func isExpired(_ entry: Entry, _ now: UInt64) -> Bool {
        entry.endedAt.map { now > $0 && now - $0 > retentionNanoseconds } ?? false
    }

    /// - Parameters:
    ///   - username: lets an operator purge the entry by user.
    ///   - body: the digest of the request body.
    ///   - now: monotonic nanoseconds.
    package func claim(_ name: Name, username: String, body: SHA256Digest, now: UInt64) -> Claim {
        state.withLock { state in
            var caller =
                state.callers.removeValue(forKey: name.caller) ?? Caller(budget: ByteBudget(bytes: settings.bytesPerUser))
            defer { if !caller.entries.isEmpty { state.callers[name.caller] = caller } }
            caller.entries.removeAll { isExpired($0, now) }
            if let known = caller.entries.first(where: { $0.name == name }) {
                guard known.body == body else { return .bodyMismatch }
                guard let reader = known.response.join() else { return .full }
                return .replay(known.response, reader: reader)
            }
            if caller.entries.count >= settings.countPerUser {
                guard let oldest = caller.entries.firstIndex(where: { $0.endedAt != nil }) else { return .full }
                caller.entries.remove(at: oldest)
            }
            let response = SharedResponse(callerBudget: caller.budget, totalBudget: responses)
            guard let reader = response.join() else { return .full }
            caller.entries.append(Entry(name: name, username: username, body: body, response: response))
            return .first(response, reader: reader)
        }
    }

    /// A request that runs here, or whose response is held here.
    func find(_ name: Name, now: UInt64) -> (body: SHA256Digest, response: SharedResponse)? {
        let entry = state.withLock { $0.callers[name.caller]?.entries.first { $0.name == name && !isExpired($0, now) } }
        return entry.map { ($0.body, $0.response) }
    }

    /// Evicts the caller's oldest responses to make room for more of an in-flight one.
    func makeRoom(_ name: Name, _ bytes: Int) {
        guard bytes > 0 else { return }
        state.withLock { state in
            guard let budget = state.callers[name.caller]?.budget else { return }
            while budget.inUse + bytes > budget.bytes,
                let oldest = state.callers[name.caller]?.entries.firstIndex(where: { $0.endedAt != nil })
            {
                state.callers[name.caller]?.entries.remove(at: oldest)
            }
        }
    }

    /// Marks a response as complete and available to retries.
    ///
    /// - Returns: true if the caller must now call `sweep` periodically until it returns false.
    package func store(_ name: Name, _ response: SharedResponse, now: UInt64) -> Bool {
        state.withLock { state in
            guard let index = state.callers[name.caller]?.entries.firstIndex(where: { $0.response === response }) else {
                return false
            }
            state.callers[name.caller]?.entries[index].endedAt = now
            defer { state.isSweeping = true }
            return !state.isSweeping
        }
    }

    /// Whether a request still runs for one of the users with such a name. It may have outlasted its client's connection.
    package func hasRun(where isUser: (String) -> Bool) -> Bool {
        state.withLock { state in
            state.callers.values.contains { $0.entries.contains { $0.endedAt == nil && isUser($0.username) } }
        }
    }

    /// Drops the entry, so that the next request with this key runs again.
    func forget(_ name: Name, _ response: SharedResponse) {
        remove(of: name.caller) { $0.response === response }
    }

    /// Removes expired responses.
    ///
    /// - Returns: whether any remain that will expire later.
    func sweep(now: UInt64) -> Bool {
        remove { isExpired($0, now) }
        return state.withLock { state in
            state.isSweeping = state.callers.values.contains { $0.entries.contains { $0.endedAt != nil } }
            return state.isSweeping
        }
    }

    /// Removes the matching entries of one caller, or of all, and returns their number.
    @discardableResult
    private func remove(of subject: String? = nil, where matches: (Entry) -> Bool) -> Int {
        state.withLock { state in
            var count = 0
            for caller in state.callers.keys.filter({ subject == nil || $0 == subject }) {
                let before = state.callers[caller]?.entries.count ?? 0
                state.callers[caller]?.entries.removeAll(where: matches)
                count += before - (state.callers[caller]?.entries.count ?? 0)
                if state.callers[caller]?.entries.isEmpty == true { state.callers[caller] = nil }
            }
            return count
        }
    }
}

extension IdempotentRequests: PersonalStore {
    package var storeName: String { "answersForRetries" }

    package func purge(user: String) async throws -> Int {
        remove { $0.name.caller == user || $0.username.lowercased() == user.lowercased() }
    }
}

extension IdempotentRequests {
    /// The single execution of a request that its clients share.
    package struct Run: Sendable {
        package let name: Name
        let response: SharedResponse
    }

    /// Runs a request on the worker of its first client. It is cancelled when no client waits for the response any more.
    ///
    /// - Parameter respond: runs the request and writes the response to the sink.
    package func start(
        _ run: Run, _ text: RequestBox, on worker: Int,
        _ respond: @escaping @Sendable (RequestBytes, SharedSink, RequestCancellation, WorkerContext) async -> Void
    ) {
        workers[worker].spawn { await self.execute(run, text, $0, respond) }
    }

    /// Moves a request into the task that runs it.
    package final class RequestBox: Sendable {
        private let text: Locked<RequestText?>
        init(_ text: consuming RequestText) { self.text = Locked(text) }
        func take() -> RequestText? { text.withLock { $0.take() } }
    }

    /// Interval between checks that a client is still waiting.
    private static let pollNanoseconds: UInt64 = 1_000_000_000
    /// Interval between sweeps for expired responses. An expired response is never served, swept or not.
    private static let sweepNanoseconds: UInt64 = 10_000_000_000

    /// Runs a request, then caches or drops its response.
    private func execute(
        _ run: Run, _ text: RequestBox, _ context: WorkerContext,
        _ respond: @Sendable (RequestBytes, SharedSink, RequestCancellation, WorkerContext) async -> Void
    ) async {
        let response = run.response
        let cancellation = RequestCancellation(loop: context.loop)
        let sink = SharedSink(self, run, cancellation)
        let maxPatience = run.name.key.hasPrefix(ConnectKey.prefix) ? ConnectKey.patienceSeconds : .max
        let graceNanoseconds = UInt64(min(settings.patienceSeconds, maxPatience)) * 1_000_000_000
        let ticker = Ticker(loop: context.loop, every: Self.pollNanoseconds) {
            guard response.isAbandoned(for: graceNanoseconds, now: context.loop.now) else { return true }
            cancellation.receiverLeft()
            return false
        }
        if let text = text.take(), let client = try? RequestBytes(text) {
            await respond(client, sink, cancellation, context)
        }
        ticker.stop()
        if !sink.isComplete || !response.settle(where: Self.isCacheable) {
            forget(run.name, response)
        } else if store(run.name, response, now: context.loop.now) {
            workers[context.index].spawn { await self.sweepUntilEmpty($0) }
        }
        response.end(isComplete: sink.isComplete)
    }

    private func sweepUntilEmpty(_ context: WorkerContext) async {
        let alarm = Alarm(loop: context.loop)
        repeat { await alarm.sleep(nanoseconds: Self.sweepNanoseconds) } while sweep(now: context.loop.now)
    }

    func begin(_ head: SharedResponse.Head, _ run: Run) {
        makeRoom(run.name, run.response.bytesToCharge(for: head.size))
        run.response.begin(head)
    }

    /// - Returns: as `SharedResponse.offer`.
    func offer(_ chunk: UnsafeRawBufferPointer, _ run: Run) -> Bool {
        makeRoom(run.name, run.response.bytesToCharge(for: chunk.count))
        let hasRoom = run.response.offer(chunk)
        if run.response.isTooLong { forget(run.name, run.response) }
        return hasRoom
    }

    /// Whether to replay the response to a retry. Errors are not cached: they are cheap to repeat and may have cleared.
    static func isCacheable(_ head: SharedResponse.Head, _ body: [UInt8]) -> Bool {
        guard (200..<300).contains(head.status) else { return false }
        return !(head.isEventStream && containsErrorEvent(body))
    }

    /// Whether the stream contains an error event. Text inside an event's JSON cannot match, because its quotes are escaped.
    static func containsErrorEvent(_ events: [UInt8]) -> Bool {
        let marks: [StaticString] = ["data: {\"error\":", "event: error\n", "event: response.failed\n"]
        return events.withUnsafeBytes { events in
            marks.contains { memmem(events.baseAddress, events.count, $0.utf8Start, $0.utf8CodeUnitCount) != nil }
        }
    }
}
