import Base
import CLinux
import Dispatching
import Gossip
import Selection
import Transport

/// Tells the dispatcher of the model's servers, and asks it about them.
extension Gate {
    /// The server of a model that has no pool.
    static let onlyServer: ServerID = 0

    func offer(_ offer: ServerOffer, at server: ServerID, cache: CacheTracker) {
        update { state, _ in state.dispatcher.offer(offer, at: server, cache: cache) }
    }

    func remove(server: ServerID) { update { state, _ in state.dispatcher.remove(server: server) } }

    func observe(_ report: ServerMetrics?, of server: ServerID) {
        update { $0.dispatcher.onPoll(report, of: server, now: $1.dispatchSeconds) }
    }

    func observeCheck(of server: ServerID, isUp: Bool, size: Int, _ report: ServerMetrics?, ownRequests: Int?) {
        state.withLock { $0.dispatcher.onCheck(of: server, isUp: isUp, size: size, report, ownRequests: ownRequests) }
    }

    /// The requests that the servers have from other clients than this node.
    package var outsideLoad: OutsideLoad { state.withLock { $0.dispatcher.outsideLoad } }

    package var workReport: WorkReport? { state.withLock { $0.dispatcher.workReport } }

    /// Grants a wait as soon as any server may need quick polls. A later wait of the same poller replaces it.
    package func notifyOfPolls(_ waiter: OneShotWaiter, for poller: ObjectIdentifier) {
        state.withLock { state in
            if state.dispatcher.mayNeedPolls { waiter.grant() } else { state.pollers[poller] = waiter }
        }
    }

    package func stopNotifying(_ poller: ObjectIdentifier) { state.withLock { $0.pollers[poller] = nil } }

    func needsPoll(of server: ServerID, now: UInt64) -> Bool {
        state.withLock { $0.dispatcher.needsPoll(of: server, now: now.dispatchSeconds) }
    }

    /// What a request would meet at the server that it would get now.
    package func outlook(for request: DispatchRequest, now: UInt64) -> Outlook? {
        state.withLock { $0.dispatcher.outlook(for: request, now: now.dispatchSeconds) }
    }

    /// The server for a request that needs no slot.
    package func preferredServer(for request: DispatchRequest) -> Dispatcher.Grant {
        state.withLock { $0.dispatcher.preferredServer(for: request, now: mesh_monotonic_ns().dispatchSeconds) }
    }

    func saturatedRunning(at server: ServerID) -> Int? { state.withLock { $0.dispatcher.saturatedRunning(at: server) } }

    /// It goes by the clock of the grants. By a loop's older time, a job that was too short for a grant could still seem to suit.
    func hasServer(for needs: ServerNeeds) -> Bool {
        state.withLock { $0.dispatcher.countSuitable(for: needs, now: mesh_monotonic_ns().dispatchSeconds) > 0 }
    }
}
