import Base
import Configuration
import Glibc
import Gossip
import OperatingSystem
import Transport
import Trust

/// A node's request to be revoked by the federation that it leaves, and where to send it.
///
/// A revocation ends the node's connections, so the notice is sent only after the node has stopped being a member. It is signed before
/// that, waits in the state directory, and travels like a `Recovery` message, over a connection that neither side has to trust.
package struct DepartureNotice: Codable, Sendable {
    package static let messageType = "meshnode-departure+jws"

    package struct Message: Codable {
        /// The sender's certificate and its issuers.
        package var certificates: [String]
        /// An authority signs its own revocation, which any node can then pass on.
        package var revocation: String?
    }

    package struct Response: Codable {
        /// The statement that revokes the sender.
        var revocation: String

        package init(revocation: String) {
            self.revocation = revocation
        }
    }

    private static let maxAddresses = 16
    private static let timeoutNanoseconds: UInt64 = 10_000_000_000
    private static let maxReasonScalars = 200

    package let federation: String
    /// What the federation's operator must revoke if the notice does not arrive: `SITE` or `SITE/NODE`.
    package let member: String
    private let site: String
    private let node: String
    /// The start of the node's certificate, in seconds since 1970.
    private let notBefore: Int64
    private var token: String
    /// Where the node keeps its identity until it restarts. Absent from 0.5.
    private let certificateFile: String?
    private let keyFile: String?
    private let roots: [String]
    /// Those of authorities come first.
    private let addresses: [String]

    package init(_ configuration: NodeConfiguration, ledger: TrustLedger) throws(TrustError) {
        let trust = configuration.trust
        let identity = try IdentityFiles(certificateFile: trust.certificateFile, keyFile: trust.keyFile).load()
        let peers = KnownPeers(of: configuration, ledger: ledger)
        let revocation = Revocation(
            departureOf: configuration.fullName.id, certificate: identity.certificate, among: peers.members.map(\.id),
            ledger: ledger)
        var message = Message(certificates: EncodedCertificates.encode([identity.certificate] + identity.issuers))
        if let files = trust.issuer {
            let issuer = try Issuer(certificateFile: files.certificateFile, keyFile: files.keyFile)
            let statement = try issuer.sign(
                .revocation(revocation), previous: ledger.highestSerial(about: configuration.site))
            message.revocation = String(decoding: statement, as: UTF8.self)
        }
        let authorities = KnownAuthorities(directory: configuration.stateDirectory).addresses.compactMap {
            HostAndPort(meshURL: $0)
        }
        let named = authorities + configuration.seeds + (configuration.outbound?.carriers ?? [])
        let known = (named.map(\.description) + peers.fallbackAddresses).filter { !peers.formerMemberAddresses.contains($0) }
        federation = configuration.federation
        site = configuration.site
        node = configuration.node
        member = revocation.node == nil ? configuration.site : "\(configuration.fullName.id)"
        notBefore = identity.certificate.notBefore
        token = try Self.sign(message, by: identity)
        certificateFile = trust.certificateFile
        keyFile = trust.keyFile
        roots = EncodedCertificates.encode(ledger.bundle.roots)
        addresses = Array(known.uniqued.prefix(Self.maxAddresses))
    }

    private static func sign(_ message: Message, by identity: IdentityFiles.Identity) throws(TrustError) -> String {
        let signed = try JWS.sign(
            payload: JoinJSON.encode(message), type: messageType, key: identity.key,
            keyID: Digest.hex(identity.certificate.thumbprint))
        return String(decoding: signed, as: UTF8.self)
    }

    /// Signs the notice again if the node has renewed its certificate since, because only the latest one can end a membership.
    package func followRenewal(in stateDirectory: String) throws(TrustError) {
        guard let certificateFile, let keyFile else { return }
        let identity = try IdentityFiles(certificateFile: certificateFile, keyFile: keyFile).load()
        let certificates = EncodedCertificates.encode([identity.certificate] + identity.issuers)
        let payload = try JWS.parse(Array(token.utf8), maxBytes: .max).payload
        guard var message = JSONCoding.decode(Message.self, payload), message.certificates != certificates else { return }
        message.certificates = certificates
        var renewed = self
        renewed.token = try Self.sign(message, by: identity)
        try renewed.save(in: stateDirectory)
    }

    // MARK: The file

    package static func path(in stateDirectory: String) -> String { "\(stateDirectory)/departure.next" }

    /// The notice that has yet to arrive. That of a `leave` that was interrupted before it changed the configuration is void.
    package init?(pendingFor configuration: NodeConfiguration) {
        guard let bytes = try? PublicFile.read(Self.path(in: configuration.stateDirectory)),
            let notice = JSONCoding.decode(Self.self, bytes), notice.federation != configuration.federation
        else { return nil }
        self = notice
    }

    package func save(in stateDirectory: String) throws(TrustError) {
        try SecretFile.write(Self.path(in: stateDirectory), JoinJSON.encode(self))
    }

    // MARK: Sending

    /// Sends the notice to all its addresses at once, and deletes its file once one of them proves the revocation.
    ///
    /// - Returns: why none has; nil on success.
    package func deliver(from configuration: NodeConfiguration, on worker: Worker) async -> String? {
        let proxy = try? configuration.proxy?.httpProxy()
        // A node saves its latest peers only when it stops, which was after the notice was written.
        let latest = KnownPeers.lastAlive(in: StateDirectory.folder(ofFormer: federation, in: configuration.stateDirectory))
        let attempts = (addresses + latest).uniqued.prefix(Self.maxAddresses).compactMap { HostAndPort($0) }.map { address in
            Task { await send(to: address, through: proxy, on: worker).map { "\(address): \($0)" } }
        }
        var problems: [String] = []
        for attempt in attempts {
            guard let problem = await attempt.value else {
                unlink(Self.path(in: configuration.stateDirectory))
                return nil
            }
            problems.append(problem)
        }
        return problems.first ?? "the address of none of its nodes is known"
    }

    private func send(to address: HostAndPort, through proxy: HTTPProxy?, on worker: Worker) async -> String? {
        await worker.run { context in
            do throws(TransportError) {
                let upstream = Upstream(
                    target: address, tls: try .enrolment(), dialPath: proxy?.dialPath(to: address.host) ?? .direct)
                let response = try await context.pool.request(
                    upstream, method: "POST", target: EnrolmentRoutes.recoveryPath.description, body: Array(token.utf8),
                    limit: EnrolmentRoutes.maxResponseBytes, deadline: context.loop.now &+ Self.timeoutNanoseconds)
                switch response.status {
                case 200: return provesRevocation(response.body) ? nil : "its answer is no valid revocation"
                default:
                    return Quoting.cut(
                        ErrorBody.message(response.body) ?? "status \(response.status)", scalars: Self.maxReasonScalars)
                }
            } catch { return error.message }
        }
    }

    private func provesRevocation(_ body: [UInt8]) -> Bool {
        guard let response = JSONCoding.decode(Response.self, body),
            let roots = try? EncodedCertificates.decode(roots, atMost: JoinResponse.maxRoots)
        else { return false }
        let ledger = TrustLedger(federation: federation, roots: roots)
        guard let statement = try? ledger.take(Array(response.revocation.utf8), now: PeerGate.now),
            case .revocation(let revocation) = statement.body
        else { return false }
        return [revocation].includes(NodeID(site: site, node: node)) && notBefore < revocation.revokedAt
    }
}
