import Base

/// The pace of one model at one server. All workers share it.
package final class Pacer: Sendable {
    package let pace: Locked<ServerPace>
    /// What the choice of a site knows of the same server.
    package let work: WorkTracker

    package init(work: WorkTracker, batchShare: Double) {
        self.work = work
        pace = Locked(ServerPace(batchShare: batchShare))
    }
}
