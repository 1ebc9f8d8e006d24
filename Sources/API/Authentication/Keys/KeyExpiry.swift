import APITypes
import Base
import Gossip
import OperatingSystem
import Selection
import Storage

/// The end of keys: who is warned of it, and how it is put off.
extension KeyStore {
    /// How long before its end a key causes a warning, and how long after its last use it counts as in use.
    private static let warningSeconds: UInt64 = 14 * 86_400

    /// The keys in use that end soon or have just ended, the earliest first.
    ///
    /// - Parameter subject: the required owner; nil for any.
    package func expiring(of subject: String?, nowSeconds: UInt64) -> [APIKey] {
        // Where all keys are short-lived, a new one must still end the warning.
        let horizon = nowSeconds + min(Self.warningSeconds, UInt64(settings.maximumDays) * 86_400 / 2)
        let keys = state.withLock { state in subject.map(state.keys(of:)) ?? Array(state.byID.values) }
        let ending = keys.filter { $0.expiresAt < horizon }
        return ending.filter { key in
            nowSeconds < key.used.lastUsedAt + Self.warningSeconds
                && refusal(of: key.owner, token: key.token, nowSeconds: nowSeconds) == nil
        }.sorted { ($0.expiresAt, $0.id) < ($1.expiresAt, $1.id) }
    }

    /// Says why a key has got less time than was asked for, if it has.
    package func lifetimeWarnings(of key: APIKey, asked seconds: UInt64?, nowSeconds: UInt64) -> [String] {
        guard let seconds, key.expiresAt < nowSeconds + seconds else { return [] }
        let isMaximum = key.expiresAt >= nowSeconds + UInt64(settings.maximumDays) * 86_400
        let limit =
            isMaximum
            ? "\(counted(settings.maximumDays, "day")) (keys.maximumDays)"
            : "\(counted(settings.reauthenticationDays, "day")) after your login (keys.reauthenticationDays)"
        return ["the key's lifetime is cut to this node's limit of \(limit)"]
    }

    /// Gives a key the lifetime of a new one, also after its end. It never shortens one.
    ///
    /// - Returns: nil if there is no such key.
    package func extend(_ id: String, seconds: UInt64?, nowSeconds: UInt64) async throws(APIError) -> APIKey? {
        guard let key = state.withLock({ $0.byID[id] }) else { return nil }
        guard key.isExtendable else {
            throw APIError(
                409, code: "key_not_extendable",
                "key \(id) depends on a login at an identity provider: its owner must log in and create a new one")
        }
        if let refusal = refusal(of: key.owner, token: key.token, nowSeconds: nowSeconds) {
            throw APIError(409, code: "key_not_extendable", "key \(id) would still not work: \(refusal.message)")
        }
        let expiresAt = try expiry(after: seconds, of: key.owner.current.user.identity, nowSeconds: nowSeconds)
        do throws(StorageError) {
            try await storage.extend(id, until: expiresAt)
            try await records?.publish([key.extended(until: expiresAt).record])
        } catch {
            log(.error, "a key could not be saved: \(error)")
            throw .unsaved("the key could not be saved", error)
        }
        return state.withLock { state in
            // It may have been revoked meanwhile.
            guard let extended = state.byID[id]?.extended(until: expiresAt) else { return nil }
            state.insert(extended)
            return extended
        }
    }
}

extension APIKey {
    /// False for the key of a person with an identity provider, which must confirm them again.
    package var isExtendable: Bool { owner.current.user.identity.isProgram }

    package var extendCommand: String { "meshnode keys extend \(id)" }

    @inline(never)
    func expiryRefusal() -> AuthenticationRefusal {
        let advice = isExtendable ? "ask this node's operator to run: \(extendCommand)" : "log in and create a new one"
        return AuthenticationRefusal(code: "key_expired", "this key has expired; \(advice)")
    }

    func extended(until end: UInt64) -> APIKey {
        APIKey(
            id: id, name: name, digest: digest, owner: owner, token: token, createdAt: createdAt,
            expiresAt: max(expiresAt, end), limits: limits, use: used)
    }
}
