import API
import Access
import AccessSettings
import Backends
import Base
import CLinux
import Configuration
import Federation
import FirstAPI
import Gossip
import Membership
import NodeCore
import NodeFolder
import OperatingSystem
import Quotas
import QuotasSettings
import Routing
import Selection
import Storage
import Transport
import Trust
import Usage
import UsageSettings

/// The core of a node, and the parts of capabilities that the router needs before they exist.
struct NodeParts {
    let node: NodeContext
    let ports: Ports
    let access: NodeAccess
    let local: LocalBackends
    let quotas: QuotaService
    let recorder: UsageRecorder
    private let path: RequestPath
    private let statements: StatementStore
    private let issuer: RegistrationAuthority?
    private let recovery: Recovery

    /// Opens files and sockets; sends nothing.
    ///
    /// - Throws: a failure with exit code 1 and one line that names the unusable resource.
    init(_ environment: NodeEnvironment) throws(CommandFailure) {
        let (configuration, log) = (environment.configuration, environment.log)
        access = try NodeAccess(environment)
        let (trust, statements) = try MeshTrust.open(configuration, log) { [blocks = access.blocks.blocks] in
            try MeshTrust.admit($0, blocks)
        }
        self.statements = statements
        issuer = try configuration.trust.issuer.map { (files) throws(CommandFailure) in
            try RegistrationAuthority(files, federation: configuration.federation, log: log)
        }
        let links = try MeshLinks(configuration, tls: trust.clientTLS)
        quotas = QuotaService(configuration, loop: environment.workers[0].loop, log: log)
        ports = try Ports(environment)
        local = try LocalBackends(environment, apiURL: ports.apiURL, proxy: links.proxy)
        let choice = Choice()
        recorder = try UsageRecorder(environment, choice: choice, proxy: links.proxy)
        path = Self.requestPath(environment, choice, trust, access, quotas, recorder, ports.memory)
        let (memory, peers) = KnownPeerWriter.open(
            directory: configuration.stateDirectory, me: environment.me, ledger: trust.ledger, thread: environment.disk,
            log: log)
        let remembered = peers.fallbackAddresses
        recovery = Recovery(configuration, remembered: remembered, dialPath: links.dialPath)
        let expectsOthers = !(configuration.seeds.isEmpty && remembered.isEmpty && configuration.outbound == nil)
        let generations = GenerationStore(directory: configuration.stateDirectory, log: log)
        var machine = GossipMachine(
            federation: configuration.federation, me: environment.me, generation: try generations.next(),
            settings: configuration.gossip, seeds: configuration.seeds.map(\.description), remembered: remembered,
            random: UInt64.random(in: 0 ... .max), now: Instant(nanoseconds: mesh_monotonic_ns()), wallSeconds: wallSeconds()
        )
        machine.formerMemberAddresses = peers.formerMemberAddresses
        var identity = Identity(
            api: ports.apiURL, mesh: ports.meshURL, certificate: Base64.encode(trust.current.certificate.der),
            certificateExpires: UInt64(max(0, trust.current.certificate.notAfter)), software: Version.text,
            scope: access.login?.scope, via: configuration.outbound == nil ? nil : [])
        identity.port = Identity.currentPort
        let mesh = MeshShell(
            MeshShell.Parts(
                machine: machine, authority: RecordSigner(trust), meshState: path.state, demand: path.demand,
                local: local.backends.models, identity: identity,
                generationStore: generations, memory: memory, links: links, audit: environment.audit, log: log,
                makeDirect: { [globus = local.globus] in globus?.direct($1, $2, of: $0.site) },
                vouches: { [ledger = trust.ledger] in ledger.admission(of: $0)?.domains },
                terms: configuration.vouchingTerms, issuers: configuration.issuerDomains,
                linkedFederations: configuration.links.map(\.link),
                withholdsModels: expectsOthers),
            loop: environment.workers[0].loop)
        let api = Self.api(environment, path, ports, access, recorder, expectsOthers: expectsOthers)
        node = NodeContext(environment: environment, api: api, mesh: mesh, trust: trust, links: links)
    }

    private static func requestPath(
        _ environment: NodeEnvironment, _ choice: Choice, _ trust: MeshTrust, _ access: NodeAccess, _ quotas: QuotaService,
        _ recorder: UsageRecorder, _ memory: MemoryBudget
    ) -> RequestPath {
        let (configuration, me, log) = (environment.configuration, environment.me, environment.log)
        let state = MeshState(
            me: me, choice: choice, policies: configuration.routing.policies, timeouts: ForwardTimeouts(configuration),
            blocks: access.blocks.blocks,
            quotas: QuotaRules(configuration.quotas, site: configuration.site, ledger: quotas.ledger),
            bodies: BodyCache(within: memory),
            directUses: DirectUses { use, site in
                log.info(
                    "direct: \(use.requestID) of \(use.user) for \(use.model) goes to the endpoint of \(site), whose node is offline"
                )
            },
            replicaProofs: environment.siteSecret.map {
                ReplicaProofs(requestKey: $0.key(for: .requestProof), responseKey: $0.key(for: .responseProof))
            },
            seed: UInt64.random(in: 0 ... .max))
        let requestRecorder = RequestRecorder(
            state, receipts: recorder.ring, journal: recorder.journal, signsRecords: recorder.requests != nil,
            tracer: recorder.tracer(configuration.tracing))
        return RequestPath(
            state, recorder: requestRecorder,
            asserter: IdentityAsserter(me: me, federation: configuration.federation) { trust.key(of: $0) },
            headers: configuration.routing.headers,
            cacheSecret: environment.siteSecret?.key(for: .cacheSalts)
                ?? CacheSecret.open(in: configuration.stateDirectory, log: log),
            warn: { log.warning($0) })
    }

    private static func api(
        _ environment: NodeEnvironment, _ path: RequestPath, _ ports: Ports, _ access: NodeAccess, _ recorder: UsageRecorder,
        expectsOthers: Bool
    ) -> NodeAPI {
        let (configuration, workers, log) = (environment.configuration, environment.workers, environment.log)
        var settings = NodeAPI.Settings(
            federation: configuration.federation, software: Version.text, apiURL: ports.apiURL,
            bodyLimit: configuration.limits.bodyBytes, data: configuration.data)
        settings.forwardedHeaders = configuration.routing.headers
        settings.formerNames = configuration.formerNames.map(\.id)
        settings.storesResponsesByDefault = configuration.responses.storeByDefault
        var replicas: Replicas?
        if let proofs = path.state.replicaProofs, let records = environment.records {
            replicas = Replicas(proofs, records, path.state, worker: workers[0], log: log)
        }
        return NodeAPI(
            settings, access.identification(configuration, apiURL: ports.apiURL), path: path, memory: ports.memory,
            expectsOthers: expectsOthers, roots: ports.apiCertificate?.roots ?? Snapshot([]),
            responses: ResponseStore.open(configuration, on: environment.disk, loop: workers[0].loop, log: log),
            idempotency: configuration.idempotency.keptSeconds > 0
                ? IdempotentRequests(configuration.idempotency, workers: workers) : nil,
            audit: environment.audit, replicas: replicas, log: log, onRefusal: { recorder.requestLog.take($0) })
    }

    func federation() throws(CommandFailure) -> FederationCapability {
        try FederationCapability(
            node, statements, issuer: issuer, recovery: recovery, meshURL: ports.meshURL,
            meshPort: ports.sockets.mesh[0].address.port, hostNames: { MachineNames.hostNames })
    }

    /// Batches on the site's own files, which FIRST's routes hand to a Globus Compute endpoint.
    func siteBatches() -> SiteBatches? {
        local.globus?.batches(
            on: node.environment.disk, log: node.environment.log,
            onRecord: { [journal = recorder.journal] in journal.put($0) },
            quotas: node.meshState.quotas)
    }

    /// Builds the mesh port's handler, which serves other nodes' inference requests, gossip, and the capabilities' peer routes.
    func meshPort(_ federation: FederationCapability, attachments: any HTTPHandler, routes: [MeshRoute]) -> MeshPort {
        let (configuration, log, audit) = (node.environment.configuration, node.environment.log, node.environment.audit)
        let (mesh, trust, links, trustService) = (node.mesh, node.trust, node.links, federation.trustService)
        let gate = trust.gate
        let ledger = trust.ledger
        let linked = configuration.links.map(\.link)
        // A site of this federation vouches through its admission; one of a linked federation, through the link.
        let identities = IdentityVerifier(
            site: configuration.site, federation: configuration.federation,
            vouches: { node in
                guard let other = node.federation else { return ledger.admission(of: node.site)?.domains }
                return linked.first { $0.federation == other }?.vouches
            }, terms: configuration.vouchingTerms, names: node.meshState.blocks.names, counters: node.meshState.counters
        ) {
            gate.certificate(of: $0, keyID: $1)
        }
        return MeshPort(
            state: path.state, local: path.local, recorder: path.recorder, demand: path.demand,
            models: local.served, identities: identities, broker: links.broker, data: configuration.data,
            federation: configuration.federation, linked: linked,
            bodyLimit: configuration.limits.bodyBytes, keepAlive: links.keepAlive,
            gossip: { await mesh.exchange(from: $0, $1, isShort: $2) },
            log: { error, address in
                // This node is shutting down.
                if error.code == .cancelled { return }
                let host = address?.host ?? "unknown"
                guard error.wasRejected else {
                    return log.warnThrottled(
                        "mesh \(host) \(error.message)", "mesh connection from \(host) failed: \(error.message)")
                }
                audit.record(.refusal, actor: host, subject: "mesh connection", detail: error.message)
                // Log once a minute per reason and host, so that a client that retries every second cannot fill the log.
                log.warnThrottled(
                    "mesh \(host) \(error.message)",
                    "mesh connection from \(address?.description ?? "unknown") refused: \(error.message)")
            },
            routes: routes,
            audit: { peer, use in
                log.warning(
                    "direct: \(peer) submitted \(use.requestID) of \(use.user) for \(use.model) at \(use.at) while this node was offline"
                )
            },
            refusals: { audit.record(.refusal, actor: "\($0)", subject: "mesh port", detail: $1) },
            enrolment: federation.role.enrolment, attachments: attachments, replicas: node.api.replicas?.port,
            recovery: { await trustService.recovery.handle($0, trustService) },
            dialBack: DialBack(securedBy: trust.clientTLS, dialPath: links.dialPath), trustRound: { gate.round })
    }
}

extension ForwardTimeouts {
    fileprivate init(_ configuration: NodeConfiguration) {
        self.init()
        firstByte = nanoseconds(configuration.timeouts.firstByteSeconds)
        stall = nanoseconds(configuration.timeouts.stallSeconds)
        if let seconds = configuration.limits.queueSeconds { queue = nanoseconds(seconds) }
        start = nanoseconds(configuration.timeouts.startSeconds)
        streamKeepAlive = nanoseconds(configuration.timeouts.streamKeepAliveSeconds)
    }
}
