import APITypes
import Base
import Gossip
import Selection
import Storage
import Trust

/// A login at the users' page: a short-lived token with the role `user`, held in memory. Only replicas store it.
///
/// The token has the form of an API key and is looked up only after the keys, so that no other request pays for it.
package struct PageSession: Sendable {
    package static let lifetimeSeconds: UInt64 = 3600
    /// Maximum number of sessions of one user, and of all. Beyond the first, the user's oldest session ends.
    static let maxPerUser = 16
    static let maxCount = 16_384

    let owner: KeyOwner
    /// SHA-256 of the static token that opened the session, or the ID of the key that did. The session ends with either.
    let token: SHA256Digest?
    let key: String?
    let expiresAt: UInt64
}

extension KeyStore {
    /// Opens a session that has the caller's identity and the limits of the caller's key.
    package func openSession(for caller: Caller, nowSeconds: UInt64) async throws(APIError)
        -> (token: String, expiresAt: UInt64)
    {
        let identity = caller.user.identity
        do throws(AccessRefusal) {
            try checkRole(of: identity, nowSeconds: nowSeconds)
        } catch { throw APIError(403, type: "permission_error", code: "access_denied", error.description) }
        // A key does not show that its owner has been seen.
        let session = PageSession(
            owner: caller.key?.owner ?? follow(identity, seenAt: nowSeconds), token: caller.token, key: caller.key?.id,
            expiresAt: nowSeconds + PageSession.lifetimeSeconds)
        let text = KeyText.make(.session, site: site)
        let changes = try sessions.withLock { (sessions) throws(APIError) in
            var changes = [session.record(digest: .of(text))]
            sessions = sessions.filter { $0.value.expiresAt > Retention.seconds(nowSeconds) }
            let own = sessions.filter { $0.value.owner.subject == identity.subject }
            if own.count >= PageSession.maxPerUser, let oldest = own.min(by: { $0.value.expiresAt < $1.value.expiresAt }) {
                sessions[oldest.key] = nil
                changes.append(oldest.value.removal(digest: oldest.key))
            }
            guard sessions.count < PageSession.maxCount else {
                throw APIError(
                    503, type: "server_error", code: "too_many_sessions", "too many users are logged in: try again later",
                    retryAfterSeconds: 60)
            }
            sessions[SHA256Digest.of(text)] = session
            return changes
        }
        do throws(StorageError) { try await records?.publish(changes) } catch {
            throw .unsaved("the login could not be saved", error)
        }
        return (text, session.expiresAt)
    }

    /// Whether a token is a session's or a local user's login.
    package func isSessionToken(_ token: some Collection<UInt8>) -> Bool { KeyText.pageToken(token) != nil }

    package func closeSession(token: String) async throws(APIError) {
        let digest = SHA256Digest.of(token)
        try await closeSessions { $0.key == digest }
    }

    func closeSessions(where isClosed: ((key: SHA256Digest, value: PageSession)) -> Bool) async throws(APIError) {
        let closed = sessions.withLock { sessions in
            let closed = sessions.filter(isClosed)
            for digest in closed.keys { sessions[digest] = nil }
            return closed
        }
        do throws(StorageError) { try await records?.publish(closed.map { $0.value.removal(digest: $0.key) }) } catch {
            throw .unsaved("the login has ended, but that could not be saved", error)
        }
    }

    /// Authenticates a token that is no known key.
    ///
    /// - Parameter site: the one that the token names. A replica may have made the token under a name that this node never had.
    @inline(never)
    func identifySession(_ token: UnsafeRawBufferPointer, of site: String, digest: SHA256Digest, nowSeconds: UInt64)
        -> Authentication
    {
        if let caller = users?.caller(ofLogin: digest, nowSeconds: nowSeconds) { return .caller(caller) }
        guard site == self.site || formerSites.contains(site) else {
            return .refused(
                AuthenticationRefusal(
                    code: "key_of_other_site",
                    "this key was created at the site \(site) and is valid only there; this is \(self.site)"))
        }
        guard isSessionToken(token) else {
            return .refused(
                AuthenticationRefusal(
                    code: "invalid_key",
                    "unknown API key: it was revoked, or created at another node, or it expired long ago; "
                        + "create a new one, or ask this node's operator for one"))
        }
        let ended = Authentication.refused(AuthenticationRefusal(code: "login_ended", "your login has ended: log in again"))
        guard let session = sessions.withLock({ $0[digest] }), nowSeconds < session.expiresAt else { return ended }
        let found =
            session.key.map { identify(id: $0, nowSeconds: nowSeconds) }
            ?? identify(session.owner, token: session.token, nowSeconds: nowSeconds)
        switch found {
        case .caller(let caller):
            return .caller(Caller(user: caller.user, role: .user, key: caller.key, token: session.token))
        case .unknown: return ended
        case .refused, .unavailable: return found
        }
    }
}
