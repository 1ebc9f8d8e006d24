import Base
import CLinux
import Gossip

/// Nodes whose clocks are so skewed that their records are rejected. They appear in no mesh view, so they are tracked here.
package final class ClockSkewTable: Sendable {
    static let toleranceSeconds = 300.0
    private static let maximumNodes = 16
    private static let retentionNanoseconds: UInt64 = 180_000_000_000

    private let offsets = Locked<[NodeID: (seconds: Double, until: UInt64)]>([:])

    /// Records a node's clock offset from ours.
    package func note(_ node: NodeID, aheadSeconds: Double) {
        let now = mesh_monotonic_ns()
        offsets.withLock { offsets in
            offsets = offsets.filter { $0.value.until > now && $0.key != node }
            guard aheadSeconds.magnitude > Self.toleranceSeconds, offsets.count < Self.maximumNodes else { return }
            offsets[node] = (aheadSeconds, now + Self.retentionNanoseconds)
        }
    }

    /// Seconds by which each node's clock is ahead, keyed by `site/node`.
    package var current: [String: Double] {
        let now = mesh_monotonic_ns()
        return offsets.withLock { $0 }.reduce(into: [:]) { if $1.value.until > now { $0["\($1.key)"] = $1.value.seconds } }
    }
}
