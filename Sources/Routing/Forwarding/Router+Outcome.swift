import Gossip
import Transport

extension Router {
    /// Writes down how a request ended: counters, accounts, trace and receipt.
    @inline(never)
    func record(_ request: InferenceRequest, _ routes: ModelRoutes, _ failure: RoutingFailure?, _ progress: inout Progress) {
        let isRetried = failure.map { request.isRetried?($0) == true } ?? false
        if let failure {
            if failure.kind == .clientGone {
                progress.receipt.outcome = progress.runsOn ? "clientGone: the task runs on at the endpoint" : "clientGone"
                counters.clientsGone.increment()
            } else if isRetried {
                progress.receipt.outcome = "retried: \(failure.message)"
                counters.batchRetries.increment()
            } else {
                progress.receipt.outcome = "failed: \(failure.message)"
                counters.failed.increment()
                if failure.isOurs { noteFailure(request, routes, at: progress.receipt.failedSite(failure), failure.message) }
            }
        } else if request.inFlight.block == nil, progress.receipt.outcome.hasPrefix("interrupted") {
            noteFailure(request, routes, at: progress.receipt.site, progress.receipt.outcome)
        }
        if !isRetried || !request.inFlight.parts.isEmpty { account(for: request, routes, failure, progress.receipt) }
        if let recorder = request.trace?.recorder { progress.receipt.addSpans(to: recorder) }
        // Batch lines find no room by the thousand, and would displace the receipts that somebody needs.
        if !isRetried || failure?.kind == .unreachable { receipts.add(&progress.receipt) }
    }

    private func noteFailure(_ request: InferenceRequest, _ routes: ModelRoutes, at site: String?, _ reason: String) {
        recent.failed(routes.id, at: site, user: request.user, reason, now: request.loop.now)
    }

    /// Holds a failed attempt against a candidate.
    ///
    /// - Parameter reason: nil if it was not reached, which its state shows and which may be this node's fault.
    func blame(_ candidate: Candidate, _ reason: String?, now: UInt64, began: UInt64?) {
        candidate.load.failed(now: now, began: began)
        if let reason { recent.attemptFailed(candidate.variant.id, at: candidate.node.siteName, reason, now: now) }
    }
}

extension ReceiptTrail {
    /// The site to blame for `failure`; nil if sites were only full, away or not allowed.
    func failedSite(_ failure: RoutingFailure) -> String? {
        guard failure.kind == .unreachable || failure.kind == .deadline,
            let mark = marks.last(where: { if case .failed? = $0.ended { true } else { false } })
        else { return nil }
        return (mark.direct ?? mark.picked.map { among(mark.leg)[$0.index].node })?.siteName
    }
}

extension RoutingFailure {
    /// Whether the mesh let its user down, rather than the other way round. A model that is being started is no failure.
    var isOurs: Bool { self.status >= 500 && !(self.kind == .noneRunning && self.site != nil) }
}
