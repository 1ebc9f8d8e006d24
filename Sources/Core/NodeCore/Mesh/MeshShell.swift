import Base
import CLinux
import Gossip
import LocalModels
import Membership
import OperatingSystem
import Routing
import Scaling
import Selection
import Storage
import Transport
import Trust

/// The I/O shell of the gossip state machine: sends its exchanges, feeds it the replies, and builds routing views from the changes.
///
/// It runs on one event loop with its own connections, so that gossip and requests do not delay each other. An idle tick costs the same in a mesh
/// of any size.
package actor MeshShell {
    package nonisolated let loop: Loop
    package nonisolated var unownedExecutor: UnownedSerialExecutor { loop.asUnownedSerialExecutor() }

    /// The dependencies of the shell.
    package struct Parts {
        let machine: GossipMachine
        package let authority: RecordSigner
        let meshState: MeshState
        let demand: DemandTracker
        package let local: [LocalModel]
        let identity: Identity
        let generationStore: GenerationStore
        /// If nil, nothing is saved across restarts.
        package let memory: KnownPeerWriter?
        package let links: MeshLinks
        package let audit: AuditLog
        package let log: Logger
        let makeDirect: @Sendable (NodeID, Variant, DirectOffer) -> LocalModel?
        /// Returns the user domains that a site may vouch for by its admission.
        package let vouches: @Sendable (String) -> [String]?
        let terms: VouchingTerms
        /// The domains of the OpenID issuers whose users log in here.
        let issuers: [String: [String]]
        let linkedFederations: [LinkedFederation]
        /// Whether to offer no models to other nodes until `offerModels` is called.
        let withholdsModels: Bool

        package init(
            machine: GossipMachine, authority: RecordSigner, meshState: MeshState, demand: DemandTracker,
            local: [LocalModel], identity: Identity,
            generationStore: GenerationStore, memory: KnownPeerWriter?, links: MeshLinks, audit: AuditLog, log: Logger,
            makeDirect: @escaping @Sendable (NodeID, Variant, DirectOffer) -> LocalModel?,
            vouches: @escaping @Sendable (String) -> [String]?, terms: VouchingTerms, issuers: [String: [String]],
            linkedFederations: [LinkedFederation], withholdsModels: Bool
        ) {
            self.machine = machine
            self.authority = authority
            self.meshState = meshState
            self.demand = demand
            self.local = local
            self.identity = identity
            self.generationStore = generationStore
            self.memory = memory
            self.links = links
            self.audit = audit
            self.log = log
            self.makeDirect = makeDirect
            self.vouches = vouches
            self.terms = terms
            self.issuers = issuers
            self.linkedFederations = linkedFederations
            self.withholdsModels = withholdsModels
        }
    }

    var machine: GossipMachine
    package let authority: RecordSigner
    package let meshState: MeshState
    let demand: DemandTracker
    package var local: [LocalModel]
    let generationStore: GenerationStore
    package let memory: KnownPeerWriter?
    package nonisolated let log: Logger
    nonisolated let gossipLog: GossipLog
    /// The exchanges that continue after their timeout, with their addresses.
    var lateExchanges: [ExchangeID: String] = [:]
    package let audit: AuditLog
    package let vouches: @Sendable (String) -> [String]?
    private let terms: VouchingTerms
    private let issuers: [String: [String]]
    let linkedFederations: [LinkedFederation]

    package lazy var pool = ConnectionPool(loop: loop)
    private lazy var alarm = Alarm(loop: loop)
    /// When the run loop wakes next, or 0 while it is awake.
    private var wakesAt: UInt64 = 0
    private var isRunning = false

    package var identity: Identity
    var upstreams: PeerUpstreams
    var builder: RoutingViewBuilder
    var refreshSchedule = ViewRefreshSchedule()
    /// The versions of the load records whose audit heads were recorded.
    var witnessed: [NodeID: Gossip.Version] = [:]
    package var linked: [LinkedNode] = []
    private var vouchedDomains: [String]?
    /// The blocks that our published catalog reflects.
    var publishedBlocks: [String] = []
    var withholdsModels: Bool
    /// This node's catalog as it sees it itself, and as it was last published.
    var ownCatalog: Catalog?
    var publication: (catalog: Catalog, parts: CatalogPublication)?
    /// The catalogs of the nodes whose records have only a part.
    var fetchedCatalogs: [NodeID: FetchedCatalog] = [:]
    /// What others cannot see of this node's catalog, for its health report.
    package nonisolated let catalogGaps = Locked(CatalogGaps())
    var nextUsesReportAt = Instant(nanoseconds: 0)
    private var nextDemandSampleAt = Instant(nanoseconds: 0)
    private var shortages: [String: ShortageWatch] = [:]
    /// Whether an operator has drained the node apart from any maintenance.
    private var isDrainedByHand = false

    /// Maximum interval between samples of our own load. The state machine decides what is worth publishing.
    private static let maxSleepNanoseconds: UInt64 = 500_000_000

    package init(_ parts: Parts, loop: Loop) {
        machine = parts.machine
        authority = parts.authority
        meshState = parts.meshState
        demand = parts.demand
        local = parts.local
        identity = parts.identity
        generationStore = parts.generationStore
        memory = parts.memory
        audit = parts.audit
        log = parts.log
        gossipLog = GossipLog(me: parts.machine.me, log: parts.log)
        vouches = parts.vouches
        withholdsModels = parts.withholdsModels
        (terms, issuers) = (parts.terms, parts.issuers)
        linkedFederations = parts.linkedFederations
        upstreams = PeerUpstreams(parts.links)
        self.loop = loop
        let links = parts.links
        builder = RoutingViewBuilder(
            me: parts.machine.me, local: parts.local, makeUpstream: { links.upstream(to: $0, known: $1) },
            makeDirect: parts.makeDirect, federation: parts.machine.federation, vouches: parts.vouches)
        builder.hasSiteSecret = parts.meshState.replicaProofs != nil
    }

    package var now: Instant { Instant(nanoseconds: mesh_monotonic_ns()) }
    var wallSeconds: UInt64 { Base.wallSeconds() }

    /// Starts gossip and returns immediately.
    ///
    /// - Parameter describe: completes this node's identity record.
    package nonisolated func start(_ describe: @escaping @Sendable (inout Identity) -> Void = { _ in }) {
        Task(executorPreference: loop) { await self.run(describe) }
    }

    private func run(_ describe: @Sendable (inout Identity) -> Void) async {
        isRunning = true
        describe(&identity)
        perform(publish(.identity(identity)))
        publishCatalog()
        while isRunning {
            if identity.maintenance != nil { applyDrain(identity.maintenance) }
            followDemand()
            publishLoad()
            if activeBlocks != publishedBlocks { publishCatalog() }
            checkAdmission()
            if fetchedCatalogs.values.contains(where: { $0.isDue(now: now.nanoseconds) }) { refreshSchedule.note(.now) }
            perform(machine.onTick(now: now, wallSeconds: wallSeconds, authority: authority))
            refreshView()
            memory?.save(meshState.view, me: machine.me, nowSeconds: wallSeconds)
            reportDirectUses()
            await sleep()
        }
    }

    private func followDemand() {
        guard now >= nextDemandSampleAt else { return }
        nextDemandSampleAt = now.adding(seconds: 0.9)
        demand.follow(&shortages)
    }

    private func sleep() async {
        let now = mesh_monotonic_ns()
        let next = min(nextWork, now &+ Self.maxSleepNanoseconds)
        wakesAt = max(next, now &+ 1_000_000)
        await alarm.sleep(nanoseconds: wakesAt &- now)
        wakesAt = 0
    }

    private var nextWork: UInt64 {
        min(machine.nextTick.nanoseconds, refreshSchedule.dueAt(nodes: meshState.view.mesh.nodes.count))
    }

    /// Call this after anything that may have made the next work due earlier.
    func wakeForWork() {
        if wakesAt > 0, nextWork < wakesAt { alarm.ring() }
    }

    /// Refreshes the view if our site's vouching rights have changed, because they decide where our users can be served.
    private func checkAdmission() {
        let domains = vouches(machine.me.site)
        guard domains != vouchedDomains else { return }
        vouchedDomains = domains
        refreshSchedule.note(.now)
    }

    /// Announces that this node leaves, so that nobody waits for it. Each announcement times out after one second.
    package func leave() async {
        isRunning = false
        alarm.ring()
        await memory?.saveNow(meshState.view, me: machine.me, nowSeconds: wallSeconds)
        let directives = machine.leave(now: now, wallSeconds: wallSeconds, authority: authority)
        for case .exchange(let id, let contact, let message, _) in directives {
            await send(id, contact, message, timeoutSeconds: 1, lateSeconds: 0)
        }
    }
}

/// Publishing this node's own records.
extension MeshShell {
    package func publish(_ body: RecordBody) -> [Directive] {
        machine.publish(body, now: now, wallSeconds: wallSeconds, authority: authority)
    }

    /// Publishes the load once every model's server has been probed. Until then the slots are a guess, and no value is better than a wrong one.
    func publishLoad() {
        guard local.allSatisfy({ $0.variant.state != .unknown }) else { return }
        let head = audit.head
        let auditHead = AuditHead(sequence: head.sequence, hash: head.hash.hex)
        // An adapter has the load of its parent.
        let loads = local.filter { !$0.isAdapter }.map(\.loadReport)
        let recordBytes = machine.settings.maximumRecordBytes
        let demands = demand.demands
        let fitting = publication?.parts.loads(loads, beside: demands, recordBytes: recordBytes)
        var load = Load(models: fitting ?? loads, audit: auditHead)
        load.demand = CatalogPublication.demands(demands, beside: load.models, recordBytes: recordBytes)
        perform(publish(.load(load)))
    }

    /// The active blocks that our catalog depends on. They expire with time.
    var activeBlocks: [String] { meshState.blocks.current?.publishedKey(nowSeconds: wallSeconds) ?? [] }

    /// Publishes the catalog after the models have changed.
    package func publishCatalog() {
        publishedBlocks = activeBlocks
        let blocks = meshState.blocks.current
        let seconds = wallSeconds
        let models = local.map { blocks?.published($0.variant, nowSeconds: seconds) ?? $0.variant }
        let offered = linkedFederations.offered(of: models)
        var catalog = Catalog(models: models, linked: offered)
        (catalog.terms, catalog.issuers) = (terms, issuers.isEmpty ? nil : issuers)
        ownCatalog = catalog
        for index in models.indices where withholdsModels {
            catalog.models[index].state = .unknown
            catalog.models[index].stateReason = "no other node has reached its node yet"
        }
        let parts =
            publication.flatMap { $0.catalog == catalog ? $0.parts : nil }
            ?? CatalogPublication(catalog, recordBytes: machine.settings.maximumRecordBytes)
        publication = (catalog, parts)
        let gaps = CatalogGaps(beyondRecord: models.count - parts.record.models.count, omitted: parts.omitted)
        catalogGaps.withLock { $0 = gaps }
        perform(publish(.catalog(parts.record)))
        publishLoad()
        applyLocalChange()
    }

    /// Starts offering the models, once other nodes can reach this one.
    package func offerModels() {
        guard withholdsModels else { return }
        withholdsModels = false
        publishCatalog()
    }

    /// Replaces the offered models.
    ///
    /// - Parameter currentModels: called here, so that of several calls the last has the latest.
    package func serve(_ currentModels: @Sendable () -> [LocalModel]) {
        local = currentModels()
        builder.local = local
        publishCatalog()
    }

    /// Tells the federation to stop or resume sending us requests.
    package func setDraining(_ draining: Bool) {
        isDrainedByHand = draining
        applyDrain(identity.maintenance)
    }

    /// Announces when this node will be drained, or withdraws that.
    package func setMaintenance(_ maintenance: Maintenance?) { applyDrain(maintenance) }

    private func applyDrain(_ announced: Maintenance?) {
        let seconds = wallSeconds
        let maintenance = announced.flatMap { $0.isOver(at: seconds) ? nil : $0 }
        let isDraining = isDrainedByHand || maintenance?.contains(seconds) == true
        guard isDraining != identity.draining || maintenance != identity.maintenance else { return }
        update { ($0.draining, $0.maintenance) = (isDraining, maintenance) }
    }

    /// Changes this node's identity record and publishes it.
    package func update(_ change: @Sendable (inout Identity) -> Void) {
        change(&identity)
        perform(publish(.identity(identity)))
        applyLocalChange()
    }

    /// Replaces the nodes of linked federations.
    func setLinked(_ nodes: [LinkedNode]) {
        linked = nodes
        applyLocalChange()
    }

    /// Removes nodes that are no longer trusted from gossip and routing, and stops dialing former members.
    package func forgetNodes(withdrawnBy gate: PeerGate) {
        machine.formerMemberAddresses =
            memory?.markFormerMembers(in: machine.view, me: machine.me, ledger: gate.ledger) ?? []
        perform(machine.forget(where: gate.isWithdrawn, now: now, wallSeconds: wallSeconds))
        applyLocalChange()
    }

    /// Whether a second machine publishes records under this node's name.
    package nonisolated var hasTwin: Bool { gossipLog.twinWatch.hasTwin(now: mesh_monotonic_ns()) }

    /// Also looks for other nodes at this address, for as long as this node runs.
    package func addSeed(_ address: HostAndPort) { machine.addSeed(address.description) }

    package var formerMemberAddresses: Set<String> { machine.formerMemberAddresses }

    /// Applies a local change immediately, so that its author sees it in the next response.
    func applyLocalChange() {
        refreshSchedule.note(.now)
        refreshView()
        wakeForWork()
    }

    // MARK: Building the routing view

    /// Builds a new view if one is due.
    func refreshView() {
        let now = mesh_monotonic_ns()
        guard refreshSchedule.dueAt(nodes: meshState.view.mesh.nodes.count) <= now else { return }
        refreshSchedule.didRefresh(at: now)
        var view = machine.view
        completeCatalogs(in: &view)
        witness(view)
        meshState.setView(builder.build(view, linked: linked, now: now))
    }

    /// Records the audit log heads that other nodes publish.
    private func witness(_ view: MeshView) {
        for node in view.nodes where node.id != machine.me && witnessed[node.id] != node.loadVersion {
            witnessed[node.id] = node.loadVersion
            guard let head = node.load?.audit, let hash = SHA256Digest(hex: head.hash), head.sequence > 0 else { continue }
            audit.witness(site: node.id.site, node: node.id.node, head: ChainHead(sequence: head.sequence, hash: hash))
        }
        if witnessed.count > 2 * view.nodes.count + 16 {
            let known = Set(view.nodes.map(\.id))
            witnessed = witnessed.filter { known.contains($0.key) }
        }
    }
}
