import Base
import Configuration
import Gossip
import OperatingSystem
import Selection
import Transport
import Trust

/// This node's identity towards peers, and how it verifies theirs. The identity is one snapshot that is replaced atomically on renewal, so
/// callers must not cache it.
package final class MeshTrust: Sendable {
    package let me: NodeID
    package let gate: PeerGate
    /// TLS for outgoing and for incoming links.
    package let clientTLS: TLSSource
    package let serverTLS: TLSSource
    package let files: IdentityFiles
    package let clocks = ClockSkewTable()
    private let caFile: String
    private let snapshot: Locked<Snapshot>

    private struct Snapshot {
        var identity: IdentityFiles.Identity
        /// The current key and its predecessors, newest first. Links established with any of them stay open.
        var keys: [IdentityKey]
    }

    /// Maximum number of keys retained.
    private static let maxCachedKeys = 4

    /// Application protocol between nodes.
    package static let applicationProtocol = "meshnode/1"

    /// - Parameters:
    ///   - ledger: Already loaded with the stored statements.
    ///   - admits: Throws if this node's operator has blocked an otherwise trusted peer.
    /// - Throws: Exit code 1, with one line that names the file and the problem.
    init(
        _ configuration: NodeConfiguration, ledger: TrustLedger,
        admits: @escaping @Sendable (NodeID) throws -> Void = { _ in }
    ) throws(CommandFailure) {
        let gate = PeerGate(ledger, admits: admits)
        self.gate = gate
        me = NodeID(site: configuration.site, node: configuration.node)
        caFile = configuration.trust.caFile
        files = IdentityFiles(
            certificateFile: configuration.trust.certificateFile, keyFile: configuration.trust.keyFile)
        let identity = try orFail(files.load)
        let key = IdentityKey(key: identity.key, certificate: identity.certificate)
        snapshot = Locked(Snapshot(identity: identity, keys: [key]))
        do throws(PeerRefusal) {
            // With an expired certificate, the node still serves its own users and renews it. An authority also replaces one that is not valid
            // yet.
            let earliest = configuration.trust.issuer == nil ? .min : identity.certificate.notBefore
            _ = try Self.check(
                identity, me, gate.current, now: min(max(PeerGate.now, earliest), identity.certificate.notAfter - 1))
        } catch {
            // A revoked node still starts, so that it can report the revocation to its operators.
            guard case .revoked = error else {
                let behind = Lifetime.text(seconds: RenewalSchedule(identity.certificate).issuedAt - PeerGate.now)
                let clock =
                    PeerGate.now < identity.certificate.notBefore
                    ? "; this machine's clock says \(Timestamp.text(seconds: wallSeconds())), at least \(behind) behind "
                        + "the issuer's: correct it (timedatectl)" : ""
                throw CommandFailure(
                    exitCode: 1, message: "certificate \(files.certificateFile) cannot be used: \(error)\(clock)")
            }
        }
        do throws(TransportError) {
            clientTLS = TLSSource(try Self.context(.client, files, gate, key.keyID))
            serverTLS = TLSSource(try Self.context(.server, files, gate, key.keyID))
        } catch { throw CommandFailure(exitCode: 1, message: error.message) }
    }

    package var federation: String { gate.federation }
    package var ledger: TrustLedger { gate.ledger }
    /// The identity currently presented to peers.
    package var current: IdentityFiles.Identity { snapshot.withLock { $0.identity } }

    /// The key that a link was established with, by the name of its TLS context: the peer has seen that key's certificate. Falls back to the
    /// current key.
    package func key(of link: String) -> IdentityKey {
        snapshot.withLock { snapshot in snapshot.keys.first { $0.keyID == link } ?? snapshot.keys[0] }
    }

    /// Why peers would reject our own certificate; nil if it is valid.
    package var localCertificateError: PeerRefusal? {
        do throws(PeerRefusal) {
            _ = try Self.check(current, me, gate.current)
            return nil
        } catch { return error }
    }

    /// The root that our own certificate chains to.
    package var ownRoot: [UInt8]? { try? Self.check(current, me, gate.current).root }

    /// Activates a renewed certificate and its staged key: first on disk, then for all new connections. Existing connections continue with the
    /// old one but take no new requests.
    package func adopt(_ identity: IdentityFiles.Identity) throws(TrustError) {
        do throws(PeerRefusal) {
            _ = try Self.check(identity, me, gate.current)
        } catch {
            throw TrustError(.unusableCertificate, "the certificate that was issued cannot be used: \(error)")
        }
        try files.commit(identity)
        try activate(identity)
    }

    /// Activates a valid certificate that a command has put in the place of this node's.
    ///
    /// - Returns: whether there was one.
    package func adoptReplacedCertificate() -> Bool {
        guard let identity = try? files.load(), identity.certificate.der != current.certificate.der,
            (try? Self.check(identity, me, gate.current)) != nil
        else { return false }
        return (try? activate(identity)) != nil
    }

    private func activate(_ identity: IdentityFiles.Identity) throws(TrustError) {
        let key = IdentityKey(key: identity.key, certificate: identity.certificate)
        snapshot.withLock { $0 = Snapshot(identity: identity, keys: [key] + $0.keys.prefix(Self.maxCachedKeys - 1)) }
        try swapContexts()
    }

    /// Applies a change of the ledger. If the roots changed, links are re-established and the roots file is rewritten.
    ///
    /// - Throws: If writing fails; the new roots are in effect regardless.
    package func refresh(bundleChanged: Bool) throws(TrustError) {
        gate.refresh()
        guard bundleChanged else { return }
        try swapContexts()
        try PublicFile.write(caFile, ledger.bundle.roots.flatMap(\.pem))
    }

    private func swapContexts() throws(TrustError) {
        let keyID = key(of: "").keyID
        do throws(TransportError) {
            let client = try Self.context(.client, files, gate, keyID)
            let server = try Self.context(.server, files, gate, keyID)
            clientTLS.replace(with: client)
            serverTLS.replace(with: server)
        } catch { throw TrustError(.unusableCertificate, error.message) }
    }

    private static func check(
        _ identity: IdentityFiles.Identity, _ me: NodeID, _ verifier: PeerVerifier, now: Int64 = PeerGate.now
    ) throws(PeerRefusal) -> PeerVerifier.Proof {
        try verifier.prove(
            leaf: identity.certificate, intermediates: identity.issuers, now: now,
            expected: (site: me.site, node: me.node))
    }

    private static func context(
        _ role: TLSContext.Role, _ files: IdentityFiles, _ gate: PeerGate, _ keyID: String
    ) throws(TransportError) -> TLSContext {
        var settings = TLSContext.Settings(
            role: role, verification: .custom { try gate.admit($0, isDialed: role == .client) })
        settings.name = keyID
        settings.certificateFile = files.certificateFile
        settings.keyFile = files.keyFile
        settings.applicationProtocols = [applicationProtocol]
        if role == .server {
            // Machines that are not yet nodes, and this node's jobs, have application protocols of their own.
            settings.openProtocols = [EnrolmentRoutes.applicationProtocol, AttachmentProtocol.name]
            settings.applicationProtocols += settings.openProtocols
        }
        settings.requiresTLS13 = true
        return try TLSContext(settings)
    }
}

extension MeshTrust {
    /// Loads this node's credentials and the stored statements of the federation's operator.
    package static func open(
        _ configuration: NodeConfiguration, _ log: Logger,
        admits: @escaping @Sendable (NodeID) throws -> Void = { _ in }
    ) throws(CommandFailure) -> (MeshTrust, StatementStore) {
        let store = StatementStore(directory: configuration.stateDirectory, log: log)
        let ledger = try orFail {
            TrustLedger(
                federation: configuration.federation, roots: try Certificate.load(pemFile: configuration.trust.caFile))
        }
        store.load(into: ledger, now: PeerGate.now)
        return (try MeshTrust(configuration, ledger: ledger, admits: admits), store)
    }

    /// Refuses the handshake with a peer that is blocked.
    package static func admit(_ peer: NodeID, _ blocks: Blocks) throws {
        guard let block = blocks.current?.peer(peer, nowSeconds: wallSeconds()) else { return }
        throw PeerBlocked(description: "\(peer) is blocked by this node's operator (block \(block.id) on \(block.subject))")
    }
}

/// The error for a handshake with a peer that is trusted but blocked.
struct PeerBlocked: Error, CustomStringConvertible {
    let description: String
}
