import Configuration
import Gossip
import Trust

extension Revocation {
    /// A node can end its own membership only. Its site's ends with that of its last node.
    ///
    /// - Parameter nodes: the known members.
    package init(departureOf node: NodeID, certificate: Certificate, among nodes: [NodeID], ledger: TrustLedger) {
        let now = PeerGate.now
        let isLast = ledger.isLastNode(node.node, of: node.site) && !nodes.contains { $0.site == node.site && $0 != node }
        self.init(
            site: node.site, node: isLast ? nil : node.node, revokedAt: UInt64(clamping: now),
            expires: UInt64(clamping: Self.expiry(ofCertificatesUntil: certificate.notAfter, now: now)),
            reason: Self.departureReason)
    }

    /// Whether it is about this node or its whole site, given that both are of one federation.
    package func names(_ other: NodeID) -> Bool { site == other.site && (node == nil || node == other.node) }

    /// How long a revocation must be kept, given the end of the last certificate that it covers.
    package static func expiry(ofCertificatesUntil notAfter: Int64, now: Int64) -> Int64 {
        let latest = min(notAfter, now + Int64(Issuer.maximumValidSeconds))
        return max(now + Int64(Issuer.validSeconds), latest) + Int64(TrustConfiguration.maximumRenewalDays) * 86_400
            + TrustLedger.leewaySeconds
    }
}

extension [Revocation] {
    package func includes(_ node: NodeID) -> Bool {
        // Another federation's nodes are governed by its own operator.
        guard node.federation == nil else { return false }
        return contains { $0.names(node) }
    }
}

extension TrustLedger {
    /// The highest serial of the statements about a site; 0 if there are none.
    package func highestSerial(about site: String) -> UInt64 {
        held.map(\.statement).filter { $0.isAbout(site: site) }.map(\.serial).max() ?? 0
    }
}

extension Trust.Statement {
    /// Whether the statement admits or revokes `site` or one of its nodes.
    package func isAbout(site: String) -> Bool {
        switch body {
        case .admission(let admission): admission.site == site
        case .revocation(let revocation): revocation.site == site
        case .bundle: false
        }
    }
}
