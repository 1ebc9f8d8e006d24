import API
import APITypes
import Base
import BatchesSettings
import Configuration
import NodeCore
import OperatingSystem
import Storage
import Transport

/// Users' files and the batches that run them, in OpenAI's and Anthropic's dialects.
package struct BatchesCapability: Capability {
    package let node: NodeContext
    /// The file and batch service; nil if file storage is disabled or its directory is unusable.
    package let manager: BatchManager?

    package init(_ node: NodeContext) {
        self.node = node
        manager = Self.makeManager(
            node.environment.configuration, workers: node.environment.workers, log: node.environment.log)
        api.maxTableRows.replace(with: manager?.settings.lines)
    }

    package func register(in registry: inout Registry) {
        registerFiles(in: &registry)
        registerBatches(in: &registry)
        registerTables(in: &registry)
        registerMessageBatches(in: &registry)
        registerLists(in: &registry)
        registry.resources[.file] = handleFileQuery
        registry.resources[.batch] = handleBatchQuery
        registry.metrics.append(addBatches)
        guard let manager else { return }
        registry.backgroundRunner = self
        // Batches first: their results are files too.
        registry.personalData += [manager, manager.files]
        registry.userRemovals.append { [api] in await manager.cancelAll(of: $0, api) }
    }

    package func start() { manager?.start(api) }

    /// A reload may raise a quota or bring a token that batches wait for.
    package func prepareReload(_ next: NodeConfiguration) -> () -> Void { { manager?.waitingRoom.makeDue() } }

    /// Stops sending lines: they would only have to run again. The batches resume at the next start.
    package func beginShutdown() { manager?.end() }

    package var isIdle: Bool { manager?.isIdle ?? true }

    /// Adds the batch backlog metrics.
    private func addBatches(to page: inout MetricsPage) {
        guard let jobs = manager?.all else { return }
        var counts: [BatchStatus: Int] = [:]
        var left = 0
        for job in jobs {
            let state = job.state
            counts[state.status, default: 0] += 1
            if !state.status.isFinal { left += max(0, (state.lines ?? 0) - job.tally.done) }
        }
        page.family(.gauge, "meshnode_batches", "Batches stored on this node, by status.") { series in
            for status in BatchStatus.allCases { series.add(["status": status.rawValue], counts[status] ?? 0) }
        }
        page.gauge("meshnode_batch_lines_left", "Batch lines that have no result yet.", left)
    }

    /// Opens the file and batch storage of this node's users, on its own thread so that uploads cannot delay the audit log. Returns nil if it is
    /// disabled or cannot be opened.
    private static func makeManager(_ configuration: NodeConfiguration, workers: [Worker], log: Logger) -> BatchManager? {
        let settings = configuration.batches
        guard settings.store else { return nil }
        let directory = configuration.batchDirectory
        let thread = StorageThread()
        do throws(StorageError) {
            try thread.start()
            let files = try FileStore(directory: "\(directory)/files", thread: thread, limits: settings.files)
            let batches = try BatchStore(directory: "\(directory)/batches", files: files)
            let limits = settings.settings(
                bodyBytes: configuration.limits.bodyBytes, responsesPerUser: configuration.responses.backgroundPerUser)
            return BatchManager(limits, batches, files: files, workers: workers)
        } catch {
            log.warning("files and batches are unavailable: \(error.message)")
            return nil
        }
    }
}

extension BatchConfiguration {
    var files: FileStore.Limits {
        FileStore.Limits(fileBytes: fileBytes, bytesPerUser: bytesPerUser, countPerUser: filesPerUser)
    }

    /// - Parameter bodyBytes: the maximum size of a request's body.
    func settings(bodyBytes: Int, responsesPerUser: Int) -> BatchManager.Settings {
        BatchManager.Settings(
            lines: lines, lineBytes: lineBytes ?? bodyBytes + 4096, keptDays: keptDays,
            unfinished: BatchList.Limits(batchesPerUser: batchesPerUser, responsesPerUser: responsesPerUser))
    }
}
