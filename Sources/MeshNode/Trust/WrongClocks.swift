import Base
import CLinux
import Gossip

/// Nodes whose clock is so far off that their records are refused. They are in no view of the mesh, so they are remembered here.
final class WrongClocks: Sendable {
    static let toleranceSeconds = 300.0
    private static let maximumNodes = 16
    private static let keptNanoseconds: UInt64 = 180_000_000_000

    private let offsets = Locked<[NodeID: (seconds: Double, until: UInt64)]>([:])

    /// Takes a reading of a node's clock against this one's.
    func note(_ node: NodeID, aheadSeconds: Double) {
        let now = mesh_monotonic_ns()
        offsets.withLock { offsets in
            offsets = offsets.filter { $0.value.until > now && $0.key != node }
            guard aheadSeconds.magnitude > Self.toleranceSeconds, offsets.count < Self.maximumNodes else { return }
            offsets[node] = (aheadSeconds, now + Self.keptNanoseconds)
        }
    }

    /// Seconds that each is ahead, by `site/node`.
    var current: [String: Double] {
        let now = mesh_monotonic_ns()
        return offsets.withLock { $0 }.reduce(into: [:]) { if $1.value.until > now { $0["\($1.key)"] = $1.value.seconds } }
    }
}
