import Base
import CLinux
import Glibc

/// Resolves host names on a few threads so that loops never block. Concurrent requests for a name share one lookup.
///
/// Addresses are cached for 30 s and failures for 5 s, since `getaddrinfo` reports no TTL. While the name server does not respond, a name keeps
/// its last addresses.
public final class Resolver: Sendable {
    /// The addresses of a name; empty if it has none, nil if the name server did not answer.
    typealias LookUp = @Sendable (String) -> [[UInt8]]?

    /// Runs its argument on a new thread; returns false if none could be created.
    typealias Start = @Sendable (@escaping @Sendable () -> Void) -> Bool

    public static let shared = Resolver(lookUp: systemAddresses)

    static let maxThreads = 8
    static let maxNames = 4096
    /// Nanoseconds to wait for fresh addresses when stale ones are available.
    private static let refreshWait: UInt64 = 250_000_000

    private struct Entry {
        var addresses: [[UInt8]] = []
        var expires: UInt64 = 0
        /// When the pending lookup was requested; nil if there is none.
        var requestedAt: UInt64?
        var waiters: [ObjectIdentifier: OneShotWaiter] = [:]
    }

    private struct State {
        var entries: [String: Entry] = [:]
        var queue: [String] = []
        var threads = 0
    }

    private let state = Locked(State())
    private let lookUp: LookUp
    private let start: Start
    private let cacheNanoseconds: UInt64

    init(
        cacheNanoseconds: UInt64 = 30_000_000_000,
        start: @escaping Start = { startThread(name: "resolver", stackBytes: 256 << 10, $0) }, lookUp: @escaping LookUp
    ) {
        self.start = start
        self.cacheNanoseconds = cacheNanoseconds
        self.lookUp = lookUp
    }

    /// All addresses of a host, in the system's order of preference; at least one.
    ///
    /// - Parameter deadline: monotonic nanoseconds.
    public func resolve(_ target: HostAndPort, for client: RequestCancellation, deadline: UInt64)
        async throws(TransportError)
        -> [SocketAddress]
    {
        let port = UInt16(clamping: target.port)
        if let literal = SocketAddress(literal: target.host, port: port) { return [literal] }
        let (host, waiter) = (target.host, OneShotWaiter())
        var outcome = OneShotWaiter.Outcome.granted
        if let until = try enqueue(host, waiter, now: client.loop.now).get() {
            outcome = await waiter.wait(for: client, deadline: min(until, deadline))
        }
        let found = state.withLock { state in
            state.entries[host]?.waiters[ObjectIdentifier(waiter)] = nil
            return state.entries[host]?.addresses ?? []
        }
        if let reason = client.reason { throw reason }
        guard !found.isEmpty else {
            let detail = outcome == .timedOut ? ": the name server did not answer in time" : ""
            throw TransportError(.unknownHost, "no address is known for host \(host)\(detail)")
        }
        return found.map { SocketAddress(bytes: $0, port: port) }
    }

    /// - Returns: the deadline for waiting on the lookup; nil if the cache has the result.
    private func enqueue(_ host: String, _ waiter: OneShotWaiter, now: UInt64) -> Result<UInt64?, TransportError> {
        state.withLock { state in
            if let entry = state.entries[host], entry.expires > now { return .success(nil) }
            if state.entries[host]?.requestedAt == nil {
                if state.entries.count >= Self.maxNames {
                    state.entries = state.entries.filter { $0.value.requestedAt != nil }
                }
                if state.threads < Self.maxThreads, start({ self.work() }) { state.threads += 1 }
                guard state.threads > 0, state.entries.count < Self.maxNames else {
                    let isKnown = state.entries[host]?.addresses.isEmpty == false
                    return isKnown
                        ? .success(nil) : .failure(TransportError(.system, "no thread is free to look up \(host)"))
                }
                state.entries[host, default: Entry()].requestedAt = now
                state.queue.append(host)
            }
            state.entries[host]?.waiters[ObjectIdentifier(waiter)] = waiter
            guard let entry = state.entries[host], !entry.addresses.isEmpty else { return .success(.max) }
            return .success((entry.requestedAt ?? now) + Self.refreshWait)
        }
    }

    private func work() {
        while let host = nextHost() {
            let found = lookUp(host)
            let lifetime = found?.isEmpty == false ? cacheNanoseconds : cacheNanoseconds / 6
            let waiters = state.withLock { state in
                let old = state.entries[host] ?? Entry()
                state.entries[host] = Entry(addresses: found ?? old.addresses, expires: mesh_monotonic_ns() + lifetime)
                return old.waiters
            }
            for waiter in waiters.values { waiter.grant() }
        }
    }

    /// The next host to resolve; nil ends the thread.
    private func nextHost() -> String? {
        state.withLock { state in
            guard state.queue.isEmpty else { return state.queue.removeFirst() }
            state.threads -= 1
            return nil
        }
    }

    /// `AI_ADDRCONFIG` drops the addresses of a family that the machine has only on loopback, even those of `localhost`.
    @Sendable private static func systemAddresses(_ host: String) -> [[UInt8]]? {
        if let found = systemAddresses(host, flags: Int32(AI_ADDRCONFIG)), !found.isEmpty { return found }
        return systemAddresses(host, flags: 0)
    }

    private static func systemAddresses(_ host: String, flags: Int32) -> [[UInt8]]? {
        var hints = addrinfo()
        hints.ai_socktype = Int32(SOCK_STREAM.rawValue)
        hints.ai_flags = flags
        var list: UnsafeMutablePointer<addrinfo>?
        let result = getaddrinfo(host, nil, &hints, &list)
        guard result == 0 else { return [EAI_AGAIN, EAI_SYSTEM, EAI_MEMORY].contains(result) ? nil : [] }
        defer { freeaddrinfo(list) }
        var found: [[UInt8]] = []
        var next = list
        while let entry = next, found.count < 16 {
            if let raw = entry.pointee.ai_addr, let address = SocketAddress(raw), !found.contains(address.bytes) {
                found.append(address.bytes)
            }
            next = entry.pointee.ai_next
        }
        return found
    }
}
