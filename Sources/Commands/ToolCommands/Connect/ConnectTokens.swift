import APITypes
import Base
import CLinux
import ClientCommands
import OperatingSystem
import Transport

/// Provides the user's token for each node: an explicitly given token, or those of the stored login.
final class ConnectTokens: Sendable {
    private struct Entry {
        var result: Result<StoredToken, CommandFailure>
        /// When to read the token file again, in monotonic nanoseconds.
        var refreshAt: UInt64
        var mayRenewAt: UInt64 = 0
    }

    let explicitToken: String?
    private let store: TokenStore
    private let federation: String
    private let entries = Locked<[String: Entry]>([:])
    /// The stored refresh token and its replacement, which may not have been saved if the disk is full.
    private let rotation = Locked<(stored: String, current: String)?>(nil)

    /// The user's own token, if other sites may be asked whether they know it. The question would let them guess a weak token offline.
    var provableToken: String? {
        guard let explicitToken, TokenStrength.isRandom(Array(explicitToken.utf8)) else { return nil }
        return explicitToken
    }

    init(explicitToken: String?, store: TokenStore, federation: String) {
        self.explicitToken = explicitToken
        self.store = store
        self.federation = federation
    }

    /// Returns the token for a node. Waits only if no valid token is cached.
    func token(for node: String) async throws(CommandFailure) -> String {
        if let explicitToken { return explicitToken }
        let (cached, isDue) = entries.withLock { entries in
            let isDue = entries[node]?.refreshAt ?? 0 <= mesh_monotonic_ns()
            if isDue { entries[node]?.refreshAt = .max }
            return (entries[node]?.result, isDue)
        }
        switch cached {
        case .success(let token) where token.isValid(now: Int64(wallSeconds())):
            if isDue { Task.detached { _ = await self.read(node, renewing: false) } }
            return token.accessToken
        case .failure(let failure) where !isDue: throw failure
        default: return try await read(node, renewing: false).get().accessToken
        }
    }

    /// Replaces a token that a node rejected although it seems valid, which can happen with clock skew.
    ///
    /// - Returns: whether a retry with another token is possible.
    func replace(_ rejected: String, for node: String) async -> Bool {
        guard explicitToken == nil, let entry = entries.withLock({ $0[node] }) else { return false }
        guard (try? entry.result.get().accessToken) == rejected else { return true }
        guard entry.mayRenewAt <= mesh_monotonic_ns() else { return false }
        _ = await read(node, renewing: true)
        return true
    }

    func summary(for node: String) async -> String {
        guard explicitToken == nil else { return "a user-supplied token" }
        switch await read(node, renewing: false) {
        case .success(let token): return "logged in; the token is renewed before \(Timestamp.text(seconds: token.expires))"
        case .failure(let failure): return failure.message
        }
    }

    private func read(_ node: String, renewing: Bool) async -> Result<StoredToken, CommandFailure> {
        let (result, seconds) =
            await onThread { self.readNow(node, renewing: renewing) }
            ?? (.failure(CommandFailure(exitCode: 1, message: "cannot start a thread to read the login")), 1)
        let now = mesh_monotonic_ns()
        entries.withLock {
            $0[node] = Entry(
                result: result, refreshAt: now + seconds * 1_000_000_000,
                mayRenewAt: renewing ? now + 10_000_000_000 : $0[node]?.mayRenewAt ?? 0)
        }
        return result
    }

    /// - Returns: the result, and how many seconds it may be cached.
    private func readNow(_ node: String, renewing: Bool) -> (Result<StoredToken, CommandFailure>, UInt64) {
        var provider = LoginTokenProvider(store)
        var unsaved: StoredToken?
        provider.refresh = { (login, stored, now) throws(AuthorizationServer.Failure) in
            let current = self.rotation.withLock { $0?.stored == stored ? $0?.current : nil } ?? stored
            let tokens = try login.refresh(current, now: now)
            if let next = tokens[IssuerClient.scope]?.refreshToken { self.rotation.withLock { $0 = (stored, next) } }
            return tokens
        }
        provider.onRenewal = { unsaved = $0 }
        do {
            return (.success(try provider.token(node: node, federation: federation, forceRenewal: renewing).token), 30)
        } catch {
            // On a full disk the renewed token is kept in memory.
            if let unsaved { return (.success(unsaved), 3600) }
            guard (try? store.read())?.federations[federation] == nil else { return (.failure(error), 2) }
            return (.failure(CommandFailure(exitCode: 1, message: "not logged in; run: meshnode login --node \(node)")), 2)
        }
    }
}
