import Base
import CLinux
import Configuration
import FoundationEssentials
import Glibc
import Gossip
import Membership
import NodeCore
import OperatingSystem
import QuotasSettings
import Routing
import Selection
import Transport
import Trust

/// Drives the quota ledger: supplies the time, the membership, transport to other nodes, and persistence across restarts.
package actor QuotaService {
    package nonisolated let loop: Loop
    package nonisolated var unownedExecutor: UnownedSerialExecutor { loop.asUnownedSerialExecutor() }

    package nonisolated let ledger: QuotaLedger
    private let file: QuotaFile
    private lazy var alarm = Alarm(loop: loop)
    private var written: QuotaSnapshot?
    /// The earliest time of the next write, in monotonic nanoseconds.
    private var nextWriteAt: UInt64 = 0

    private static let stepNanoseconds: UInt64 = 250_000_000
    private static let stepsPerTick = 4
    /// Timeout for a request to another node.
    private static let requestTimeoutSeconds = 2.0
    /// A question about a month leaves its request time to borrow afterwards.
    private static let questionTimeoutSeconds = 1.0
    /// Maximum age of the saved state, which also records when this node was last running.
    private static let maximumAgeMilliseconds: UInt64 = 60_000
    /// Writing may take about one part in this many of the node's time.
    private static let writePauseFactor: UInt64 = 50

    package init(_ configuration: NodeConfiguration, loop: Loop, log: Logger) {
        self.loop = loop
        file = QuotaFile(directory: configuration.stateDirectory, log: log)
        var snapshot = file.load()
        let me = NodeID(site: configuration.site, node: configuration.node)
        snapshot?.dissolveShares(
            of: me, sharedRules: Set(configuration.quotas.filter(\.isShared).map(\.name)),
            peerRules: Set(configuration.quotas.filter(\.isForPeers).map(\.name)))
        ledger = QuotaLedger(
            me: me, isAlone: configuration.seeds.isEmpty, memory: snapshot, isReplica: configuration.siteSecretFile != nil)
        guard snapshot?.isComplete == true else { return }
        // The saved state is no longer final.
        snapshot?.isComplete = false
        if let snapshot { file.save(snapshot) }
    }

    /// The route for other nodes' lease requests. Granted leases are signed with this node's key.
    package nonisolated func route(_ trust: MeshTrust) -> MeshRoute {
        let route = ledger.route
        return MeshRoute(route.path, bodyLimit: route.bodyLimit) { call in
            let response = await route.handler(call)
            guard response.status == 200 else { return response }
            let sides = SignedMessage.Sides(federation: trust.federation, from: trust.me, to: call.peer)
            do throws(TrustError) {
                let body = try SignedMessage.seal(
                    response.body, .leases, sides, by: trust.key(of: ""), now: mesh_realtime_ns() / 1_000_000)
                return MeshResponse(200, "application/octet-stream", body)
            } catch { return .refusal(500, "not_signed", "this node cannot sign what it lends: \(error.message)") }
        }
    }

    /// Starts borrowing and lending quota in the background.
    package nonisolated func start(_ mesh: MeshShell, _ meshState: MeshState, _ trust: MeshTrust) {
        ledger.connect { node, body in
            guard let address = meshState.view.mesh[node]?.identity?.mesh else { return nil }
            do throws(TransportError) {
                let response = try await mesh.post(
                    QuotaLedger.path, to: node, at: address, fields: [("Content-Type", "application/json")], body: body,
                    limit: QuotaLedger.messageBytes + SignedMessage.statementBytes, seconds: Self.requestTimeoutSeconds)
                guard response.status == 200 else { return (response.status, Array(response.body)) }
                let sides = SignedMessage.Sides(federation: trust.federation, from: node, to: trust.me)
                do throws(TrustError) {
                    let message = try SignedMessage(Array(response.body), .leases, sides) {
                        trust.gate.certificate(of: $0, keyID: $1)
                    }
                    return (200, message.content)
                } catch {
                    mesh.log.warnThrottled("leases \(node)", "ignoring a lease from \(node): \(error.message)")
                    return nil
                }
            } catch { return nil }
        }
        ledger.connectMonths { node, body in
            guard let address = meshState.view.mesh[node]?.identity?.mesh else { return nil }
            let response = try? await mesh.post(
                QuotaLedger.monthPath, to: node, at: address, fields: [("Content-Type", "application/json")], body: body,
                limit: QuotaLedger.questionBytes, seconds: Self.questionTimeoutSeconds)
            return response.map { ($0.status, Array($0.body)) }
        }
        Task(executorPreference: loop) { await self.run(meshState) }
    }

    /// Saves the final state. Call this after the last request.
    nonisolated func end() { file.save(ledger.memory(isComplete: true)) }

    private func run(_ meshState: MeshState) async {
        var step = 0
        while true {
            if step == 0 {
                ledger.onTick(Self.nodes(meshState))
                saveIfChanged()
            } else {
                ledger.onDeadlines()
            }
            step = (step + 1) % Self.stepsPerTick
            await alarm.sleep(nanoseconds: Self.stepNanoseconds)
        }
    }

    /// The nodes and their states. Peers that our operator has blocked cannot be queried, so they count as dead.
    private static func nodes(_ meshState: MeshState) -> [(id: NodeID, state: Gossip.NodeState)] {
        let now = wallSeconds()
        let blocks = meshState.blocks.current
        return meshState.view.mesh.nodes.map { node in
            (id: node.id, state: blocks?.peer(node.id, nowSeconds: now) == nil ? node.state : .dead)
        }
    }

    /// Saves changes off the event loop: at most once a second, and less often if writing is slow.
    private func saveIfChanged() {
        let startedAt = mesh_monotonic_ns()
        guard startedAt >= nextWriteAt else { return }
        let snapshot = ledger.memory()
        if let written, !snapshot.differs(from: written), snapshot.at <= written.at + Self.maximumAgeMilliseconds { return }
        written = snapshot
        nextWriteAt = .max
        let file = file
        Task(executorPreference: loop) {
            await Task.detached { file.save(snapshot) }.value
            await self.didWrite(since: startedAt)
        }
    }

    private func didWrite(since startedAt: UInt64) {
        let now = mesh_monotonic_ns()
        nextWriteAt = now + (now - startedAt) * Self.writePauseFactor
    }
}

extension QuotaSnapshot {
    /// Whether the two states differ in anything but their timestamps.
    fileprivate func differs(from other: QuotaSnapshot) -> Bool {
        counts.count != other.counts.count || barred != other.barred
            || !members.elementsEqual(
                other.members, by: { $0.node == $1.node && $0.countsUs == $1.countsUs && $0.without == $1.without })
            || Set(counts) != Set(other.counts) || Set(months ?? []) != Set(other.months ?? [])
            || Set(replicas ?? []) != Set(other.replicas ?? [])
    }
}
