import Base
import CLinux
import Gossip
import OperatingSystem

/// What a replica tells the others of itself, once a second.
package struct ReplicaStatus: Codable, Sendable {
    /// The digest of the replica's `RecordSummary`.
    var digest: Int64
    /// A digest of each setting that should be the same at all replicas, by its name.
    package var settings: [String: String]
    /// The names of its `SharedLimit`s.
    var limits: Set<String>
    /// Set while it is drained or stops: what its requests still hold of each limit.
    var held: [String: Int]?
    /// It differs after each start. Nil from a node of version 0.5.
    var process: UInt64?
}

/// The other nodes of the site, as far as they are replicas or claim to be.
package struct ReplicaMembers: Sendable {
    package struct Member: Sendable {
        /// Seconds since 1970.
        package var seenAt: UInt64
        /// Why the latest visits have failed.
        package var failure = "it has not answered since this node started"
        fileprivate var failedVisits = 0
        package var status: ReplicaStatus?
        /// Since when its records have differed from this node's, in monotonic nanoseconds.
        package var differsSince: UInt64?
        /// The sequence number up to which it has this node's own changes.
        var pushed: Int64?
        /// The `ReplicaStatus.process` that this node has caught up with, since it was last away.
        fileprivate(set) var met: UInt64?

        package var isPresent: Bool { failedVisits < ReplicaMembers.maxFailedVisits }
    }

    /// One late answer does not make a replica away.
    private static let maxFailedVisits = 2
    /// A replica that is away for so long is taken for retired. If it returns all the same, it is found again.
    private static let retiredSeconds: UInt64 = 7 * 86_400

    /// Those that have proved the secret, now or earlier.
    package private(set) var byNode: [NodeID: Member] = [:]
    /// The nodes that have another secret.
    package private(set) var strangers: Set<NodeID> = []

    package var present: [NodeID] { byNode.filter(\.value.isPresent).keys.sorted() }
    package var away: [NodeID] { byNode.filter { !$0.value.isPresent }.keys.sorted() }

    mutating func remember(_ node: NodeID, seenAt: UInt64) {
        if byNode[node] == nil { byNode[node] = Member(seenAt: seenAt, failedVisits: Self.maxFailedVisits) }
    }

    mutating func onHeard(from node: NodeID) {
        byNode[node, default: Member(seenAt: 0)].seenAt = wallSeconds()
        byNode[node]?.failedVisits = 0
        strangers.remove(node)
    }

    /// - Parameter agrees: whether it has the same records as this node.
    mutating func onStatus(_ status: ReplicaStatus, of node: NodeID, agrees: Bool) {
        onHeard(from: node)
        let differsSince = byNode[node]?.differsSince ?? mesh_monotonic_ns()
        byNode[node]?.status = status
        byNode[node]?.differsSince = agrees ? nil : differsSince
    }

    mutating func onMet(_ node: NodeID, process: UInt64) { byNode[node]?.met = process }

    mutating func onPushed(to node: NodeID, upTo sequence: Int64) {
        let known = byNode[node]?.pushed ?? 0
        byNode[node]?.pushed = max(known, sequence)
    }

    mutating func onFailedVisit(to node: NodeID, _ failure: ReplicaLink.Failure) {
        switch failure {
        case .noReplica:
            byNode[node] = nil
            strangers.remove(node)
        case .otherSecret:
            strangers.insert(node)
            fail(node, "it has another secret")
        case .unanswered: fail(node, "it does not understand this node")
        case .unreachable(let reason):
            strangers.remove(node)
            fail(node, reason)
        }
    }

    private mutating func fail(_ node: NodeID, _ reason: String) {
        guard var member = byNode[node] else { return }
        member.failure = reason
        member.failedVisits += 1
        member.differsSince = nil
        if !member.isPresent { member.met = nil }
        let isRetired = !member.isPresent && Retention.seconds(wallSeconds()) > member.seenAt + Self.retiredSeconds
        byNode[node] = isRetired ? nil : member
    }

    /// A drained replica leaves what it does not hold to those that are not drained. It sends them its own users.
    func share(of limit: String, for me: NodeID, isDraining: Bool = false) -> ReplicaShare {
        var others: [NodeID] = []
        var held = 0
        for (node, member) in byNode where member.isPresent {
            guard let status = member.status, status.limits.contains(limit) else { continue }
            if let left = status.held, !isDraining {
                held += Int(UInt32(clamping: left[limit] ?? 0))
            } else {
                others.append(node)
            }
        }
        return ReplicaShare(position: others.count { $0 < me }, count: others.count + 1, held: held)
    }
}
