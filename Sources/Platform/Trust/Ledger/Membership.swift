/// What the statements say of who is a member.
extension TrustLedger {
    /// Whether a site was revoked as a whole, and has not been admitted since.
    public func isRevoked(site: String, now: Int64) -> Bool {
        revocation(site: site, node: "", notBefore: .max, now: now) != nil
    }

    /// The sites that are admitted now, sorted.
    public func memberSites(now: Int64) -> [String] {
        let admitted = held.compactMap {
            if case .admission(let admission) = $0.statement.body { admission.site } else { nil }
        }
        return admitted.filter { !isRevoked(site: $0, now: now) }
    }

    /// Whether a node has left, or its whole site is revoked. Nothing is expected at its address then. A node that the operator has
    /// revoked alone is usually replaced there.
    ///
    /// - Parameter lastSeenAt: seconds since 1970. A node that was seen well after it left has joined again.
    public func isGone(site: String, node: String, lastSeenAt: Int64, now: Int64) -> Bool {
        guard !isRevoked(site: site, now: now) else { return true }
        let found = revocation(site: site, node: node, notBefore: lastSeenAt - Self.leewaySeconds, now: now)
        return found?.node != nil && found?.reason == Revocation.departureReason
    }

    /// Whether all other nodes for which a site was admitted are revoked.
    public func isLastNode(_ node: String, of site: String) -> Bool {
        guard let admitted = admission(of: site)?.nodes else { return false }
        let revocations = held.compactMap { entry -> Revocation? in
            guard case .revocation(let revocation) = entry.statement.body, revocation.site == site else { return nil }
            return revocation
        }
        // An admission after the whole site's revocation counts its nodes anew.
        let since = revocations.first { $0.node == nil }?.revokedAt ?? 0
        let ended = revocations.filter { $0.reason != Revocation.replacementReason }
        let revoked = ended.count { $0.node != nil && $0.node != node && $0.revokedAt > since }
        return admitted - revoked <= 1
    }
}
