import Base
import Trust

/// Caches token results, tracks the provider's outages and decides how to handle each caller. Pure: time is passed in.
struct IntrospectionMachine: Sendable {
    struct AcceptedEntry: Sendable {
        var identity: LoginIdentity
        /// Monotonic nanoseconds.
        var refreshAt: UInt64
        var freshUntil: UInt64
        var staleUntil: UInt64
        /// Failed queries since the last successful one.
        var failures = 0
    }

    struct RejectedEntry: Sendable {
        var refusal: TokenRefusal
        var until: UInt64
    }

    enum Step: Sendable, Equatable {
        case respond(Introspection)
        /// Return this result and refresh it in the background.
        case respondAndRefresh(Introspection)
        /// Start a query and wait for its result.
        case query
        /// Wait for another caller's query, which is in flight or queued.
        case wait
    }

    private let settings: TokenCacheSettings
    private(set) var accepted: BoundedTable<SHA256Digest, AcceptedEntry>
    private(set) var rejected: BoundedTable<SHA256Digest, RejectedEntry>
    /// Tokens with a query in flight.
    private(set) var inFlight: Set<SHA256Digest> = []
    /// The client that presented each unknown token being queried, and the number of such queries per client.
    private var clientByToken: [SHA256Digest: String] = [:]
    private(set) var queriesByClient: [String: Int] = [:]
    /// Unknown tokens are not queried before this time.
    private var outageUntil: UInt64 = 0
    private var outageMessage = ""
    private var consecutiveFailures = 0

    /// Fraction of an entry's lifetime after which it is refreshed in the background.
    static let refreshFraction = 0.8
    /// How long queries for unknown tokens pause after the provider was unreachable, in seconds.
    static let outageSeconds: UInt64 = 2
    /// Upper limit on the `Retry-After` from the provider, in seconds.
    static let maxOutageSeconds: UInt64 = 10
    /// Consecutive server errors that count as an outage. A single error may be specific to one token.
    static let failuresForOutage = 3
    /// Maximum backoff between failing queries for a known token, in seconds.
    static let refreshPauseSeconds = Backoff<UInt64>(first: 1, limit: 30)

    init(_ settings: TokenCacheSettings) {
        self.settings = settings
        accepted = BoundedTable(capacity: settings.maxAcceptedTokens)
        rejected = BoundedTable(capacity: settings.maxRejectedTokens)
    }

    /// - Parameter client: The network address that presents the token; nil exempts the caller from the per-client limit.
    mutating func onToken(_ digest: SHA256Digest, from client: String? = nil, now: UInt64, wall: UInt64) -> Step {
        if let entry = accepted.find(digest) {
            if entry.identity.expiresAt <= wall || entry.staleUntil <= now {
                accepted.remove(digest)
            } else {
                let cached = Introspection.active(entry.identity)
                // Wait only if the last query succeeded; otherwise the result would be stale anyway.
                let canUseCached = now < entry.freshUntil || entry.failures > 0 || outageUntil > now
                if now < entry.refreshAt || (inFlight.contains(digest) && canUseCached) { return .respond(cached) }
                if inFlight.contains(digest) { return .wait }
                if outageUntil > now { return .respond(cached) }
                inFlight.insert(digest)
                return canUseCached ? .respondAndRefresh(cached) : .query
            }
        } else if let entry = rejected.find(digest) {
            if entry.until > now { return .respond(.refused(entry.refusal)) }
            rejected.remove(digest)
        }
        if inFlight.contains(digest) { return .wait }
        if outageUntil > now { return .respond(unavailable(now)) }
        guard inFlight.count < settings.maxConcurrentQueries + settings.maxQueuedQueries else {
            return .respond(.unavailable(retryAfterSeconds: 1, "too many new users at once"))
        }
        if let client {
            let pending = queriesByClient[client] ?? 0
            guard pending < settings.maxQueriesPerClient else {
                return .respond(.unavailable(retryAfterSeconds: 1, "too many new tokens at once from your network address"))
            }
            queriesByClient[client] = pending + 1
            clientByToken[digest] = client
        }
        inFlight.insert(digest)
        return .query
    }

    mutating func knows(_ digest: SHA256Digest) -> Bool { accepted.find(digest) != nil }

    private mutating func endQuery(_ digest: SHA256Digest) {
        inFlight.remove(digest)
        guard let client = clientByToken.removeValue(forKey: digest), let pending = queriesByClient[client] else { return }
        queriesByClient[client] = pending > 1 ? pending - 1 : nil
    }

    /// - Returns: The result for the waiting callers.
    mutating func onResult(
        _ digest: SHA256Digest, _ outcome: Result<LoginIdentity, TokenRefusal>, now: UInt64, wall: UInt64
    ) -> Introspection {
        endQuery(digest)
        consecutiveFailures = 0
        outageUntil = 0
        switch outcome {
        case .success(let identity):
            rejected.remove(digest)
            // Expired by the local clock although the provider reports it active: accept it now, but do not cache it.
            let remainingSeconds = identity.expiresAt > wall ? identity.expiresAt - wall : 0
            guard remainingSeconds > 0 else {
                accepted.remove(digest)
                return .active(identity)
            }
            let lifetime = min(settings.boundedCacheSeconds, remainingSeconds)
            accepted.put(
                digest,
                AcceptedEntry(
                    identity: identity, refreshAt: now + UInt64(Double(lifetime) * Self.refreshFraction * 1e9),
                    freshUntil: now + lifetime * 1_000_000_000,
                    staleUntil: now + min(settings.boundedStaleSeconds, remainingSeconds) * 1_000_000_000))
            return .active(identity)
        case .failure(let refusal):
            accepted.remove(digest)
            rejected.put(digest, RejectedEntry(refusal: refusal, until: now + settings.refusalSeconds * 1_000_000_000))
            return .refused(refusal)
        }
    }

    /// Handles a slow response from the provider: a known user is served from the cache, as in an outage.
    mutating func onSlowResponse(_ digest: SHA256Digest, now: UInt64, wall: UInt64) -> LoginIdentity? {
        guard inFlight.contains(digest), let entry = accepted.find(digest), entry.identity.expiresAt > wall,
            entry.staleUntil > now
        else { return nil }
        accepted.update(digest) { $0.failures = max($0.failures, 1) }
        return entry.identity
    }

    /// Handles a failed query: known users are served from the cache, others must retry later.
    mutating func onFailure(_ digest: SHA256Digest, _ error: ServiceError, now: UInt64, wall: UInt64) -> Introspection {
        endQuery(digest)
        consecutiveFailures += 1
        if settings.pausesInOutage,
            error.code == .unreachable || error.code == .rateLimited || consecutiveFailures >= Self.failuresForOutage
        {
            let requested = UInt64(max(0, error.retryAfterSeconds ?? 0))
            outageUntil = now + min(max(requested, Self.outageSeconds), Self.maxOutageSeconds) * 1_000_000_000
            outageMessage = error.message
        }
        guard let entry = accepted.find(digest), entry.identity.expiresAt > wall, entry.staleUntil > now else {
            return .unavailable(retryAfterSeconds: retrySeconds(now), error.message)
        }
        accepted.update(digest) { entry in
            entry.failures += 1
            entry.refreshAt = now + Self.refreshPauseSeconds.pause(afterFailures: entry.failures) * 1_000_000_000
        }
        return .active(entry.identity)
    }

    private func unavailable(_ now: UInt64) -> Introspection {
        .unavailable(retryAfterSeconds: retrySeconds(now), outageMessage)
    }

    private func retrySeconds(_ now: UInt64) -> Int {
        outageUntil > now ? Int((outageUntil - now + 999_999_999) / 1_000_000_000) : Int(Self.outageSeconds)
    }
}

/// A fixed-capacity table. When it is full, a new entry evicts one that was not used recently (the clock algorithm).
package struct BoundedTable<Key: Hashable & Sendable, Value: Sendable>: Sendable {
    private struct Slot: Sendable {
        var key: Key
        var value: Value
        var wasUsed = false
    }

    let capacity: Int
    private var slotIndices: [Key: Int] = [:]
    private var slots: [Slot] = []
    private var evictionCursor = 0

    package init(capacity: Int) { self.capacity = max(1, capacity) }

    var count: Int { slots.count }

    package mutating func find(_ key: Key) -> Value? {
        guard let index = slotIndices[key] else { return nil }
        slots[index].wasUsed = true
        return slots[index].value
    }

    mutating func update(_ key: Key, _ change: (inout Value) -> Void) {
        guard let index = slotIndices[key] else { return }
        change(&slots[index].value)
    }

    package mutating func put(_ key: Key, _ value: Value) {
        if let index = slotIndices[key] {
            slots[index].value = value
        } else if slots.count < capacity {
            slotIndices[key] = slots.count
            slots.append(Slot(key: key, value: value))
        } else {
            while slots[evictionCursor].wasUsed {
                slots[evictionCursor].wasUsed = false
                evictionCursor = (evictionCursor + 1) % capacity
            }
            slotIndices[slots[evictionCursor].key] = nil
            slots[evictionCursor] = Slot(key: key, value: value)
            slotIndices[key] = evictionCursor
            evictionCursor = (evictionCursor + 1) % capacity
        }
    }

    package mutating func remove(_ key: Key) {
        guard let index = slotIndices.removeValue(forKey: key) else { return }
        let last = slots.count - 1
        if index != last {
            slots[index] = slots[last]
            slotIndices[slots[index].key] = index
        }
        slots.removeLast()
        if evictionCursor >= slots.count { evictionCursor = 0 }
    }
}
