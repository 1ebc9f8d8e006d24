import Backends
import BackendsSettings
import Base
import Configuration
import FirstAPI
import Globus
import OperatingSystem
import Routing
import Storage

/// Batches on this site's own file system.
extension GlobusSite {
    static let batchesFile = "site-batches.db"

    /// Returns nil if no model supports batches or their database cannot be opened.
    func batches(
        on thread: StorageThread, log: Logger, onRecord: @escaping @Sendable (RequestRecord) -> Void,
        quotas: QuotaRules?
    ) -> SiteBatches? {
        var targets: [String: SiteBatchTarget] = [:]
        for model in configuration.models {
            guard case .globusCompute(let globus) = model.backend, let batch = globus.batch else { continue }
            targets[model.id] = target(of: model, globus, batch)
        }
        guard !targets.isEmpty else { return nil }
        do throws(StorageError) {
            let opened = try SiteBatchStore.open(
                configuration.stateDirectory + "/" + Self.batchesFile, thread: thread, now: wallSeconds())
            if let movedTo = opened.damagedFile {
                log.warning("the batch database was damaged; it was set aside as \(movedTo)")
            }
            return SiteBatches(
                store: opened.store, service: service, places: targets, log: { log.log($0, $1) },
                onRecord: onRecord, quotas: quotas)
        } catch {
            log.finding(.disabledStore).warning("batches on this site's files are disabled: \(error.message)")
            return nil
        }
    }

    private func target(
        of model: ModelConfiguration, _ globus: GlobusComputeBackend, _ batch: GlobusComputeBackend.Batch
    ) -> SiteBatchTarget {
        let settings = settings(
            endpoint: batch.endpoint ?? globus.endpoint, style: batch.style == .first ? .first : .meshnode)
        let (configured, store) = (batch.function, store)
        var target = SiteBatchTarget(
            endpoint: settings.endpoint, style: settings.style, function: { configured ?? store.identifier(of: .batch) },
            upstreamModel: globus.upstreamModel ?? model.id, paths: SitePaths(directories: batch.directories),
            maxActivePerUser: batch.perUser, serverJSON: Self.serverJSON(globus), callbackURL: settings.callbackURL)
        // Each endpoint configuration has its own process, so reuse the model's for batches.
        target.endpointConfig = batch.endpoint == nil ? globus.endpointConfig : batch.endpointConfig
        target.userRuntime = batch.endpoint == nil ? globus.userRuntime : nil
        target.callbackCA = settings.callbackCA
        target.callbackProxy = settings.callbackProxy
        return target
    }
}
