import Base
import CLinux
import Gossip
import OperatingSystem
import Synchronization
import Transport
import Trust

/// Decides which peers are admitted. Holds the current verifier, which changes with the ledger, and the certificates it has verified.
package final class PeerGate: Sendable {
    package let federation: String
    package let ledger: TrustLedger
    private let admits: @Sendable (NodeID) throws -> Void
    private let verifier: Locked<PeerVerifier>
    /// The roots and revocations of linked federations, by name.
    private let linked = Locked<[String: TrustLedger]>([:])
    private let verifiedCertificates = VerifiedCertificates()
    private let recent = Locked(RecentChains())
    /// Newly revoked nodes that are being notified; we may still connect to them.
    private let notifying = Locked<Set<NodeID>>([])
    /// Up to two nodes that have connected to us. One may be `doctor`, using this node's own certificate.
    private let callers = Locked<Set<NodeID>>([])
    /// Incremented on each ledger change, so that earlier checks are repeated.
    private let ledgerRound = Atomic<UInt64>(0)

    /// - Parameter admits: Throws if this node's operator has blocked an otherwise trusted peer.
    init(_ ledger: TrustLedger, admits: @escaping @Sendable (NodeID) throws -> Void = { _ in }) {
        self.admits = admits
        self.ledger = ledger
        federation = ledger.federation
        verifier = Locked(Self.verifier(ledger, [:]))
    }

    package static var now: Int64 { Int64(wallSeconds()) }

    private static func verifier(_ ledger: TrustLedger, _ linked: [String: TrustLedger]) -> PeerVerifier {
        let bundles = linked.mapValues(\.bundle)
        return PeerVerifier(federation: ledger.federation, bundle: ledger.bundle, linked: bundles) { identity, certificate in
            ledger.refusal(of: identity, certificate, now: now)
                ?? linked[identity.federation]?.refusal(of: identity, certificate, now: now)
        }
    }

    /// The current verifier.
    package var current: PeerVerifier { verifier.withLock { $0 } }
    package var round: UInt64 { ledgerRound.load(ordering: .acquiring) }

    /// Rebuilds the verifier after a ledger change, and drops the certificates that are no longer valid.
    package func refresh() {
        // Build under the lock, so that concurrent refreshes cannot leave the older state in effect.
        let fresh = verifier.withLock { verifier in
            verifier = Self.verifier(ledger, linked.withLock { $0 })
            return verifier
        }
        ledgerRound.add(1, ordering: .releasing)
        verifiedCertificates.retain { node, entry in
            let identity = try? fresh.verify(
                leaf: entry.leaf, intermediates: entry.intermediates, now: Self.now, expected: (node.site, node.node))
            return identity?.federation == node.federation ?? ledger.federation
        }
    }

    /// Admits the nodes of a linked federation by the roots and revocations in this ledger, which replaces an earlier one.
    package func link(_ ledger: TrustLedger) {
        linked.withLock { $0[ledger.federation] = ledger }
        refresh()
    }

    /// Nil until that federation's roots are read.
    package func ledger(ofLinked federation: String) -> TrustLedger? { linked.withLock { $0[federation] } }

    /// Allows outgoing connections to revoked nodes so that they can be notified, until `endRevocationNotice`.
    package func beginRevocationNotice(to nodes: [NodeID]) { notifying.withLock { $0.formUnion(nodes) } }
    package func endRevocationNotice(to nodes: [NodeID]) { notifying.withLock { $0.subtract(nodes) } }

    /// Verifies the peer of one handshake.
    ///
    /// - Parameter isDialed: Whether we initiated the connection.
    /// - Throws: `PeerRefusal`; for a revoked peer, a `TransportError` with that code, so that the peer is notified.
    package func admit(_ presented: PeerCertificates, isDialed: Bool) throws -> NodeID {
        let chain = [presented.leaf] + presented.intermediates
        let moment = RecentChains.Moment(round: round, second: Self.now)
        if let node = recent.withLock({ $0.node(of: chain, at: moment) }) { return try admit(node, isDialed: isDialed) }
        let leaf = try Certificate(der: presented.leaf)
        let intermediates = try presented.intermediates.map { try Certificate(der: $0) }
        let node: NodeID
        do throws(PeerRefusal) {
            let identity = try current.verify(leaf: leaf, intermediates: intermediates, now: moment.second)
            let isOurs = identity.federation == federation
            node = NodeID(federation: isOurs ? nil : identity.federation, site: identity.site, node: identity.node)
            verifiedCertificates.add(leaf, intermediates: intermediates, of: node)
        } catch {
            guard case .revoked = error else { throw error }
            if isDialed, let identity = try? SPIFFEID(of: leaf), identity.federation == federation {
                let node = NodeID(site: identity.site, node: identity.node)
                if notifying.withLock({ $0.contains(node) }) { return node }
            }
            throw TransportError(.revoked, "\(error)")
        }
        recent.withLock { $0.add(chain, of: node, at: moment) }
        return try admit(node, isDialed: isDialed)
    }

    private func admit(_ node: NodeID, isDialed: Bool) throws -> NodeID {
        try admits(node)
        if !isDialed { callers.withLock { if $0.count < 2 { $0.insert(node) } } }
        return node
    }

    package func wasCalled(byOtherThan me: NodeID) -> Bool { callers.withLock { $0.contains { $0 != me } } }

    /// Verifies the certificate in a node's identity record, as a peer's would be.
    ///
    /// - Parameters:
    ///   - encoded: Base64 DER.
    ///   - issuers: The intermediate certificates, in the same encoding.
    package func certificate(_ encoded: String, issuers: [String], of node: NodeID) throws(RecordRefusal) -> Certificate {
        let leaf: Certificate
        var intermediates: [Certificate] = []
        do throws(TrustError) {
            leaf = try Certificate(base64: encoded)
            for issuer in issuers { intermediates.append(try Certificate(base64: issuer)) }
        } catch { throw .malformed }
        do throws(PeerRefusal) {
            let identity = try current.verify(
                leaf: leaf, intermediates: intermediates, now: Self.now, expected: (site: node.site, node: node.node))
            // Records come only from our own federation; a linked federation's node of the same name is a different node.
            guard identity.federation == federation else {
                throw PeerRefusal.otherFederation(found: identity.federation, expected: federation)
            }
        } catch {
            switch error {
            case .expired: throw .expired
            case .revoked: throw .revoked
            // Other nodes may trust what we do not, or not yet.
            case .notYetValid, .untrustedChain, .weakKey, .unsuitableKey, .weakSignature, .outOfScope: throw .untrusted
            default: throw .wrongOrigin
            }
        }
        verifiedCertificates.add(leaf, intermediates: intermediates, of: node)
        return leaf
    }

    /// A certificate that a node has authenticated with here, if it is still valid.
    package func certificate(of node: NodeID, keyID: String) -> Certificate? {
        guard let found = verifiedCertificates.entry(of: node, keyID: keyID)?.leaf, Self.now < found.notAfter,
            node.federation != nil
                || ledger.revocation(site: node.site, node: node.node, notBefore: found.notBefore, now: Self.now) == nil
        else { return nil }
        return found
    }

    /// Whether a node's certificate chains to the federation's roots, and not only to its site's. Names signed by a site's own authority are that
    /// site's responsibility, and the federation must not reissue them.
    package func chainsToFederationRoot(_ certificate: Certificate, of node: NodeID) -> Bool {
        let bundle = ledger.bundle
        guard bundle.siteRoots[node.site] != nil else { return true }
        guard let presented = verifiedCertificates.entry(of: node, keyID: Digest.hex(certificate.thumbprint)) else {
            return false
        }
        let common = PeerVerifier(federation: federation, roots: bundle.roots)
        return (try? common.verify(leaf: presented.leaf, intermediates: presented.intermediates, now: Self.now)) != nil
    }

    /// The verified chain of an identity's certificate; nil if it is not valid here.
    package func proof(of identity: Identity) -> PeerVerifier.Proof? {
        guard let leaf = Self.decode(identity.certificate) else { return nil }
        return try? current.prove(
            leaf: leaf, intermediates: (identity.issuers ?? []).compactMap(Self.decode), now: Self.now)
    }

    /// Whether the ledger no longer admits a previously admitted node: it was revoked, or its root was removed.
    package func isWithdrawn(_ node: NodeID, _ identity: Identity) -> Bool {
        do throws(RecordRefusal) {
            _ = try certificate(identity.certificate, issuers: identity.issuers ?? [], of: node)
            return false
        } catch { return error == .revoked || error == .wrongOrigin }
    }

    package static func decode(_ encoded: String) -> Certificate? {
        try? Certificate(base64: encoded)
    }
}

/// The certificate chains that were verified within one second and one state of the ledger, in which the result cannot change. A burst of
/// requests opens many connections between the same two nodes, and OpenSSL takes milliseconds to parse and verify a chain.
struct RecentChains {
    struct Moment: Equatable {
        let round: UInt64
        let second: Int64
    }

    static let limit = 64

    private var moment: Moment?
    private var nodes: [[[UInt8]]: NodeID] = [:]

    func node(of chain: [[UInt8]], at now: Moment) -> NodeID? { now == moment ? nodes[chain] : nil }

    mutating func add(_ chain: [[UInt8]], of node: NodeID, at now: Moment) {
        if now != moment { (moment, nodes) = (now, [:]) }
        if nodes.count < Self.limit { nodes[chain] = node }
    }
}

/// Certificates that nodes have authenticated with, in a handshake or in their identity record. A node that renews has two for a while, and
/// signatures by either key are valid.
final class VerifiedCertificates: Sendable {
    struct Entry: Sendable {
        let keyID: String
        let leaf: Certificate
        let intermediates: [Certificate]
    }

    /// Maximum certificates per node (stored newest last), and maximum nodes.
    private static let maxPerNode = 8
    private static let maxNodes = 8192

    private let entriesByNode = Locked<[NodeID: [Entry]]>([:])

    func add(_ leaf: Certificate, intermediates: [Certificate], of node: NodeID) {
        let entry = Entry(keyID: Digest.hex(leaf.thumbprint), leaf: leaf, intermediates: intermediates)
        entriesByNode.withLock { entriesByNode in
            if entriesByNode[node] == nil, entriesByNode.count >= Self.maxNodes { entriesByNode.removeAll() }
            var entries = entriesByNode[node] ?? []
            // Move it to the end, so that the least recently used is evicted first.
            entries.removeAll { $0.keyID == entry.keyID }
            entries.append(entry)
            if entries.count > Self.maxPerNode { entries.removeFirst() }
            entriesByNode[node] = entries
        }
    }

    func entry(of node: NodeID, keyID: String) -> Entry? {
        entriesByNode.withLock { $0[node]?.first { $0.keyID == keyID } }
    }

    /// Drops the entries that are no longer valid. Entries added concurrently are kept.
    func retain(where isValid: (NodeID, Entry) -> Bool) {
        var invalid: [NodeID: Set<String>] = [:]
        for (node, entries) in entriesByNode.withLock({ $0 }) {
            for entry in entries where !isValid(node, entry) { invalid[node, default: []].insert(entry.keyID) }
        }
        guard !invalid.isEmpty else { return }
        entriesByNode.withLock { entriesByNode in
            for (node, keyIDs) in invalid {
                entriesByNode[node]?.removeAll { keyIDs.contains($0.keyID) }
                if entriesByNode[node]?.isEmpty == true { entriesByNode[node] = nil }
            }
        }
    }
}

/// Nodes whose clocks are so skewed that their records are rejected. They appear in no mesh view, so they are tracked here.
package final class ClockSkewTable: Sendable {
    package static let toleranceSeconds = 300.0
    private static let maximumNodes = 16
    private static let retentionNanoseconds: UInt64 = 180_000_000_000

    private let offsets = Locked<[NodeID: (seconds: Double, until: UInt64)]>([:])

    /// Records a node's clock offset from ours.
    package func note(_ node: NodeID, aheadSeconds: Double) {
        let now = mesh_monotonic_ns()
        offsets.withLock { offsets in
            offsets = offsets.filter { $0.value.until > now && $0.key != node }
            guard aheadSeconds.magnitude > Self.toleranceSeconds, offsets.count < Self.maximumNodes else { return }
            offsets[node] = (aheadSeconds, now + Self.retentionNanoseconds)
        }
    }

    /// Seconds by which each node's clock is ahead, keyed by `site/node`.
    package var current: [String: Double] {
        let now = mesh_monotonic_ns()
        return offsets.withLock { $0 }.reduce(into: [:]) { if $1.value.until > now { $0["\($1.key)"] = $1.value.seconds } }
    }
}
