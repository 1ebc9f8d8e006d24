import Base
import FoundationEssentials
import Gossip
import Membership
import Routing
import Trust

/// Signs this node's gossip records and verifies other nodes': JWS ES256 over JSON, with the key of the node that the record describes.
package final class RecordSigner: RecordAuthority, Sendable {
    private struct VerifiedCertificate {
        let certificate: Certificate
        /// The gate's `round` at the time of verification.
        let round: UInt64
    }

    private let trust: MeshTrust
    private let signingKey = Locked<IdentityKey?>(nil)
    /// Verified certificates, keyed by the contents of their identity record. A node's catalog and load records arrive many times.
    private let verified = Locked<[String: VerifiedCertificate]>([:])

    /// `typ` of a record's header.
    private static let type = "meshnode-record+jws"
    private static let maximumCachedCertificates = 8192

    package init(_ trust: MeshTrust) { self.trust = trust }

    package func sign(_ record: Record) throws(SigningFailure) -> [UInt8] {
        do {
            let encoder = JSONEncoder()
            encoder.outputFormatting = .sortedKeys
            let payload = Array(try encoder.encode(record))
            let signer = signer(of: record)
            return try JWS.sign(payload: payload, type: Self.type, key: signer.key, keyID: signer.keyID)
        } catch { throw SigningFailure("\(error)") }
    }

    /// Returns the key of the most recently signed identity's certificate, which other nodes use to verify all records. A renewed key is used
    /// starting with the identity record that carries its certificate.
    private func signer(of record: Record) -> IdentityKey {
        let current = trust.current
        return signingKey.withLock { signingKey in
            if case .identity(let identity) = record.body, identity.certificate == Base64.encode(current.certificate.der) {
                signingKey = IdentityKey(key: current.key, certificate: current.certificate)
            }
            return signingKey ?? IdentityKey(key: current.key, certificate: current.certificate)
        }
    }

    package func open(_ token: [UInt8], identity: Identity?) throws(RecordRefusal) -> Record {
        let parsed: JWS.Parsed
        let record: Record
        do {
            parsed = try JWS.parse(token, maxBytes: WireLimits.tokenBytes)
            guard parsed.type == Self.type else { throw RecordRefusal.malformed }
            record = try JSONDecoder().decode(Record.self, from: Data(parsed.payload))
        } catch { throw .malformed }
        guard record.federation == trust.federation else { throw .foreignFederation }
        let presented: Identity
        if case .identity(let embedded) = record.body {
            presented = embedded
        } else {
            guard let identity else { throw .unknownOrigin }
            presented = identity
        }
        let certificate = try certificate(presented, of: record.origin)
        guard parsed.keyID == Digest.hex(certificate.thumbprint) else {
            // The record may be signed by a renewed key whose identity has not arrived yet, so it is not necessarily invalid.
            throw record.body.kind == .identity ? .wrongOrigin : .unknownOrigin
        }
        do {
            try JWS.verify(parsed, certificate: certificate)
        } catch { throw .badSignature }
        let aheadSeconds = Double(record.issuedAt) - Double(PeerGate.now)
        if aheadSeconds > ClockSkewTable.toleranceSeconds { trust.clocks.note(record.origin, aheadSeconds: aheadSeconds) }
        return record
    }

    /// Verifies an origin's certificate like a peer's: chain, federation, name and revocation.
    private func certificate(_ identity: Identity, of origin: NodeID) throws(RecordRefusal) -> Certificate {
        let gate = trust.gate
        let round = gate.round
        let issuers = identity.issuers ?? []
        let key = "\(origin) \(identity.certificate) \(issuers.joined(separator: " "))"
        if let known = verified.withLock({ $0[key] }), known.round == round, PeerGate.now < known.certificate.notAfter {
            return known.certificate
        }
        let certificate = try gate.certificate(identity.certificate, issuers: issuers, of: origin)
        verified.withLock {
            // Evict expired entries, since each renewal leaves one behind.
            if $0[key] == nil, $0.count % 16 == 0 { $0 = $0.filter { PeerGate.now < $0.value.certificate.notAfter } }
            if $0.count >= Self.maximumCachedCertificates { $0.removeAll() }
            $0[key] = VerifiedCertificate(certificate: certificate, round: round)
        }
        return certificate
    }
}
