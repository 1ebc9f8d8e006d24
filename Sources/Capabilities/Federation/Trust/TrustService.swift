import API
import Base
import CLinux
import Configuration
import Gossip
import Membership
import NodeCore
import OperatingSystem
import Routing
import Selection
import Storage
import Transport
import Trust

/// Maintains this node's federation membership: receives and forwards the operator's statements, enforces revocations, and renews the node's
/// certificate. Runs on one event loop and sends its messages over the gossip connections.
package actor TrustService {
    nonisolated let loop: Loop
    package nonisolated var unownedExecutor: UnownedSerialExecutor { loop.asUnownedSerialExecutor() }

    nonisolated let trust: MeshTrust
    nonisolated let meshState: MeshState
    nonisolated let log: Logger
    nonisolated let audit: AuditLog
    nonisolated let issuer: RegistrationAuthority?
    package nonisolated let recovery: Recovery
    nonisolated let otherAuthorities: KnownAuthorities
    package nonisolated let startedAt = mesh_monotonic_ns()
    let mesh: MeshShell
    let workers: [Worker]
    let store: StatementStore
    /// The host names and addresses at which the configuration has this node.
    let ownNames: [String]
    nonisolated let addressChange: Snapshot<AddressChange?>
    nonisolated let separation = Locked(SeparationState())
    var addressRenewal = AddressRenewal()
    private lazy var alarm = Alarm(loop: loop)
    var random = SystemRandomNumberGenerator()

    /// The earliest time at which each peer may be queried again, in monotonic nanoseconds.
    var nextExchangeAt: [NodeID: UInt64] = [:]
    var exchangesInFlight = 0

    var renewal = RenewalState()
    /// Rate-limits the renewals served to other nodes.
    nonisolated let renewals = RenewalLimiter()
    private var clocksDueAt = mesh_monotonic_ns() + Readiness.settlingNanoseconds
    private var inquiry = InquirySchedule(now: mesh_monotonic_ns())
    /// The digest of the ledger against which this node's own certificate was last checked, and when that is due anyway.
    private var ownCheck: (ledger: String, dueAt: UInt64)?
    /// What the list of authorities was last made from.
    private var authoritiesSource: (view: RoutingView, ledger: String)?

    nonisolated var ledger: TrustLedger { trust.ledger }
    nonisolated var me: NodeID { trust.me }

    /// - Parameter issuer: the registration authority that this node runs, if any.
    init(
        trust: MeshTrust, meshState: MeshState, mesh: MeshShell, workers: [Worker], store: StatementStore,
        issuer: RegistrationAuthority?, ownNames: [String], addressChange: Snapshot<AddressChange?>, recovery: Recovery,
        audit: AuditLog, log: Logger
    ) {
        self.recovery = recovery
        otherAuthorities = KnownAuthorities(directory: recovery.stateDirectory)
        self.trust = trust
        self.meshState = meshState
        self.mesh = mesh
        self.workers = workers
        self.store = store
        self.ownNames = ownNames
        self.addressChange = addressChange
        self.issuer = issuer
        self.audit = audit
        self.log = log
        loop = workers[0].loop
    }

    /// Seconds between maintenance passes.
    private static let tickSeconds = 0.5

    /// Starts the background task and returns immediately.
    nonisolated func start() {
        Task(executorPreference: loop) { await self.run() }
    }

    private func run() async {
        while true {
            issuer?.reload(trust.gate)
            if ledger.expire(now: Retention.seconds(PeerGate.now)) { await applyLedgerChange(bundleChanged: false) }
            pullFromDivergedPeers()
            saveAuthorities()
            await adoptJoinedCertificate()
            followOwnAddress()
            renewIfDue()
            for worker in workers { await worker.endExpiredConnections(now: PeerGate.now) }
            logOwnRevocation()
            watchClocks()
            askWhyAlone()
            await alarm.sleep(nanoseconds: UInt64((Self.tickSeconds * (0.8 + 0.4 * randomFraction())) * 1e9))
        }
    }

    /// A uniform random number in 0 ..< 1.
    func randomFraction() -> Double { Double.random(in: 0..<1, using: &random) }

    /// Runs a maintenance pass now.
    func wake() { alarm.ring() }

    /// Fills in the trust fields of the identity that this node publishes.
    nonisolated func describe(_ identity: inout Identity) {
        let credentials = trust.current
        identity.certificate = Base64.encode(credentials.certificate.der)
        identity.certificateExpires = UInt64(max(0, credentials.certificate.notAfter))
        identity.issuers = credentials.issuers.isEmpty ? nil : credentials.issuers.map { Base64.encode($0.der) }
        identity.issues = issuer?.isReady == true ? true : nil
        let digest = ledger.digest
        identity.ledger = digest.isEmpty ? nil : digest
        let serial = ledger.bundle.serial
        identity.bundle = serial == 0 ? nil : serial
    }

    func publish() async { await mesh.update { self.describe(&$0) } }

    /// Whether peers have had time to deliver the revocations issued while this node was down.
    nonisolated var hasReceivedRevocations: Bool {
        recovery.addresses.isEmpty || mesh_monotonic_ns() - startedAt > Readiness.settlingNanoseconds
    }

    /// Whether a peer that is alive holds the same statements as this node.
    nonisolated var agreesWithPeer: Bool {
        let digest = ledger.digest
        return meshState.view.mesh.nodes.contains { node in
            guard node.id != me, node.id.federation == nil, node.state == .alive, let identity = node.identity else {
                return false
            }
            return identity.ledger ?? "" == digest
        }
    }

    private func saveAuthorities() {
        let view = meshState.view
        let digest = ledger.digest
        if let authoritiesSource, authoritiesSource.view === view, authoritiesSource.ledger == digest { return }
        authoritiesSource = (view, digest)
        do throws(TrustError) {
            try otherAuthorities.update(from: view.mesh, me: me, ledger: ledger)
        } catch {
            log.finding(.storage).warning(
                "cannot save the list of registration authorities; it is kept in memory only: \(error)")
        }
    }

    /// Logs skewed clocks once a minute.
    private func watchClocks() {
        guard mesh_monotonic_ns() >= clocksDueAt else { return }
        clocksDueAt = mesh_monotonic_ns() + 60_000_000_000
        for (node, seconds) in trust.clocks.current {
            log.warning(
                "a clock is too far off for the mesh: correct it (timedatectl); node=\(node) aheadSeconds=\(seconds.rounded())"
            )
        }
    }

    nonisolated var isAlone: Bool { !meshState.view.mesh.nodes.contains { $0.id != me && $0.state == .alive } }

    /// A wrong clock fails every handshake, and so does a revocation. So a node that reaches no peer asks one without a certificate. That
    /// also gives its address to a peer whose certificate has expired.
    private func askWhyAlone() {
        let now = mesh_monotonic_ns()
        guard isAlone else {
            inquiry = InquirySchedule(now: now)
            return
        }
        guard inquiry.takeTurn(now: now), meshState.blocks.current == nil, ownRevocation == nil else { return }
        Task(executorPreference: loop) {
            let former = await self.mesh.formerMemberAddresses
            guard let address = self.recovery.addresses.filter({ !former.contains($0.description) }).randomElement(),
                case .failure(let failure) = await self.recover(at: address, request: nil),
                let statement = failure.revocation
            else { return }
            _ = await self.importStatements([Array(statement.utf8)], from: nil)
        }
    }

    func recover(at address: HostAndPort, request: CertificateRequest?) async -> Result<Recovery.Response, RenewalFailure> {
        let ownAddress = meshState.view.mesh[me]?.identity.flatMap { $0.via == nil ? $0.mesh : nil }
        let result = await recovery.send(to: address, as: trust.current, at: ownAddress, request: request, on: workers[0])
        if case .success(let response) = result {
            trust.clocks.note(me, aheadSeconds: Double(PeerGate.now) - Double(response.at))
            if hasExpired, let authority = response.authority.flatMap({ HostAndPort(meshURL: $0) }) {
                await learn(authority, from: address.description)
            }
        }
        return result
    }

    // MARK: Revocation of this node

    /// Why this node was revoked; nil if it was not.
    nonisolated var ownRevocation: String? {
        guard let refusal = trust.localCertificateError, case .revoked = refusal else { return nil }
        return "\(refusal)"
    }

    private static let ownCheckNanoseconds: UInt64 = 60_000_000_000

    /// The check verifies signatures, so it runs only when the ledger has changed, and once a minute.
    private func logOwnRevocation() {
        let now = mesh_monotonic_ns()
        let digest = ledger.digest
        if let ownCheck, ownCheck.ledger == digest, now < ownCheck.dueAt { return }
        ownCheck = (digest, now + Self.ownCheckNanoseconds)
        guard let refusal = ownRevocation else { return }
        log.error("THIS NODE WAS REVOKED: all other nodes reject it; contact the federation's founder. \(refusal)")
    }
}

/// When a node that is alone asks why: after a few seconds, and then ever more seldom.
private struct InquirySchedule {
    private var pauseNanoseconds = Backoff(first: Readiness.settlingNanoseconds, limit: 60_000_000_000)
    private var lastAt: UInt64

    init(now: UInt64) { lastAt = now }

    mutating func takeTurn(now: UInt64) -> Bool {
        guard now >= lastAt + pauseNanoseconds.current else { return false }
        lastAt = now
        pauseNanoseconds.next()
        return true
    }
}
