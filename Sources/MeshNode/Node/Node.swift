import Base
import API
import CLinux
import Gossip
import Routing
import Storage
import Transport
import Trust

/// One running node: everything that `meshnode serve` starts, put together.
final class Node: Sendable {
    let configuration: NodeConfiguration
    let log: Logger
    let workers: [Worker]
    let router: Router
    let api: NodeAPI
    let mesh: MeshShell
    let links: MeshLinks
    let audit: AuditLog
    let syslog: SyslogSink?
    /// The models that this node serves, by id.
    let served: Snapshot<[String: LocalModel]>
    let apiAddress: SocketAddress
    let meshAddress: SocketAddress
    let control: NodeState
    let globus: GlobusSite?
    let keeper: TrustKeeper
    let receiptKeeper: ReceiptKeeper?
    /// Brings what requests were and cost to those who keep it.
    let journal: RequestJournal
    let accounts: AccountKeeper
    let reconciler: AccountReconciler
    let requestLog: RequestLog
    let history: HistoryFile
    /// Where traces of requests go; nil: nowhere.
    let traces: TraceExporter?
    /// By what records of requests are signed; nil: none are.
    let provenance: ProvenanceDesk?
    let quotas: QuotaKeeper
    let starts: StartBook
    let startsForOthers: StartsForOthers
    /// What other nodes may ask of this one.
    let peerRoutes: [MeshRoute]
    let access: NodeAccess
    let apiCertificate: APICertificate?
    let connectionLimit: Limit
    let bodyBudget: BodyBudget
    /// What a reload compares with, and replaces.
    let inForce: Locked<InForce>
    /// Monotonic nanoseconds.
    let startedAt = mesh_monotonic_ns()
    /// That no other process uses the state directory.
    private let hold: FileLock

    /// Puts a node together and starts it: when this returns it listens.
    ///
    /// - Throws: exit 1 and one line naming what cannot be used.
    init(_ configuration: NodeConfiguration) throws(CommandFailure) {
        self.configuration = configuration
        let me = NodeID(site: configuration.site, node: configuration.node)
        let log = Logger(
            level: LogLevel(configuration.log.level), json: configuration.log.format == .json, source: "\(me)")
        self.log = log
        hold = try StateDirectory.claim(configuration.stateDirectory)
        WaitingRestore.run(in: configuration.stateDirectory, log: log)
        let disk = try Self.storageThread()
        (audit, syslog) = try Self.auditLog(configuration, on: disk, log: log)
        for warning in configuration.warnings { log.warning(warning) }
        let replacedTokens = PolicyMarks.note(configuration, audit, log)
        let blocks = try Self.blockStore(configuration, on: disk, audit, log: log)
        let (trust, store) = try Self.trust(configuration, log, admits: { [set = blocks.blocks] in try Self.admit($0, set) })
        let issuer = try configuration.trust.issuer.map { (files) throws(CommandFailure) in
            try RegistrationAuthority(files, federation: configuration.federation, log: log)
        }
        let links = try MeshLinks(configuration, tls: trust.clientTLS)
        self.links = links
        let apiTLS = try Self.apiTLS(configuration)
        let apiSecurity = TLSSource(apiTLS)
        workers = try Self.startWorkers(configuration.loops)
        quotas = QuotaKeeper(configuration, loop: workers[0].loop, log: log)
        starts = StartBook(directory: configuration.stateDirectory, log: log)
        startsForOthers = StartsForOthers(limit: configuration.limits.startsForOthers)
        try Self.startSyslog(syslog, configuration.audit, audit, on: workers[0].loop, log: log)
        apiCertificate = configuration.tls.map { [loop = workers[0].loop] in
            APICertificate($0, apiSecurity, loop: loop, log: log)
        }
        let sockets = try ListeningSockets(configuration, count: workers.count)
        apiAddress = sockets.api[0].address
        meshAddress = sockets.mesh[0].address

        let apiURL = configuration.advertise.api ?? "\(apiTLS == nil ? "http" : "https")://\(apiAddress)"
        globus = try configuration.globusCompute.map { (compute) throws(CommandFailure) in
            try GlobusSite(configuration, compute, apiURL: apiURL, log: log)
        }
        let backends = try Backends(configuration, site: globus, proxy: links.proxy, log: log)
        served = Snapshot(backends.byID)
        inForce = Locked(InForce(configuration: configuration, backends: backends))
        access = try NodeAccess(configuration, replacedTokens: replacedTokens, on: disk, log: log)
        let choice = Choice()
        let (ring, receiptKeeper) = ReceiptKeeper.open(
            configuration.receipts, directory: configuration.stateDirectory, choice: choice, thread: disk,
            tell: { log.log($0, $1) })
        self.receiptKeeper = receiptKeeper
        let journal = RequestJournal()
        self.journal = journal
        let accounts = try Self.accountKeeper(configuration, journal, on: disk, log: log)
        let requests = Self.requestKeeper(configuration, journal, on: disk, log: log)
        self.accounts = accounts
        let modelMetrics = ModelMetrics(me: me)
        let requestLog = RequestLog(configuration.log, me: me, log: log)
        self.requestLog = requestLog
        journal.bring { records, _ in
            modelMetrics.take(records)
            requestLog.take(records)
        }
        let traces = try configuration.tracing.map { (tracing) throws(CommandFailure) in
            try TraceExporter(tracing, of: me, federation: configuration.federation, proxy: links.proxy) {
                log.warnSeldom("traces", $0)
            }
        }
        self.traces = traces
        router = Router(
            me: me, choice: choice, timeouts: ForwardTimeouts(configuration), receipts: ring,
            directUses: DirectUses { use, site in
                log.info(
                    "direct: \(use.requestID) of \(use.user) for \(use.model) goes to the endpoint of \(site), whose node is away"
                )
            },
            asserter: IdentityAsserter(me: me, federation: configuration.federation) { trust.key(of: $0) },
            blocks: blocks.blocks, policies: configuration.routing,
            quotas: QuotaRules(configuration.quotas, site: configuration.site, ledger: quotas.ledger),
            tells: { log.info($0) },
            signsRecords: requests != nil, journal: journal,
            tracer: traces.map { exporter in
                Tracer(ratio: configuration.tracing?.ratio ?? 0, tellsUsers: configuration.tracing?.users ?? false) {
                    exporter.take($0)
                }
            },
            seed: UInt64.random(in: 0 ... .max))
        let ledger = trust.ledger
        let vouches: @Sendable (String) -> [String]? = { ledger.admission(of: $0)?.domains }
        let generations = GenerationStore(directory: configuration.stateDirectory, log: log)
        let identity = Identity(
            api: apiURL,
            mesh: configuration.advertise.mesh ?? "https://\(meshAddress)",
            certificate: Base64.encode(trust.current.certificate.der),
            certificateExpires: UInt64(max(0, trust.current.certificate.notAfter)), software: Version.text,
            scope: access.login?.scope, via: configuration.outbound == nil ? nil : [])
        let now = Instant(nanoseconds: mesh_monotonic_ns())
        let (memory, remembered) = MeshMemoryKeeper.open(
            directory: configuration.stateDirectory, me: me, thread: disk, log: log)
        let machine = GossipMachine(
            federation: configuration.federation, me: me, generation: try generations.next(), settings: configuration.gossip,
            seeds: configuration.seeds.map(\.description), remembered: remembered, random: UInt64.random(in: 0 ... .max),
            now: now,
            wallSeconds: mesh_realtime_ns() / 1_000_000_000)
        let expectsOthers = !(configuration.seeds.isEmpty && remembered.isEmpty && configuration.outbound == nil)
        let signer = RecordSigner(trust)
        mesh = MeshShell(
            MeshShell.Parts(
                machine: machine, authority: signer, router: router, local: backends.models, identity: identity,
                generationStore: generations, memory: memory, links: links, audit: audit, log: log,
                makeDirect: { [globus] in globus?.direct($1, $2, of: $0.site) }, vouches: vouches,
                narrowing: configuration.access.vouching, linkedFederations: configuration.links.map(\.link),
                withholdsModels: expectsOthers),
            loop: workers[0].loop)

        let keeper = TrustKeeper(
            trust: trust, router: router, mesh: mesh, workers: workers, store: store, issuer: issuer,
            recovery: Recovery(configuration, remembered: remembered, way: links.way), audit: audit, log: log)
        self.keeper = keeper
        reconciler = AccountReconciler(
            accounts, me: me, mesh: mesh, router: router, trust: trust, settings: configuration.accounts)
        let state = StateMetrics(
            directory: configuration.stateDirectory,
            // All that write to databases behind requests' backs.
            writers: [audit, receiptKeeper, requests, accounts])
        let reachability = Reachability(mesh: mesh, keeper: keeper)
        let health = HealthDesk(
            mesh: mesh, router: router, state: state, globus: globus, reachability: reachability, clocks: trust.clocks)
        let past = RequestDesk(mesh: mesh, router: router, accounts: accounts, receipts: receiptKeeper?.shelf)
        peerRoutes = health.routes + [past.route]
        journal.bring { [recent = router.recent] records, _ in recent.take(records, at: me, now: mesh_monotonic_ns()) }
        history = HistoryFile(stateDirectory: configuration.stateDirectory, log: log)
        control = NodeState(
            mesh: mesh, router: router, workers: workers, keeper: keeper, log: log,
            serversToHear: backends.servers.count + backends.endpoints.count,
            expectsOthers: expectsOthers,
            globus: globus, links: links.metrics,
            state: state, accounts: accounts, reconciler: reconciler, traces: traces)
        var facts = NodeFacts(
            federation: configuration.federation, software: Version.text, startedAt: mesh_realtime_ns() / 1_000_000_000,
            bodyLimit: configuration.limits.bodyBytes,
            callbackTimeout: nanoseconds(Self.callbackSeconds(configuration.timeouts)),
            internalSecret: try configuration.globusCompute?.internalSecret())
        facts.apiURL = identity.api
        access.apply(to: &facts, configuration)
        facts.federationControl = keeper
        let role = try Self.role(
            configuration, keeper, issuer, disk, audit, router, meshURL: identity.mesh, log: log)
        facts.inviting = role.inviting
        facts.audit = audit
        facts.receipts = receiptKeeper?.shelf
        facts.responses = Self.responseShelf(configuration, on: disk, loop: workers[0].loop, log: log)
        let batches = Self.batchDesk(configuration, workers: workers, log: log)
        facts.batches = batches
        provenance = requests.map { [mesh, router] in
            ProvenanceDesk(keeper: $0, trust: trust, mesh: mesh, router: router)
        }
        facts.provenance = provenance
        facts.usage = accounts
        facts.health = health
        facts.history = history.history
        facts.requests = past
        facts.models = modelMetrics
        facts.takesRefusal = { requestLog.take($0) }
        facts.personal = [access.keys, ReceiptHistory(ring: ring, keeper: receiptKeeper), accounts]
        if let requests { facts.personal.append(requests) }
        if let responses = facts.responses { facts.personal.append(responses) }
        // The batches first: what they have made are files too.
        if let batches { facts.personal += [batches, batches.files] }
        let siteBatches = globus?.batches(
            on: disk, log: log, takesRecord: { journal.put($0) }, quotas: router.quotas)
        facts.siteBatches = siteBatches
        if let siteBatches { facts.personal.append(siteBatches.shelf) }
        facts.blocks = blocks
        connectionLimit = Limit(configuration.limits.connections)
        let budget = BodyBudget(bytes: configuration.limits.heldBodiesBytes)
        bodyBudget = budget
        if configuration.idempotency.keptSeconds > 0 {
            let requests = IdempotentRequests(configuration.idempotency, workers: workers, bodies: budget)
            facts.idempotency = requests
            facts.personal.append(requests)
        }
        facts.quotaLedger = quotas.ledger
        api = NodeAPI(
            router: router, authenticator: access.authenticator, facts: facts, control: control,
            callbacks: globus?.callbacks ?? CallbackTable())
        let port = meshPort(trust, role.enrolment, DialBack(securedBy: trust.clientTLS, way: links.way))
        let meshService = service(port, trust.serverTLS, budget)
        func clients(_ sockets: [ListeningSocket], _ handler: any HTTPHandler) -> ([ListeningSocket], HTTPService) {
            (
                sockets,
                service(handler, apiSecurity, budget, farewell: Self.farewell, admits: Self.admission(configuration))
            )
        }
        open([(sockets.mesh, meshService)], once: { true })
        // The kernel holds new connections while the node takes its first look at its own servers.
        let users: any HTTPHandler = sockets.admin.isEmpty ? api : UsersPort(api)
        open(
            [clients(sockets.api, users), clients(sockets.admin, api)],
            once: { [control] in
                control.knowsOwnModels(within: sockets.areInherited ? NodeState.settlingNanoseconds : 1_000_000_000)
            })
        mesh.start(keeper.describe)
        api.noteEvents()
        history.start()
        quotas.start(mesh, router, trust)
        FederationLinks(configuration.links, trust: trust, links: links, mesh: mesh, log: log, loop: workers[0].loop).start()
        keeper.start()
        reachability.start(on: workers[0], port: meshAddress.port)
        keepLinks(meshService)
        apiCertificate?.start()
        watch(backends)
        siteBatches?.start()
        reconciler.start()
        batches?.start(api)
        accounts.start { [api, served] in
            api.inFlight > 0 || served.current.values.contains { $0.gate.counts.running > 0 }
        }
        log.info(
            "listening: API \(identity.api), mesh \(identity.mesh), \(workers.count) loops, \(backends.models.count) models")
    }
}
