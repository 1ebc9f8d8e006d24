import Base
import CLinux
import Gossip
import OperatingSystem
import Routing
import Storage

/// Visits the site's other nodes once a second: finds out which are replicas, and repairs what a push has missed.
package final class ReplicaVisits: Sendable {
    private struct State {
        var running: [NodeID: Task<Void, Never>] = [:]
        /// When each node that is no replica is visited again, in monotonic nanoseconds.
        var restingUntil: [NodeID: UInt64] = [:]
        var outOfTurn: (visits: Task<Void, Never>, beganAt: UInt64)?
        var hasCaughtUp = false
    }

    static let status = ReplicaQuestion<Bool, ReplicaStatus>("status")

    private static let interval = Duration.seconds(1)
    private static let startInterval = Duration.milliseconds(50)
    private static let restNanoseconds: UInt64 = 10_000_000_000
    private static let outOfTurnNanoseconds: UInt64 = 1_000_000_000
    private static let roundsPerSave = 3600
    /// A write to a locked database takes seconds to fail, and holds up the reads.
    private static let roundsPerWithdrawalRetry = 10

    /// This node's `ReplicaStatus.settings`.
    package let settings = Snapshot<[String: String]>([:])
    private let process = UInt64.random(in: 0 ... .max)
    private let state = Locked(State())
    private let meshState: MeshState
    private let log: Logger

    init(_ meshState: MeshState, log: Logger) {
        self.meshState = meshState
        self.log = log
    }

    /// Whether this node has fetched the records of each replica that it could reach at its start.
    package var hasCaughtUp: Bool { state.withLock { $0.hasCaughtUp } }

    func status(of replicas: Replicas) async -> ReplicaStatus {
        let limits = replicas.registry.current.sharedLimits.flatMap { $0() }
        return ReplicaStatus(
            digest: await replicas.records.summary.digest, settings: settings.current, limits: Set(limits.map(\.name)),
            held: isDraining ? Dictionary(limits.map { ($0.name, $0.held) }, uniquingKeysWith: +) : nil, process: process)
    }

    /// Runs until the process exits.
    func run(for replicas: Replicas, readiness: Readiness) async {
        await replicas.awaitStores()
        while readiness.awaitsCatalogs { try? await Task.sleep(for: Self.startInterval) }
        for visit in beginVisits(for: replicas) { await visit.value }
        divideLimits(among: replicas)
        state.withLock { $0.hasCaughtUp = true }
        var saved: Set<NodeID> = []
        for round in 0... {
            let members = replicas.members.withLock { $0.byNode }
            if Set(members.keys) != saved || round % Self.roundsPerSave == 0 {
                let seen = Dictionary(members.map { ($0.key.node, $0.value.seenAt) }, uniquingKeysWith: max)
                if (try? await replicas.records.save(members: seen)) != nil { saved = Set(members.keys) }
            }
            try? await Task.sleep(for: Self.interval)
            // Any other write saves them too.
            if round % Self.roundsPerWithdrawalRetry == 0 { try? await replicas.records.saveWithdrawals() }
            await replicas.sync.prune()
            await replicas.sync.applyChanges()
            _ = beginVisits(for: replicas)
            divideLimits(among: replicas)
        }
    }

    /// Anyone can cause this, so it happens at most once a second.
    func visitOutOfTurn(for replicas: Replicas) async {
        let now = mesh_monotonic_ns()
        let visits = state.withLock { state in
            if let last = state.outOfTurn, now &- last.beganAt < Self.outOfTurnNanoseconds { return last.visits }
            let visits = Task.detached { _ = await replicas.atEachReplica { await self.visit($0, for: replicas) } }
            state.outOfTurn = (visits, now)
            return visits
        }
        await visits.value
    }

    /// A node that hangs holds up only the visits to itself.
    private func beginVisits(for replicas: Replicas) -> [Task<Void, Never>] {
        let me = meshState.me
        let siblings = meshState.view.mesh.nodes.filter { $0.id.siteName == me.site && $0.id != me }.map(\.id)
        let members = Set(replicas.members.withLock { $0.byNode.keys })
        let now = mesh_monotonic_ns()
        return state.withLock { state in
            state.restingUntil = state.restingUntil.filter { now < $0.value && !members.contains($0.key) }
            for node in members.union(siblings) where state.running[node] == nil && state.restingUntil[node] == nil {
                state.running[node] = Task.detached {
                    defer { self.state.withLock { $0.running[node] = nil } }
                    await self.visit(node, for: replicas)
                }
            }
            return Array(state.running.values)
        }
    }

    private func visit(_ node: NodeID, for replicas: Replicas) async {
        let wasPresent = replicas.members.withLock { $0.byNode[node]?.isPresent == true }
        if wasPresent { _ = await replicas.push(to: node) }
        switch await replicas.call(node, Self.status, true) {
        case .success(let status):
            let agrees = await replicas.records.summary.digest == status.digest
            let isNew = replicas.members.withLock { members in
                defer { members.onStatus(status, of: node, agrees: agrees) }
                return !wasPresent || members.byNode[node]?.status == nil
            }
            if isNew { log.info("a replica is present: node=\(node)") }
            if let process = status.process { await meet(node, process: process, for: replicas) }
            if !agrees { _ = await replicas.sync.pull(from: replicas.peer(node)) }
        case .failure(let failure): onFailure(failure, of: node, wasPresent: wasPresent, replicas)
        }
    }

    private func meet(_ node: NodeID, process: UInt64, for replicas: Replicas) async {
        guard replicas.members.withLock({ $0.byNode[node]?.met }) != process else { return }
        for catchUp in replicas.registry.current.meetings {
            guard await catchUp(node) else { return }
        }
        replicas.members.withLock { $0.onMet(node, process: process) }
    }

    private func onFailure(_ failure: ReplicaLink.Failure, of node: NodeID, wasPresent: Bool, _ replicas: Replicas) {
        let member = replicas.members.withLock { members in
            members.onFailedVisit(to: node, failure)
            return members.byNode[node]
        }
        if wasPresent, member?.isPresent != true {
            log.warning("a replica is away: node=\(node) reason=\(member?.failure ?? "it has no siteSecretFile any more")")
        }
        switch failure {
        case .unreachable, .unanswered: return
        case .otherSecret:
            log.warnThrottled("secret \(node)", "a node of this site has another siteSecretFile: node=\(node)")
        case .noReplica: break
        }
        state.withLock { $0.restingUntil[node] = mesh_monotonic_ns() + Self.restNanoseconds }
    }

    private var isDraining: Bool { meshState.isStopping || meshState.view.mesh.isDraining(meshState.me) }

    private func divideLimits(among replicas: Replicas) {
        let members = replicas.members.withLock { $0 }
        for limit in replicas.registry.current.sharedLimits.flatMap({ $0() }) {
            limit.apply(members.share(of: limit.name, for: meshState.me, isDraining: isDraining))
        }
    }
}
