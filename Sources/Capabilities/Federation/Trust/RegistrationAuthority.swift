import Base
import Configuration
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Trust

/// Makes a node a registration authority: an issuing certificate and its key. The files are reloaded when they change, so that the issuer can be
/// replaced while the node runs.
package final class RegistrationAuthority: Sendable {
    private struct Loaded {
        var issuer: Issuer?
        /// The stamps of the two files when they were read.
        var stamps: [FileStamp?]
    }

    private let files: CertificateConfiguration
    private let federation: String
    private let log: Logger
    private let loaded: Locked<Loaded>

    /// - Throws: Exit code 1, with one line that names the unusable file.
    package init(_ files: CertificateConfiguration, federation: String, log: Logger) throws(CommandFailure) {
        self.files = files
        self.federation = federation
        self.log = log
        let stamps = FileStamp.of(files)
        do throws(TrustError) {
            let issuer = try Issuer(certificateFile: files.certificateFile, keyFile: files.keyFile)
            guard issuer.federation == federation else {
                throw TrustError(
                    .unusableCertificate,
                    "\(files.certificateFile) issues for the federation \(issuer.federation), not for \(federation)")
            }
            loaded = Locked(Loaded(issuer: issuer, stamps: stamps))
        } catch { throw CommandFailure(exitCode: 1, message: "\(error)") }
    }

    /// The current issuer.
    package var issuer: Issuer? { loaded.withLock { $0.issuer } }
    var isReady: Bool { issuer.map { PeerGate.now < $0.certificate.notAfter } ?? false }

    /// Reloads the files if they have changed. The previous issuer stays active while they do not match (only one was replaced so far), or while
    /// nodes would not trust what they sign.
    func reload(_ gate: PeerGate) {
        let stamps = FileStamp.of(files)
        let before = loaded.withLock { $0 }
        guard stamps != before.stamps else { return }
        do throws(TrustError) {
            let replacement = try Issuer(certificateFile: files.certificateFile, keyFile: files.keyFile)
            guard replacement.federation == federation else {
                throw TrustError(.unusableCertificate, "it belongs to the federation \(replacement.federation)")
            }
            try Self.verifyTrusted(replacement, gate)
            loaded.withLock { $0 = Loaded(issuer: replacement, stamps: stamps) }
            log.warning(
                "certificates are issued by \(replacement.certificate.subject) from now on (\(Self.name(replacement)))")
        } catch {
            log.finding(.issuer).warnThrottled(
                "issuer \(error.message)", "the issuer in \(files.certificateFile) is not in use yet: \(error)")
        }
    }

    /// Issues a test certificate and verifies it as all nodes will.
    private static func verifyTrusted(_ issuer: Issuer, _ gate: PeerGate) throws(TrustError) {
        let id = try SPIFFEID(federation: issuer.federation, site: "trial", node: "trial")
        let leaf = try issuer.issue(id: id, publicKey: try PrivateKey.generate().publicKey(), validSeconds: 60)
        do throws(PeerRefusal) {
            _ = try gate.current.verify(leaf: leaf, intermediates: issuer.chain, now: PeerGate.now)
        } catch { throw TrustError(.unusableCertificate, "nodes would refuse what it signs: \(error)") }
    }

    /// An issuer's abbreviated thumbprint.
    package static func name(_ issuer: Issuer) -> String { String(Digest.hex(issuer.certificate.thumbprint).prefix(16)) }
}

/// Limits how often a node may renew its certificate here, with one token bucket per node. Each renewal costs a signature and an audit log entry.
final class RenewalLimiter: Sendable {
    /// The burst size, and the refill rate per minute.
    static let burst = 120.0
    static let perMinute = 2.0
    /// Maximum number of nodes tracked.
    static let maxNodes = 8192

    private struct Bucket {
        var level: Double
        /// Monotonic nanoseconds.
        var at: UInt64
    }

    private let buckets = Locked<[NodeID: Bucket]>([:])

    /// Whether one more renewal is allowed now; if so, counts it.
    ///
    /// - Parameter now: Monotonic nanoseconds.
    func allow(_ node: NodeID, now: UInt64) -> Bool {
        buckets.withLock { buckets in
            if buckets.count >= Self.maxNodes, buckets[node] == nil { buckets.removeAll() }
            var bucket = buckets[node] ?? Bucket(level: Self.burst, at: now)
            let minutes = now > bucket.at ? Double(now - bucket.at) / 60e9 : 0
            bucket.level = min(Self.burst, bucket.level + minutes * Self.perMinute)
            bucket.at = now
            let isAllowed = bucket.level >= 1
            if isAllowed { bucket.level -= 1 }
            buckets[node] = bucket
            return isAllowed
        }
    }
}
