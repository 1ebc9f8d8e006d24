import API
import Base
import CLinux
import Configuration
import LocalModels
import NodeCore
import OperatingSystem
import Routing
import Storage
import UsageSettings

/// Records the usage and outcome of requests: accounts, receipts, signed records, traces, the request log, and metrics by model.
package struct UsageCapability: Capability {
    package let node: NodeContext
    package let recorder: UsageRecorder
    package let requests: RequestLookup
    /// The service for signed records; nil if none are signed.
    package let provenance: ProvenanceSigner?
    let siteUsage: SiteUsageCollector
    private let reconciler: AccountReconciler

    package init(_ node: NodeContext, _ recorder: UsageRecorder) {
        let (mesh, me) = (node.mesh, node.environment.me)
        (self.node, self.recorder) = (node, recorder)
        requests = RequestLookup(
            mesh: mesh, meshState: node.meshState, ring: recorder.ring, accounts: recorder.accounts,
            receipts: recorder.receipts?.store)
        provenance = recorder.requests.map {
            ProvenanceSigner(writer: $0, trust: node.trust, mesh: mesh, meshState: node.meshState)
        }
        siteUsage = SiteUsageCollector(mesh: mesh, meshState: node.meshState, accounts: recorder.accounts)
        reconciler = AccountReconciler(
            recorder.accounts, me: me, mesh: mesh, meshState: node.meshState, trust: node.trust,
            settings: node.environment.configuration.accounts)
        recorder.journal.addReader { [recent = node.api.recorder.recent] records, _ in
            recent.take(records, at: me, now: mesh_monotonic_ns())
        }
    }

    package func register(in registry: inout Registry) {
        registerUsage(in: &registry)
        registerFailures(in: &registry)
        registerReceipts(in: &registry)
        registerProvenance(in: &registry)
        registry.peerRoutes +=
            reconciler.routes + [restorer.route, requests.route, siteUsage.route, provenance?.route].compactMap(\.self)
        registry.metrics.append(addMetrics)
        registry.tokensTodayByKey = tokensTodayByKey
        registry.personalData += [ReceiptHistory(ring: recorder.ring, writer: recorder.receipts), recorder.accounts]
        if let requests = recorder.requests { registry.personalData.append(requests) }
        let writers: [(any DatabaseWriter)?] = [recorder.receipts, recorder.requests, recorder.accounts]
        registry.databaseWriters += writers.compactMap(\.self)
    }

    private var restorer: AccountRestorer { AccountRestorer(writer: recorder.accounts, node: node) }

    private func addMetrics(to page: inout MetricsPage) {
        recorder.metrics.addEntered(to: &page)
        recorder.metrics.addServed(meshState.localModels, to: &page)
        meshState.view.addEstimateMetrics(to: &page)
        recorder.accounts.addMetrics(to: &page)
        reconciler.addMetrics(to: &page)
        recorder.traces?.addMetrics(to: &page)
    }

    package func start() {
        reconciler.start()
        restorer.start()
        recorder.accounts.start { api.inFlightCount > 0 || meshState.localModels.contains { $0.gate.counts.running > 0 } }
    }

    package func prepareReload(_ next: NodeConfiguration) -> () -> Void { { recorder.requestLog.adopt(next.log) } }

    package func stop() {
        Signals.finish {
            await recorder.accounts.end()
            await recorder.requests?.flush()
            await recorder.receipts?.flush()
            await recorder.traces?.flush()
        }
        recorder.requestLog.flush()
    }
}
