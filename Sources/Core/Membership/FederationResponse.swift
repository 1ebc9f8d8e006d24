import Base
import Gossip
import Trust

/// `GET /mesh/federation`: roots, members, admissions and revocations, as one node knows them.
package struct FederationResponse: Codable, Sendable {
    package struct LocalNode: Codable, Sendable {
        package var site: String
        package var node: String
        package var revoked: String?
        /// The digest of the certificate with which it issues others.
        package var issuer: String?
        package var renewals = 0
        package var failedRenewals = 0

        package init(_ id: NodeID) {
            site = id.site
            node = id.node
        }
    }

    package struct Bundle: Codable, Sendable {
        package var serial: UInt64
        @Time package var renewBefore: String?
        package var roots: [Root]
        var siteRoots: [String: [Root]] = [:]
    }

    package struct Root: Codable, Sendable {
        package var sha256: String
        package var subject: String
        @Time package var expires: String
    }

    package struct Member: Codable, Sendable {
        package var site: String
        package var node: String
        @OneOf<NodeState> package var state: String
        @Time package var certificateExpires: String?
        package var root: String?
        package var issues: Bool
        package var bundle: UInt64
        package var ledger: String?
        var api: String?

        package var name: String { "\(site)/\(node)" }
        package var isAlive: Bool { state == "alive" || state == "suspect" }
    }

    struct Admitted: Codable {
        var site: String
        var domains: [String]
        var nodes: Int
        var serial: UInt64
    }

    package struct Revoked: Codable, Sendable {
        package var site: String
        package var node: String?
        @Time package var revokedAt: String
        @Time package var expires: String
        package var reason: String
        var serial: UInt64
    }

    private enum CodingKeys: String, CodingKey {
        case federation, at
        case local = "self"
        case ledger, bundle, members, admissions, revocations, statements
    }

    package var federation: String
    @Time var at = Timestamp.now
    package var local: LocalNode
    package var ledger: String
    package var bundle: Bundle
    package var members: [Member]
    var admissions: [Admitted] = []
    package var revocations: [Revoked] = []
    package var statements: [String] = []
}

extension FederationResponse {
    package init(federation: String, local: LocalNode, ledger: TrustLedger, members: [Member]) {
        let current = ledger.bundle
        let bundle = Bundle(
            serial: current.serial, renewBefore: current.renewBefore.map { Timestamp.text(seconds: $0) },
            roots: current.roots.map(Root.init), siteRoots: current.siteRoots.mapValues { $0.map(Root.init) })
        self.init(federation: federation, local: local, ledger: ledger.digest, bundle: bundle, members: members)
        for held in ledger.held {
            statements.append(String(decoding: held.token, as: UTF8.self))
            let serial = held.statement.serial
            if case .admission(let body) = held.statement.body {
                admissions.append(Admitted(site: body.site, domains: body.domains, nodes: body.nodes, serial: serial))
            } else if case .revocation(let body) = held.statement.body {
                revocations.append(
                    Revoked(
                        site: body.site, node: body.node, revokedAt: Timestamp.text(seconds: body.revokedAt),
                        expires: Timestamp.text(seconds: body.expires), reason: body.reason, serial: serial))
            }
        }
    }
}

extension FederationResponse.Root {
    fileprivate init(_ root: Certificate) {
        let expires = Timestamp.text(seconds: max(0, root.notAfter))
        self.init(sha256: Digest.hex(root.thumbprint), subject: root.subject, expires: expires)
    }
}

extension FederationResponse.Member {
    /// - Parameter root: the digest of the root that vouches for it.
    package init(_ node: NodeView, root: String?) {
        let identity = node.identity
        self.init(
            site: node.id.site, node: node.id.node, state: node.state.rawValue,
            certificateExpires: identity.map { Timestamp.text(seconds: $0.certificateExpires) }, root: root,
            issues: identity?.issues ?? false, bundle: identity?.bundle ?? 0, ledger: identity?.ledger, api: identity?.api)
    }
}

/// `POST /mesh/federation/renew`.
package struct RenewalResponse: Codable, Sendable {
    var renewed = true
    package var issuedBy: String
    @Time package var certificateExpires: String

    package init(issuedBy: String, expires: Int64) {
        self.issuedBy = issuedBy
        certificateExpires = Timestamp.text(seconds: max(0, expires))
    }
}
